'use strict';

// So many events wait for whoever is slow; then the oldest are left out, and that is told.
const BACKLOG = 4096;

const EVENTS = {
  loaded: () => ({}),
  state: (state) => ({ state }),
  'new leader': (leader) => ({ leader }),
  'election timeout': () => ({}),
  'applied log': (index) => ({ index }),
  error: (error) => ({ error }),
};

// What a node tells from now on, one after the other, until it is stopped.
module.exports = function watch(node, ended) {
  const waiting = [];
  let missed = 0;
  let wake = () => {};
  const listeners = Object.entries(EVENTS).map(([type, read]) => {
    const heard = (...args) => {
      // Once the shutdown has begun, the end of the iteration is the last event.
      if (node.engine.stopped && type !== 'error') return;
      if (waiting.length === BACKLOG) missed += waiting.splice(0, 1).length;
      waiting.push({ type, ...read(...args) });
      wake();
    };
    node.on(type, heard);
    return [type, heard];
  });
  const leave = () => {
    for (const [type, heard] of listeners) node.off(type, heard);
  };
  let over = false;
  ended.then(() => {
    leave();
    wake((over = true));
  });
  // It listens from the call on, not from the first event that is asked for.
  return (async function* events() {
    try {
      for (;;) {
        if (missed > 0) {
          const event = { type: 'lagged', missed };
          missed = 0;
          yield event;
        }
        while (waiting.length > 0 && missed === 0) yield waiting.shift();
        if (over && waiting.length === 0) return;
        if (waiting.length === 0 && missed === 0) await new Promise((resolve) => (wake = resolve));
      }
    } finally {
      leave();
    }
  })();
};
