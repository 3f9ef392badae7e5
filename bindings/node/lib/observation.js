'use strict';

// Passes a node's conditions and the library's log to the program.

const { Console } = require('node:console');

const { explain, explainFields } = require('./explain');

/** @typedef {'debug' | 'info' | 'warn' | 'error'} Level */
/** @typedef {{ level: string, target: string, fields: Record<string, unknown>, span?: { term?: number, index?: number } }} Line */

/** The node reports these problems by itself, as errors or as warnings with other codes. */
const REPORTED = ['replica-diverged', 'leader-task-stuck', 'state-machine-stuck', 'data-missing', 'two-instances'];

/**
 * @param {any} node
 * @param {import('..').Condition} condition
 */
const reportCondition = (node, condition) => {
  const explained = explainFields(condition);
  if (node.listenerCount('condition') > 0) return node.tell('condition', explained);
  if (!REPORTED.includes(condition.code)) node.warn(`${condition.code}: ${explained.problem}; ${explained.remedy}`, 'ECONDITION');
};

/** @param {any} value */
const isLogger = (value) => ['info', 'warn', 'error'].every((method) => typeof value[method] === 'function');

/**
 * The lowest level to pass on. A console prints every level, so only a logger's own level asks for more.
 * @param {any} logger
 */
const logLevelOf = (logger) => (['debug', 'trace'].includes(logger.level) && typeof logger.debug === 'function' ? 'debug' : 'info');

/** A name from another node must not add a line to a terminal, or control it. */
const escapeControls = (/** @type {string} */ text) => text.replace(/\p{Cc}/gu, (char) => `\\u{${char.charCodeAt(0).toString(16)}}`);

/**
 * @param {any} logger
 * @param {Level} level
 * @param {string} message
 * @param {Record<string, unknown>} fields
 */
const write = (logger, level, message, fields) => {
  // winston takes the message first, unlike pino and bunyan.
  if (Array.isArray(logger.transports)) return logger[level](message, fields);
  if (logger !== console && !(logger instanceof Console)) return logger[level](fields, message);
  logger[level]('%s', escapeControls(`skiff: ${message} ${JSON.stringify(fields)}`));
};

/**
 * @param {any} node
 * @param {Line} line
 * @param {number} dropped The lines before this one that did not fit into the addon's queue.
 */
const writeLog = (node, { level, target, fields: { message = '', ...values }, span }, dropped) => {
  const { logger } = node.options;
  try {
    if (dropped > 0) write(logger, 'warn', 'lines of the log were dropped while the event loop was blocked', { node: node.id, dropped });
    const fields = { node: node.id, target, term: span?.term, ...explainFields(values) };
    write(logger, /** @type {Level} */ (level.toLowerCase()), explain(String(message)), fields);
  } catch (/** @type {any} */ error) {
    node.warn(`options.logger threw, so lines of the log are lost: ${error?.message}`, 'EOPTIONS');
  }
};

module.exports = { isLogger, logLevelOf, reportCondition, writeLog };
