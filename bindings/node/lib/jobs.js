'use strict';

const bindContext = require('./context');
const { findNote } = require('./json-note');
const { monotonicNow, setImmediate } = require('./timers');
const spent = require('./turn');

// Milliseconds that a backlog gets in each turn, even if other nodes have spent the turn's budget.
const SLICE = 1;

// The jobs of a node, done in their order, each by the method of `worker` that it names. What comes of one while it
// is done waits for its turn, so no provider that answers at once can make this recurse, and none that does so for
// ever can keep the event loop.
module.exports = class Jobs {
  constructor(worker, idle) {
    this.worker = worker;
    this.idle = idle;
    this.waiting = [];
    this.working = false;
    this.resuming = false;
    this.stopped = false;
    // Jobs serve all callers, so they must not run in the context of the one that triggered them.
    this.work = bindContext(this.work);
  }

  // `text` is a list of jobs in JSON, or nothing.
  add(text) {
    if (!text || this.stopped) return;
    JSON.parse(text).forEach((job, at) => {
      // A retry needs a fresh copy: the failed attempt may have modified its command.
      if (job.do === 'apply') job.reparse = () => JSON.parse(text)[at];
      // Parsing drops the note that a snapshot may have.
      if (job.do === 'restore' || job.do === 'restoreParts') job.note = findNote(text, at);
      this.waiting.push(job);
    });
  }

  run(text) {
    this.add(text);
    if (!this.working && !this.resuming && !this.stopped) this.work();
  }

  // Continues with the backlog in the next turn. New jobs queue behind it, since each call of `work` does at least one.
  resume() {
    if (this.resuming) return;
    this.resuming = true;
    setImmediate(() => {
      this.resuming = false;
      if (!this.stopped) this.work(monotonicNow() + SLICE);
    });
  }

  // Runs `first`; what comes of it waits until it is over.
  after(first) {
    this.waiting.unshift({ do: 'first', first });
    if (!this.working && !this.stopped) this.work();
  }

  work(notBefore = 0) {
    let at = 0;
    this.working = true;
    try {
      while (at < this.waiting.length && !this.stopped) {
        const job = this.waiting[at++];
        this.worker[job.do](job);
        if (spent() && monotonicNow() >= notBefore) break;
      }
    } finally {
      // Also if somebody's listener has thrown: that is theirs, and goes on its way.
      this.working = false;
      this.waiting.splice(0, at);
      if (this.stopped) this.waiting.length = 0;
      else if (this.waiting.length > 0) this.resume();
      else this.idle();
    }
  }

  stop() {
    this.stopped = true;
  }
};
