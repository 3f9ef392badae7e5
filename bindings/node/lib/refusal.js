'use strict';

const { explain } = require('./explain');
const { failure, notLeader } = require('./failure');

/**
 * @typedef {object} Refusal
 * @property {string} code
 * @property {string} message
 * @property {string | null} outcome
 * @property {string | null} leader
 * @property {string | null} leaderAddress
 * @property {object | null} position
 * @property {number | null} first
 */

/**
 * Turns the addon's description of a failed request into an error.
 * @param {Refusal} refusal
 * @returns {Error}
 */
const toError = ({ code, message, outcome, leader, leaderAddress, position, first }) => {
  const more = {
    outcome: outcome ?? undefined,
    leaderAddress: leaderAddress || undefined,
    ...(leader && { leader }),
    ...(position && { position }),
    ...(first && { first }),
  };
  const error = failure(explain(message), code, more);
  return code === 'ENOTLEADER' ? Object.assign(notLeader(leader), more, { cause: error }) : error;
};

module.exports = toError;
