'use strict';

const { isApplyFailure } = require('./apply-failure');
const { judged } = require('./failure');

// The persistence of a node that is given none: its log is in the core, and ends with it. What `apply` returns is
// what a command resolves with; what it throws is what it rejects with, on every node alike.
module.exports = (apply) => ({
  loadMeta: (id, done) => done(),
  lastAppliedCommitIndex: (id, done) => done(),
  appendMeta: (id, change, done) => done(),
  applyLog: (id, index, entry, done) => {
    const refused = (refusal) => {
      if (isApplyFailure(refusal)) done(Object.assign(refusal, { index }));
      else done(null, undefined, judged(refusal, 'applied'));
    };
    let result;
    try {
      result = apply(entry, index);
    } catch (refusal) {
      return refused(refusal);
    }
    if (typeof result?.then === 'function') result.then((value) => done(null, value), refused);
    else done(null, result);
  },
});
