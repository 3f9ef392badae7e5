'use strict';

const loadError = require('./load-error');

try {
  module.exports = require('./binary');
} catch (cause) {
  throw loadError(cause);
}
