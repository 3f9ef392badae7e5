// Paths are relative to the crate, from which .ci/checks runs ESLint.

import js from '@eslint/js';
import globals from 'globals';

export default [
  js.configs.recommended,
  { rules: { eqeqeq: 'error', 'no-var': 'error', 'prefer-const': 'error' } },
  { files: ['src/**/*.js'], languageOptions: { globals: globals.browser } },
  // The client of system-tests/etcd.
  { files: ['smoke/*.cjs'], languageOptions: { globals: globals.node } },
  // Some functions of the tests run in the browser.
  { files: ['tests/**/*.js'], languageOptions: { globals: { ...globals.node, ...globals.browser } } },
];
