'use strict';

// The releases and their fixtures. See compat/README.md.

const fs = require('node:fs');
const path = require('node:path');

const COMPAT = path.join(__dirname, '../../../../compat');
const RELEASES = fs.readFileSync(path.join(COMPAT, 'RELEASES'), 'utf8').trim().split('\n').map((commit) => commit.slice(0, 7));
const NEWEST_RELEASE = RELEASES[RELEASES.length - 1];
// The releases that have the fixture of the locks.
const LOCK_RELEASES = RELEASES.slice(2);
// The releases that have the fixture of snapshots in parts.
const PARTS_RELEASES = RELEASES.slice(3);

const fixture = (release, name) => path.join(COMPAT, 'fixtures', release, name);

module.exports = { LOCK_RELEASES, NEWEST_RELEASE, PARTS_RELEASES, RELEASES, fixture };
