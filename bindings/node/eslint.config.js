'use strict';

const js = require('@eslint/js');
const globals = require('globals');

module.exports = [
  // Exempt from linting and type checking. Do not add files to this list.
  { ignores: require('./unchecked.json') },
  js.configs.recommended,
  {
    languageOptions: { globals: globals.node },
    rules: { eqeqeq: 'error', 'no-var': 'error', 'prefer-const': 'error', strict: 'error' },
  },
  { files: ['**/*.js'], languageOptions: { sourceType: 'commonjs' } },
  {
    // Tests may fake these globals; lib/timers.js has the real ones.
    files: ['lib/*.js'],
    rules: {
      'no-restricted-globals': ['error', 'clearInterval', 'clearTimeout', 'performance', 'setImmediate', 'setInterval', 'setTimeout'],
    },
  },
];
