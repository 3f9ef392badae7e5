'use strict';

const { EventEmitter } = require('node:events');

const { failure } = require('./failure');
const { call, check, watched } = require('./provider');
const { clearTimeout, setTimeout } = require('./timers');

// Closing a connection is waited for for so many milliseconds.
const CLOSING = 50;

// Somebody else in the cluster, as the user described it, and the connection there. `called` takes its calls, `failed`
// what else goes wrong.
class Peer extends EventEmitter {
  constructor(id, transport, called, failed) {
    super();
    this.id = id;
    this.transport = transport;
    this.connection = null;
    this.closing = false;
    this.called = called;
    this.failed = failed;
  }

  connect() {
    check('transport', this.transport, ['connect']);
    const connection = watched(this.transport.connect(this.id), this.failed);
    check('connection', connection, ['invoke', 'listen']);
    const called = (type, args, reply) => {
      this.emit('call', type, args, reply);
      this.called(type, args, reply);
    };
    watched(connection.listen(called), this.failed);
    this.connection = connection;
  }

  invoke(type, args, done) {
    this.emit('outgoing call', type, args);
    call(this, 'send', [type, args], (error, result) => {
      this.emit('response', error, result);
      done(error, result);
    });
  }

  send(type, args, done) {
    if (this.closing) throw failure(`the connection to ${this.id} is closed`, 'EDISCONNECTED');
    if (!this.connection) this.connect();
    return this.connection.invoke(type, args, done);
  }

  // The connection is forgotten at once; `done` is called when it is closed, or takes too long for that.
  close(done) {
    const { connection } = this;
    this.connection = null;
    if (typeof connection?.close !== 'function') return done();
    this.closing = true;
    let late;
    const close = (closed) => {
      late = setTimeout(closed, CLOSING);
      return connection.close(closed);
    };
    call({ close }, 'close', [], () => {
      clearTimeout(late);
      this.closing = false;
      done();
    });
  }

  // An answer that is late must not pass for one to a later call, as it can where calls have no names: whatever
  // is asked next is asked on another connection.
  reconnect(done) {
    if (typeof this.connection?.close !== 'function') return;
    this.close(() => call(this, 'open', [], done));
  }

  open(done) {
    // The node may have stopped while the connection before this one was closed.
    if (!this.over) this.connect();
    done();
  }
}

module.exports = Peer;
