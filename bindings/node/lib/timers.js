'use strict';

// The timers and clocks that existed when the package was loaded. The addon runs on real time, and
// a callback that a test's fake timers drop would stall a node permanently.

const { performance } = require('node:perf_hooks');
const { clearInterval, clearTimeout, setImmediate, setInterval, setTimeout } = require('node:timers');

const monotonicNow = performance.now.bind(performance);
const wallNow = Date.now;

module.exports = { clearInterval, clearTimeout, monotonicNow, setImmediate, setInterval, setTimeout, wallNow };
