'use strict';

/**
 * Restates the remedies in a message of the Rust library as options of this package.
 * @param {string} message
 */
const explain = (message) => {
  // The library knows the `v8` encoding only as version 1 of the state machine.
  if (/\bversion 1\b/.test(message) && message.includes('machine')) {
    return `${message} (version 1 is the v8 encoding: restart that node with the option encoding: 'v8')`;
  }
  return message
    .replace(/with `?--rejoin`?/g, 'with the option rejoin: true')
    .replace('`Builder::timers(false)`', 'the option timers: false')
    .replace('lease_reads', 'leaseReads')
    .replace('max_command_bytes', 'maxCommandBytes')
    .replace('max_queue_bytes', 'maxQueueBytes')
    .replace('or bootstrap a single-node', 'or set bootstrap: true to bootstrap a single-node');
};

module.exports = explain;
