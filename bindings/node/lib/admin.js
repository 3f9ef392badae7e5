'use strict';

const check = require('./arguments');
const { exemptDuring } = require('./run-context');

/**
 * The administrative methods that nodes and clients have in common.
 * @template Self
 * @param {(self: Self, method: string, request: object) => Promise<any>} call
 * @returns {Record<string, (this: Self, ...args: any[]) => Promise<any>>}
 */
const adminMethods = (call) => ({
  async addLearner(address) {
    return call(this, 'addLearner', { do: 'addLearner', address: check.address('address', address) });
  },
  async addVoter(address) {
    return call(this, 'addVoter', { do: 'addVoter', address: check.address('address', address) });
  },
  async promote(id) {
    return call(this, 'promote', { do: 'promote', name: check.text('id', id) });
  },
  async demote(id) {
    const name = check.text('id', id);
    return exemptDuring(name, () => call(this, 'demote', { do: 'demote', name }));
  },
  async remove(id) {
    const name = check.text('id', id);
    return exemptDuring(name, () => call(this, 'remove', { do: 'remove', name }));
  },
  async replace(id, address) {
    const request = { do: 'replace', name: check.text('id', id), address: check.address('address', address) };
    return exemptDuring(request.name, () => call(this, 'replace', request));
  },
  async transferLeadership(id) {
    const to = id === undefined || id === null ? null : check.text('id', id);
    return exemptDuring(undefined, () => call(this, 'transferLeadership', { do: 'transfer', to }));
  },
  async outcome(position) {
    return call(this, 'outcome', { do: 'outcome', position: check.position(position) });
  },
});

module.exports = adminMethods;
