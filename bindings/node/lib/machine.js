'use strict';

const { decode } = require('./encoding');
const { judged } = require('./failure');
const { call } = require('./provider');
const { setImmediate, setTimeout } = require('./timers');
const spent = require('./turn');

// An entry that could not be applied is tried again after so many milliseconds, then after twice as many.
const PAUSE = 50;
const PAUSE_MAX = 1000;

// Has the provider apply what was agreed on: in order, one at a time.
module.exports = class Machine {
  constructor(owner) {
    this.owner = owner;
    this.batches = [];
    this.busy = false;
    this.pause = PAUSE;
  }

  apply(batch) {
    this.batches.push({ ...batch, at: 0, tokens: new Map(batch.tokens) });
    if (!this.busy) this.next();
  }

  // Answers that come at once are met in the loop, later ones begin it anew.
  next() {
    this.busy = true;
    let waits = false;
    while (!waits && !this.owner.stopped && this.batches.length > 0) {
      const batch = this.batches[0];
      if (batch.at === batch.entries.length) {
        this.batches.shift();
        if (!batch.saved) this.owner.applied(batch.first + batch.at - 1);
        this.owner.backend.update();
        continue;
      }
      let now = true;
      waits = true;
      const index = batch.first + batch.at;
      const { node } = this.owner;
      call(this, 'applyLog', [node.id, index, batch.entries[batch.at]], (error, result, refusal) => {
        if (this.owner.stopped) return;
        if (error) return this.failed(batch, index, error);
        waits = false;
        this.pause = PAUSE;
        batch.at++;
        this.owner.backend.applied(index);
        node.tell('applied log', index);
        this.owner.settle(batch.tokens.get(index), refusal, result, index);
        if (!now) this.next();
      });
      now = false;
      if (!waits && spent()) return setImmediate(() => this.next());
    }
    this.busy = waits;
  }

  applyLog(id, index, entry, done) {
    try {
      if ('command' in entry) entry.command = decode(entry.command);
    } catch (error) {
      return done(Object.assign(error, { index }));
    }
    return this.owner.persistence.applyLog(id, index, entry, done);
  }

  // The command was agreed on, and nothing can be applied in its place: it is tried until it is done.
  failed(batch, index, error) {
    batch.entries = batch.reparse().entries;
    this.owner.settle(batch.tokens.get(index), judged(error, 'unknown'));
    setTimeout(() => this.owner.stopped || this.next(), this.pause);
    this.pause = Math.min(this.pause * 2, PAUSE_MAX);
    this.owner.node.report(error);
  }
};
