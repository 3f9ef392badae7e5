'use strict';

const assert = require('node:assert');
const { setImmediate: nextTurn } = require('node:timers/promises');
const { getHeapStatistics, setFlagsFromString } = require('node:v8');
const { runInNewContext } = require('node:vm');

setFlagsFromString('--expose-gc');
const collect = runInNewContext('gc');

const handles = () => process.getActiveResourcesInfo().filter((kind) => kind !== 'Immediate').length;

const memory = async () => {
  // The test runner tracks every promise, and forgets the collected ones only in the next turn.
  collect();
  await nextTurn();
  collect();
  const { heapUsed, rss } = process.memoryUsage();
  // V8 enlarges its empty young generation by up to 20 MB under load, whatever the logs hold.
  return { heapUsed, outsideHeap: rss - getHeapStatistics().total_physical_size };
};

// A turn that grows with the log takes more milliseconds than this.
const TURN = 250;

// Returns a function that yields the longest turn. Time that the process waited for a CPU does not count.
const watchTurns = () => {
  let [longest, began, usage] = [0, performance.now(), process.cpuUsage()];
  const measure = () => {
    const { user, system } = process.cpuUsage(usage);
    longest = Math.max(longest, Math.min(performance.now() - began, (user + system) / 1000));
    [began, usage] = [performance.now(), process.cpuUsage()];
  };
  const timer = setInterval(measure, 5).unref();
  return () => {
    clearInterval(timer);
    measure();
    return longest;
  };
};

// Has so many commands agreed on, and asserts that nothing is left of them in JavaScript, and `bytes` for each in all
// logs together.
module.exports = async (leader, commands, bytes) => {
  const round = async (count) => {
    let left = count;
    const caller = async () => {
      while (left-- > 0) await leader.command(left);
    };
    await Promise.all(Array.from({ length: 256 }, caller));
  };
  await round(commands / 10);
  const [before, used] = [handles(), await memory()];
  const longestTurn = watchTurns();
  await round(commands);
  const turn = longestTurn();
  assert(handles() <= before + 2, `${handles()} handles, ${before} before`);
  const now = await memory();
  const kept = now.heapUsed - used.heapUsed;
  const grown = (now.outsideHeap - used.outsideHeap) / commands;
  assert(kept < 1e6, `${kept} bytes in JavaScript`);
  assert(grown < bytes, `${grown.toFixed()} bytes for each entry`);
  assert(turn < TURN, `a turn of ${turn.toFixed()} ms`);
};

// Options for a machine that is busy: nobody loses patience, and with it the office of the leader.
module.exports.PATIENT = { minElectionTimeout: 2000, maxElectionTimeout: 3000, commandTimeout: 60_000 };
