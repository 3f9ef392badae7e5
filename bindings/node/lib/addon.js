'use strict';

const loadError = require('./load-error');

try {
  // Bundlers and file tracers can follow only a literal path.
  module.exports = require('../skiff.node');
} catch (cause) {
  throw loadError(cause);
}
