'use strict';

// Times commands with a key and with `exactlyOnce` against plain ones, on three durable nodes in this
// process. The calls take turns within each round.
// usage: node bench/calls.js

const fs = require('node:fs');
const os = require('node:os');
const path = require('node:path');

const Node = require('..');
const freeAddresses = require('../test/support/ports');

const ROUNDS = 5;
const TURN_MS = 500;
const ORDER = { product: 'green tea, 250 g' };

/**
 * The calls per second.
 * @param {() => Promise<unknown>} call
 * @param {number} callers
 */
const rate = async (call, callers) => {
  const began = performance.now();
  let count = 0;
  const caller = async () => {
    for (; performance.now() - began < TURN_MS; count++) await call();
  };
  await Promise.all(Array.from({ length: callers }, caller));
  return (1000 * count) / (performance.now() - began);
};

/**
 * @param {string} directory
 * @param {boolean} exactlyOnce
 */
const start = async (directory, exactlyOnce) => {
  const peers = await freeAddresses(3);
  const options = { peers, exactlyOnce, forwardCommands: true, maxSessions: 2 ** 32, apply: () => 1, snapshot: () => 0, restore() {} };
  const nodes = peers.map((listen, at) => new Node({ ...options, listen, dataDir: path.join(directory, `${exactlyOnce}-${at}`) }));
  await Promise.all(nodes.map((node) => node.replayed()));
  return { nodes, leader: nodes.find((node) => node.id === node.leader) ?? nodes[0] };
};

const main = async () => {
  const directory = fs.mkdtempSync(path.join(os.tmpdir(), 'skiff-raft-'));
  const plain = await start(directory, false);
  const once = await start(directory, true);
  let keys = 0;
  const keyed = () => plain.leader.command(ORDER, { key: `request-${keys++}` });
  const calls = [() => plain.leader.command(ORDER), () => once.leader.command(ORDER), keyed];
  for (const table of [0, 100_000, 1_000_000]) {
    while (keys < table) await rate(keyed, 256);
    for (const callers of [1, 256]) {
      const first = keys;
      const rates = calls.map(() => /** @type {number[]} */ ([]));
      for (let round = 0; round < ROUNDS; round++) {
        for (const [at, call] of calls.entries()) rates[at].push(await rate(call, callers));
      }
      const [base, ...others] = rates.map((all) => all.sort((one, other) => one - other)[ROUNDS >> 1]);
      const [withOnce, withKey] = others.map((other) => (base / other).toFixed(2));
      console.log(`from ${first} keys, ${callers} callers: ${Math.round(base)} plain commands/s; exactlyOnce ${withOnce}, key ${withKey}`);
    }
  }
  await Promise.all([...plain.nodes, ...once.nodes].map((node) => node.stop()));
  fs.rmSync(directory, { recursive: true });
};

void main();
