'use strict';

/** Shared by all copies of the package in a process. */
const BRAND = Symbol.for('skiff-raft.ApplyFailure');

/** Thrown by `apply` when this node cannot apply a command now. The node reports it and retries. */
class ApplyFailure extends Error {
  name = 'ApplyFailure';
  code = 'EAPPLY';
  /** @type {number | undefined} The command's log index, set by the node. */
  index;
}

Object.defineProperty(ApplyFailure.prototype, BRAND, { value: true });

/**
 * Whether any copy of the package made this error.
 * @param {any} thrown
 * @returns {thrown is ApplyFailure}
 */
const isApplyFailure = (thrown) => {
  try {
    return thrown[BRAND] === true;
  } catch {
    // `apply` can throw `null`, or an object whose getters throw.
    return false;
  }
};

module.exports = { ApplyFailure, isApplyFailure };
