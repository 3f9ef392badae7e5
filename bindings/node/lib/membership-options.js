'use strict';

const { inspect } = require('node:util');

/** @type {Record<string, unknown[]>} */
const CHOICES = { rejoin: [true, false], admission: ['open', 'invitation'] };

/**
 * Describes the membership options that have no effect. They are not errors, because existing
 * programs may use these names for options of their own.
 * @param {Record<string, unknown>} options
 * @param {boolean} isNative
 * @returns {string[]}
 */
const ignoredMembershipOptions = (options, isNative) =>
  Object.entries(CHOICES).flatMap(([name, choices]) => {
    const value = options[name];
    const ignored = `options.${name} is ${inspect(value)} and is ignored`;
    if (value === undefined || value === null) return [];
    if (!isNative) return `${ignored}: it needs listen or dataDir`;
    if (!choices.includes(value)) return `${ignored}: use ${choices.map((choice) => inspect(choice)).join(' or ')}`;
    if (name === 'rejoin' && value && options.bootstrap) {
      return `${ignored}, because the node would create a second cluster: replace bootstrap with peers`;
    }
    return [];
  });

/**
 * The membership options as the addon takes them.
 * @param {Record<string, unknown>} options
 */
const membershipOptions = ({ rejoin, admission, bootstrap, peers, listen, advertise }) => ({
  // As in the first release, a node that lists only itself waits. The Rust library would create a cluster.
  ...(Array.isArray(peers) && peers.every((peer) => peer === listen || peer === advertise) && { peers: [] }),
  rejoin: rejoin === true && !bootstrap,
  byInvitation: CHOICES.admission.includes(admission) ? admission === 'invitation' : undefined,
});

module.exports = { ignoredMembershipOptions, membershipOptions };
