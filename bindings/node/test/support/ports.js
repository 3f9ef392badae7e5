'use strict';

const net = require('node:net');

// Below the ephemeral range, so no outgoing connection takes a port while its node restarts.
const FIRST = 20_000;
const END = 32_000;

const tryListen = (port) => new Promise((resolve) => {
  const server = net.createServer().once('error', () => resolve());
  server.listen(port, '127.0.0.1', () => resolve(server.unref()));
});

// A listener on the next port keeps other test processes away until this one ends.
const reserve = async () => {
  for (let port = FIRST; port < END; port += 2) {
    const probe = (await tryListen(port + 1)) && (await tryListen(port));
    if (probe) return new Promise((resolve) => probe.close(() => resolve(`127.0.0.1:${port}`)));
  }
  throw new Error(`no free port from ${FIRST} to ${END}`);
};

// So many addresses on this machine at which nobody listens.
module.exports = (count) => Promise.all(Array.from({ length: count }, reserve));
