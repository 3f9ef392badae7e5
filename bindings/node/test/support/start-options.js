'use strict';

// Runs a node for the table of start options in crates/skiff-cli/tests/it/start_options.rs.
// Usage: node start-options.js OPTIONS-AS-JSON [once]

const Node = require('../..');

const [options, once] = process.argv.slice(2);
const node = new Node({ ...JSON.parse(options), apply: () => {} });
if (once) node.replayed().then(() => node.stop());
