'use strict';

const { setImmediate: turn } = require('node:timers/promises');

const Node = require('../..');

// A node that ends with its test. Its data is disposable, unless it has a directory.
exports.start = (t, options) => {
  const node = Node(options?.listen && !options.dataDir ? { inMemory: true, ...options } : options);
  t.after(() => node.stop());
  return node;
};

// Waits until this holds. The runner ends a test that waits in vain.
exports.until = async (holds) => {
  for (;;) {
    const result = await holds();
    if (result) return result;
    await turn();
  }
};

// The arguments of the next event of this name.
exports.heard = (emitter, name) => new Promise((resolve) => emitter.once(name, (...args) => resolve(args)));

// Three nodes that know each other, or as many as there are ids, and the first of them to lead. Options of a node that
// follow from its id come from `own`.
exports.cluster = async (t, network, { ids = ['a', 'b', 'c'], own = () => ({}), ...options } = {}) => {
  const nodes = ids.map((id) => exports.start(t, { id, transport: network.transport(id), ...options, ...own(id) }));
  for (const node of nodes) ids.filter((id) => id !== node.id).forEach((id) => node.join(id));
  const leader = await exports.until(() => nodes.find((node) => node.state.name === 'leader'));
  return { nodes, leader };
};
