'use strict';

const { monotonicNow, setImmediate } = require('./timers');

// All nodes of a process together hold a turn of its event loop for about so many milliseconds.
const TURN = 5;

let until;

// Whether this turn has been held for long enough, from the first question on: what is left then is for `setImmediate`.
module.exports = () => {
  if (until === undefined) {
    until = monotonicNow() + TURN;
    setImmediate(() => (until = undefined));
  }
  return monotonicNow() > until;
};
