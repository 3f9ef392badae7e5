'use strict';

/**
 * The membership options as the addon takes them.
 * @param {Record<string, unknown>} options
 */
const membershipOptions = ({ rejoin, admission, bootstrap, peers, listen, advertise }) => ({
  // A node that lists only itself waits, whereas the Rust library would create a cluster.
  ...(Array.isArray(peers) && peers.every((peer) => peer === listen || peer === advertise) && { peers: [] }),
  rejoin: rejoin === true && !bootstrap,
  byInvitation: admission ? admission === 'invitation' : undefined,
});

module.exports = { membershipOptions };
