'use strict';

const fs = require('node:fs');

/**
 * The ID of a node that has not loaded yet; undefined if its directory may hold another.
 * @param {{ id?: string, dataDir?: string }} options
 * @param {string} fresh The ID that the node takes if it has no stored one.
 */
const initialId = ({ id, dataDir }, fresh) => {
  if (id || !dataDir || !fs.existsSync(dataDir)) return fresh;
  try {
    return fs.readdirSync(dataDir).length === 0 ? fresh : undefined;
  } catch {
    // Starting the node reports why the directory is unreadable.
    return undefined;
  }
};

module.exports = initialId;
