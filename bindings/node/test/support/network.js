'use strict';

// A network in memory, for transports of the original's shape. With `faults` it loses calls and answers, delays them
// and repeats them; each is a chance, but for `delay`, which is in milliseconds.
class Network {
  constructor(faults = {}) {
    this.faults = { lost: 0, repeated: 0, delay: 0, ...faults };
    this.connections = new Map();
    this.seed = 1;
  }

  random() {
    this.seed = (this.seed * 48271) % 2147483647;
    return this.seed / 2147483647;
  }

  // The transport of the node `from`.
  transport(from) {
    return {
      connect: (to) => {
        const connection = new Connection(this, from, to);
        this.connections.set(`${from}>${to}`, connection);
        return connection;
      },
    };
  }

  carry(deliver) {
    const { lost, repeated, delay } = this.faults;
    if (this.random() < lost) return;
    const times = this.random() < repeated ? 2 : 1;
    for (let at = 0; at < times; at++) {
      if (delay > 0) setTimeout(deliver, this.random() * delay);
      else setImmediate(deliver);
    }
  }
}

class Connection {
  constructor(network, from, to) {
    Object.assign(this, { network, from, to, called: null });
  }

  invoke(type, args, done) {
    this.network.carry(() => {
      const there = this.network.connections.get(`${this.to}>${this.from}`);
      if (!there?.called) return done(new Error(`${this.to} is not connected`));
      there.called(type, args, (...answer) => this.network.carry(() => done(...answer)));
    });
  }

  listen(called) {
    this.called = called;
  }

  close(done) {
    this.called = null;
    done();
  }
}

module.exports = Network;
