'use strict';

const { failure } = require('./failure');
const { setImmediate } = require('./timers');

// What an async function rejects with is told to `failed`, as if it had been thrown.
exports.watched = (returned, failed) => {
  if (typeof returned?.then === 'function') returned.then(undefined, failed);
  return returned;
};

// Calls what takes a result or an event. What it throws is its own affair: it is an uncaught exception, and neither the
// node nor its provider hears of it.
exports.tell = (called, ...args) => {
  try {
    called(...args);
  } catch (error) {
    setImmediate(() => {
      throw error;
    });
  }
};

// Calls a method of somebody's provider, which takes a callback as its last argument. Whatever the provider does,
// `done` is called once at most: with the first answer, or with the error if it throws or rejects instead of answering.
exports.call = (provider, method, args, done) => {
  let answered = false;
  const callback = (...results) => {
    if (answered) return;
    answered = true;
    exports.tell(done, ...results);
  };
  const failed = (thrown) => callback(thrown || failure(`${method} threw ${thrown}`, 'EPROVIDER'));
  try {
    exports.watched(provider[method](...args, callback), failed);
  } catch (thrown) {
    failed(thrown);
  }
};

// Complains unless `provider` has all of these.
exports.check = (what, provider, methods) => {
  for (const method of methods) {
    if (typeof provider?.[method] !== 'function') throw new TypeError(`${what}.${method} must be a function`);
  }
};
