'use strict';

// Reports a comparison that has found diverged members.

const { failure } = require('./failure');

/** @param {import('..').Comparison} comparison */
const divergenceError = (comparison) => {
  const { subject, agreed, index, equal, different } = comparison;
  const names = different.join(', ');
  if (subject !== 'rejections') {
    const since = agreed ? `, after agreeing at index ${agreed}` : '';
    const remedy =
      'the usual causes are an apply that depends on the clock, the time zone or random numbers, or that hides a local failure; ' +
      'a program that was changed without raising options.version; and data of one node in the snapshot, which options.digest must omit';
    return failure(`the state of ${names} diverged by index ${index}${since}: ${remedy}`, 'EDIVERGED', { comparison });
  }
  const first = (agreed ?? 0) + 1;
  const place = first === index ? `at index ${index}` : `between index ${first} and ${index}`;
  const others = equal.length > 0 ? equal.join(', ') : 'each other';
  const message =
    `${names} diverged from ${others} ${place}, where apply threw on only some members: ` +
    'correct the program, and let the members that have the wrong state rejoin. ' +
    'Declare new commands with options.version and options.requiredVersion, and throw ApplyFailure for local failures';
  return failure(message, 'EDIVERGED', { comparison });
};

/**
 * @param {import('./items').Reporter & { tell(event: string, error: Error): void, listenerCount(event: string): number }} node
 * @param {import('..').Comparison} comparison
 */
const reportDivergence = (node, comparison) => {
  const error = divergenceError(comparison);
  // Members are compared unasked, and a program that exits on any `error` would lose all of them.
  if (node.listenerCount('diverged') === 0) node.warn(error.message, error.code);
  node.tell('diverged', error);
};

module.exports = reportDivergence;
