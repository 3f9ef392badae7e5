'use strict';

// An error as this package makes them: `code` is for programs, `outcome` says what is known of a command's effect
// ('not applied', 'unknown', 'applied').
exports.failure = (message, code, more) => Object.assign(new Error(message), { code }, more);

exports.notLeader = (leader) =>
  exports.failure('not the leader', 'ENOTLEADER', { leader: leader || undefined, outcome: 'not applied' });

// The codes with which this package refuses a command, so that it is safe to send again.
const REFUSALS = ['ENOTLEADER', 'EBUSY', 'ENOSPC', 'EUNWRITABLE', 'ETOOLARGE', 'EUPGRADE', 'EDENIED', 'ETLS', 'ESESSIONSFULL', 'EKEYREUSED', 'ECONFLICT'];

// Whether the code of a thrown error would invite a second copy of the command. A command that `apply` has rejected
// keeps the program's own code, except for the one that means "redirect".
const misleads = (code, outcome) => (outcome === 'unknown' ? REFUSALS.includes(code) : outcome === 'applied' && code === 'ENOTLEADER');

// What somebody else threw, with its outcome. What cannot carry one becomes the cause of an error that can.
exports.judged = (thrown, outcome) => {
  if (misleads(thrown?.code, outcome)) return exports.failure(thrown.message, 'EAPPLY', { cause: thrown, outcome });
  if (Object.isExtensible(thrown)) return Object.assign(thrown, { outcome });
  return exports.failure(thrown?.message ?? String(thrown), undefined, { cause: thrown, outcome });
};
