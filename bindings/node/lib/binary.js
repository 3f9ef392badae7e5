'use strict';

// Loads the addon of a build from source. In the release package, scripts/assemble.js replaces this file with one that
// selects among the addons of all platforms. Bundlers and file tracers can follow only literal paths.

// @ts-expect-error A native addon has no type declarations.
module.exports = require('../skiff.node');
