'use strict';

// `Node.check`: finds a state machine that is not deterministic, or that a snapshot does not restore.
//
// Each run applies one seeded log to several replicas, and compares their results, items, timers and
// states with those of the first:
//
// - One replica has another clock and time zone, as a member has that replays its log later.
// - One starts afresh from snapshots, as a member does after a restart.
// - One misses commands and then gets a snapshot, as a follower does that has fallen behind.

const { inspect, isDeepStrictEqual } = require('node:util');

const check = require('../arguments');
const { failure } = require('../failure');
const { decodeResponse } = require('../results');
const Random = require('./random');
const Replica = require('./replica');

const RUNS = 20;
const COMMANDS = 100;
/** One command in so many is followed by a snapshot, and by a comparison of the states. */
const SNAPSHOT_EVERY = 10;
/** The milliseconds of log time between two commands are below one of these. */
const GAPS = [2, 1000, 60_000, 86_400_000];
/** Changes the year, the month, the weekday and each part of the time of day. */
const CLOCK_SHIFT = 400 * 86_400_000 + 5 * 3_600_000 + 7 * 60_000 + 11_013;

const REMEDIES = {
  elsewhere:
    'apply is not deterministic. It must depend only on its arguments and the state, and not on the clock, ' +
    'the time zone or Math.random(). The function given to check must create a new state at each call',
  restarted: 'restore does not give back the state that snapshot has saved. Save and restore every variable that apply uses',
  behind: 'restore keeps a part of the earlier state. It must replace the whole state',
};

/** @typedef {keyof typeof REMEDIES} Kind */
/** @typedef {<T>(call: () => T) => T} Around */

/** @type {Around} */
const directly = (call) => call();

/** @type {Around} Changes the globals only while no other code runs. */
const elsewhere = (call) => {
  const { Date: RealDate } = globalThis;
  const { TZ } = process.env;
  const now = () => RealDate.now() + CLOCK_SHIFT;
  globalThis.Date = new Proxy(RealDate, {
    construct: (target, args, subclass) => Reflect.construct(target, args.length > 0 ? args : [now()], subclass),
    get: (target, name) => (name === 'now' ? now : Reflect.get(target, name)),
  });
  process.env.TZ = TZ === 'Pacific/Chatham' ? 'UTC' : 'Pacific/Chatham';
  try {
    return call();
  } finally {
    globalThis.Date = RealDate;
    if (TZ === undefined) delete process.env.TZ;
    else process.env.TZ = TZ;
  }
};

/**
 * Sorts all lists, because the members ignore their order too: a list may come from a Map or a Set.
 * @param {any} value
 * @returns {unknown}
 */
const unordered = (value) => {
  if (typeof value !== 'object' || value === null) return value;
  const parts = Object.entries(value).map(([name, part]) => JSON.stringify([Array.isArray(value) || name, unordered(part)]));
  return parts.sort().map((part) => JSON.parse(part));
};

const show = (/** @type {unknown} */ value) => inspect(value, { depth: 6, breakLength: Infinity, maxArrayLength: 20 }).slice(0, 1000);

class Run {
  #create;
  #seed;
  #random;
  #first;
  /** @type {Record<Kind, Replica>} */
  #others;
  #isBehind = false;
  /** @type {import('./replica').Entry} The last entry. Index 1 is the initial state. */
  #entry = { text: '', index: 1, term: 1, time: 0 };
  hasAccepted = false;
  /** @type {Error | undefined} */
  firstRejection;

  /**
   * @param {() => unknown} create
   * @param {number} seed
   */
  constructor(create, seed) {
    this.#create = () => new Replica(create());
    this.#seed = seed;
    this.#random = new Random(seed);
    this.#first = this.#create();
    this.#others = { elsewhere: elsewhere(this.#create), restarted: this.#create(), behind: this.#create() };
  }

  /**
   * @param {(random: Random) => unknown} generate
   * @param {number} commands
   */
  async execute(generate, commands) {
    for (let count = 1; count <= commands; count++) {
      await this.#apply(await this.#nextEntry(generate));
      if (count === commands || this.#random.below(SNAPSHOT_EVERY) === 0) await this.#snapshot();
    }
  }

  close() {
    for (const replica of [this.#first, ...Object.values(this.#others)]) replica.close();
  }

  /** @param {(random: Random) => unknown} generate */
  async #nextEntry(generate) {
    const random = this.#random;
    const last = this.#entry;
    const time = last.time + random.below(random.pick(GAPS));
    const [due = Infinity, timerText = ''] = this.#first.timer() ?? [];
    // A timer that is always due must leave room for other commands.
    const text = due <= time && random.below(2) === 0 ? timerText : this.#first.encode(await generate(random));
    return { text, index: last.index + 1, term: last.term + Number(random.below(20) === 0), time };
  }

  /** @param {import('./replica').Entry} entry */
  async #apply(entry) {
    this.#entry = entry;
    const expected = await this.#first.apply(entry, directly);
    const { error } = decodeResponse(/** @type {any} */ (expected.result));
    this.hasAccepted ||= !error;
    this.firstRejection ??= error;
    for (const kind of /** @type {Kind[]} */ (Object.keys(this.#others))) {
      if (kind === 'behind' && this.#isBehind) continue;
      const found = await this.#others[kind].apply(entry, kind === 'elsewhere' ? elsewhere : directly);
      if (isDeepStrictEqual(found, expected)) continue;
      // A difference of the states comes first, because it may be the cause.
      await this.#compareState('elsewhere');
      throw this.#finding(kind, 'outputs', expected, found);
    }
  }

  async #snapshot() {
    for (const kind of /** @type {Kind[]} */ (Object.keys(this.#others))) {
      if (kind !== 'behind' || !this.#isBehind) await this.#compareState(kind);
    }
    const snapshot = await this.#first.snapshot();
    if (!snapshot) return;
    this.#others.restarted.close();
    this.#others.restarted = this.#create();
    for (const kind of /** @type {const} */ (['restarted', 'behind'])) {
      await this.#others[kind].restore(snapshot, this.#entry.index);
      await this.#compareState(kind);
    }
    this.#isBehind = !this.#isBehind;
  }

  /** @param {Kind} kind */
  async #compareState(kind) {
    const expected = await this.#first.state();
    const found = await this.#others[kind].state();
    if (!isDeepStrictEqual(unordered(found), unordered(expected))) throw this.#finding(kind, 'states', expected, found);
  }

  /**
   * @param {Kind} kind
   * @param {string} subject
   * @param {unknown} expected
   * @param {unknown} found
   */
  #finding(kind, subject, expected, found) {
    const { text, index } = this.#entry;
    const lines = [
      `${REMEDIES[kind]}.`,
      `Two replicas have different ${subject} after the command at index ${index}, ${text.slice(0, 1000)}:`,
      `  ${show(expected)}`,
      `  ${show(found)}`,
      `Repeat this run with { seed: ${this.#seed}, runs: 1 }.`,
    ];
    return failure(lines.join('\n'), kind === 'elsewhere' ? 'ENONDETERMINISTIC' : 'EWRONGRESTORE', { seed: this.#seed, index });
  }
}

/**
 * @param {() => unknown} create Returns the options of a node with a new state.
 * @param {(random: Random) => unknown} generate Returns a command.
 * @param {unknown} [options]
 */
const checkStateMachine = async (create, generate, options) => {
  check.callable('the first argument of check', create);
  check.callable('the second argument of check', generate);
  const { seed = 0, runs = RUNS, commands = COMMANDS } = check.options(options, ['seed', 'runs', 'commands']);
  const end = check.integer('seed', seed, 0) + check.integer('runs', runs, 1);
  check.integer('commands', commands, 1);
  let hasAccepted = false;
  let cause;
  for (let next = seed; next < end; next++) {
    const run = new Run(create, next);
    try {
      await run.execute(generate, commands);
    } finally {
      run.close();
    }
    hasAccepted ||= run.hasAccepted;
    cause ??= run.firstRejection;
  }
  // Replicas that throw the same error agree, so a mistake in `apply` would pass.
  if (hasAccepted) return;
  const remedy = 'correct apply, or generate valid commands too';
  throw failure(`apply has thrown for every command, first "${cause?.message}": ${remedy}`, 'EALLREJECTED', { cause });
};

module.exports = checkStateMachine;
