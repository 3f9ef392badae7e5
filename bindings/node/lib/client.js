'use strict';

const addon = require('./addon');
const adminMethods = require('./admin');
const check = require('./arguments');
const { showCallers } = require('./callers');
const { encode, encodingOf } = require('./encoding');
const { explainStatus } = require('./explain');
const { failure, judged } = require('./failure');
const Locks = require('./lock');
const { clientHost } = require('./lock-hosts');
const toPath = require('./paths');
const toError = require('./refusal');
const { decodeResponse, indexed, uncarried } = require('./results');
const { Tls, hasTls } = require('./tls');
const { CommandEncoder, VERSION_RANGE, isVersion } = require('./versions');
const { Lifetime, asyncDispose, wait } = require('./wait');

const OPTIONS = ['peers', 'cluster', 'tls', 'encoding', 'version', 'requiredVersion', 'exactlyOnce', 'commandTimeout', 'changeTimeout'];
const DEFAULTS = { commandTimeout: 3000, changeTimeout: 30_000 };
/** The milliseconds that `close` spends on ending sessions. */
const CLOSE_TIMEOUT = 1000;

/** @param {unknown} given */
const readOptions = (given) => {
  try {
    /** @type {Record<string, any>} */
    const options = { ...DEFAULTS, ...check.options(given, OPTIONS) };
    const { peers, cluster = 'skiff', encoding = 'json', exactlyOnce = false, version = 0, requiredVersion } = options;
    if (!Array.isArray(peers) || peers.length === 0) throw check.invalid('options.peers', 'a list of addresses', peers);
    options.peers = Array.from(peers, (peer) => check.address('each of options.peers', peer));
    check.text('options.cluster', cluster);
    if (encoding !== encodingOf(options)) throw check.invalid('options.encoding', "'json' or 'v8'", encoding);
    if (typeof exactlyOnce !== 'boolean') throw check.invalid('options.exactlyOnce', 'true or false', exactlyOnce);
    if (!isVersion(version)) throw check.invalid('options.version', VERSION_RANGE, version);
    if (requiredVersion !== undefined) check.callable('options.requiredVersion', requiredVersion);
    for (const name of Object.keys(DEFAULTS)) check.integer(`options.${name}`, options[name], 1);
    return options;
  } catch (error) {
    throw Object.assign(/** @type {Error} */ (error), { code: 'EOPTIONS' });
  }
};

/**
 * @param {unknown} stored
 * @param {string} [outcome]
 */
const unwrap = (stored, outcome) => {
  const { value, error, index, inexact } = decodeResponse(stored, outcome);
  if (error) throw error;
  if (inexact) throw Object.assign(uncarried(inexact), { outcome });
  return { result: value, index };
};

/** A client of a cluster in built-in mode. It finds the leader, and retries when that is safe. */
class Client {
  #core;
  #options;
  #encoder;
  /** @type {Map<number, (error?: unknown, result?: any) => void>} */
  #requests = new Map();
  #tokens = 0;
  /** @type {Promise<void> | undefined} */
  #closing;
  #lifetime = Object.assign(new Lifetime(), { message: 'the client is closed' });
  #locks;

  static {
    const call = (/** @type {Client} */ client, /** @type {string} */ method, /** @type {object} */ request) =>
      client.#call(request, { timeout: method === 'outcome' ? undefined : client.#options.changeTimeout });
    const admin = adminMethods(call);
    Object.assign(Client.prototype, admin);
    showCallers(Client.prototype, Object.keys(admin));
    showCallers(Client.prototype, ['command', 'commandIndexed', 'query', 'lock', 'tryLock', 'status', 'snapshot', 'compare', 'backup']);
  }

  /** @param {unknown} given */
  constructor(given) {
    const options = readOptions(given);
    const tls = hasTls(options) ? new Tls(options, { isClient: true }) : undefined;
    const { peers, cluster = 'skiff', exactlyOnce = false } = options;
    this.#options = options;
    this.#encoder = new CommandEncoder(options, options, true);
    const host = clientHost((request, timeout) => wait(this.#send(request, timeout)), this.#lifetime, options.commandTimeout);
    this.#locks = new Locks(host);
    try {
      this.#core = new addon.NativeClient({ peers, cluster, exactlyOnce }, () => this.#take(), tls?.credentials);
    } catch (cause) {
      throw Object.assign(new TypeError(/** @type {Error} */ (cause).message, { cause }), { code: 'EOPTIONS' });
    }
  }

  /**
   * @param {unknown} command
   * @param {unknown} [options]
   */
  async command(command, options) {
    return unwrap(await this.#command(command, options), 'applied').result;
  }

  /**
   * @param {unknown} command
   * @param {unknown} [options]
   */
  async commandIndexed(command, options) {
    return indexed(unwrap(await this.#command(command, options), 'applied'));
  }

  /**
   * @param {unknown} query
   * @param {unknown} [options]
   */
  async query(query, options) {
    const { consistency, address, ...limits } = check.options(options, ['consistency', 'address', 'signal', 'timeout']);
    const request = {
      do: 'query',
      query: encode('query', query ?? null, encodingOf(this.#options), (change) => change === 'converted'),
      consistency: check.consistency(consistency),
      address: address === undefined ? null : check.address('address', address),
    };
    return unwrap(await this.#call(request, limits)).result;
  }

  /**
   * @param {unknown} name
   * @param {unknown} [options]
   */
  async lock(name, options) {
    return this.#locks.lock(check.lockRequest(name, options));
  }

  /**
   * @param {unknown} name
   * @param {unknown} [options]
   */
  async tryLock(name, options) {
    return this.#locks.tryLock(check.lockRequest(name, options));
  }

  /** @param {unknown} address */
  async status(address) {
    const status = await this.#call({ do: 'status', address: check.address('address', address) });
    return explainStatus(status);
  }

  /** @param {unknown} address */
  async snapshot(address) {
    const request = { do: 'snapshot', address: check.address('address', address) };
    return this.#call(request, { timeout: this.#options.changeTimeout });
  }

  async compare() {
    return this.#call({ do: 'compare' });
  }

  /** @param {unknown} file */
  async backup(file) {
    const path = check.text('the backup file', toPath('the backup file', file));
    return this.#call({ do: 'backup', file: path }, { timeout: this.#options.changeTimeout });
  }

  /** Fails the requests in flight, and releases the event loop. */
  close() {
    this.#lifetime.end();
    return (this.#closing ??= this.#shutDown());
  }

  [asyncDispose]() {
    return this.close();
  }

  /**
   * @param {unknown} command
   * @param {unknown} options
   */
  #command(command, options) {
    try {
      const { key, ...limits } = check.commandOptions(options);
      const request = { do: 'command', command: this.#encoder.encode(command), key };
      return this.#call(request, { ...limits, outcome: 'unknown' });
    } catch (error) {
      throw judged(error, 'not applied');
    }
  }

  /**
   * @param {object} request
   * @param {import('./wait').Limits} [limits]
   * @returns {Promise<any>}
   */
  #call(request, { timeout = this.#options.commandTimeout, ...limits } = {}) {
    return wait((done) => {
      if (this.#lifetime.ended) return done(this.#lifetime.error('not applied'));
      const cancel = this.#send(request, timeout)(done);
      const unsubscribe = this.#lifetime.subscribe(() => done(failure('the client was closed', 'ESTOPPED', { outcome: 'unknown' })));
      return () => {
        cancel?.();
        unsubscribe();
      };
    }, limits);
  }

  /**
   * Unlike `#call`, this works while the client closes.
   * @param {object} request
   * @param {number} timeout
   * @returns {import('./wait').Start<any>}
   */
  #send(request, timeout) {
    return (done) => {
      const token = (this.#tokens = (this.#tokens + 1) >>> 0);
      this.#core.call(token, JSON.stringify(request), timeout);
      this.#requests.set(token, done);
      return () => void this.#requests.delete(token);
    };
  }

  async #shutDown() {
    await wait((done) => void this.#locks.drain(done));
    await wait(this.#send({ do: 'endSessions' }, CLOSE_TIMEOUT)).catch(() => {});
    this.#core.close();
    for (const done of this.#requests.values()) done(this.#lifetime.error('unknown'));
  }

  #take() {
    for (let jobs; (jobs = this.#core.take()); ) {
      for (const { token, result, error } of JSON.parse(jobs)) {
        const causes = ['ETIMEOUT', 'EDISCONNECTED'].includes(error?.code) ? this.#core.connectionErrors() : [];
        if (causes.length > 0) error.message += ` (${causes.join('; ')})`;
        this.#requests.get(token)?.(error && toError(error), result ?? undefined);
      }
    }
  }
}

module.exports = Client;
