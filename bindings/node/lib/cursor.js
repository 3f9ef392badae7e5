'use strict';

// A position in the feed, in the text form of the Rust library: the instance, a colon and an index.

const { invalid } = require('./arguments');

const NO_INSTANCE = '0'.repeat(32);
const START = `${NO_INSTANCE}:0`;

/** @param {string} cursor */
const parse = (cursor) => {
  const [instance, index] = cursor.split(':');
  return { instance, index: Number(index) };
};

/**
 * @param {unknown} given
 * @returns {string} The start of the feed if none is given.
 */
const check = (given) => {
  const cursor = given ?? START;
  const isWellFormed = typeof cursor === 'string' && /^[0-9a-f]{32}:(0|[1-9]\d*)$/.test(cursor);
  if (isWellFormed && Number.isSafeInteger(parse(cursor).index)) return cursor;
  throw invalid('cursor', 'the `cursor` of a feed item, or the result of node.cursor()', given);
};

module.exports = { NO_INSTANCE, START, check, parse };
