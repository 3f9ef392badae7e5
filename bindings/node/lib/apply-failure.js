'use strict';

/** Thrown by `apply` when this node cannot apply a command now. The node reports it and retries. */
class ApplyFailure extends Error {
  name = 'ApplyFailure';
  code = 'EAPPLY';
  /** @type {number | undefined} The command's log index, set by the node. */
  index;
}

module.exports = ApplyFailure;
