'use strict';

const check = require('./arguments');
const { showCallers } = require('./callers');
const { failure, judged } = require('./failure');
const { asyncDispose, promised, wait } = require('./wait');

/** @import { SessionChannel } from './application' */
/** @import { CommandEncoder } from './versions' */

/** @param {string} outcome */
const ended = (outcome) => failure('the session has ended: open a new one', 'ESESSIONEXPIRED', { outcome });

/**
 * A stopped node does not send the retry, which leaves the earlier attempt in doubt.
 * @param {any} error
 */
const stillUnknown = (error) =>
  Promise.reject(error.code === 'ESTOPPED' && error.outcome !== 'applied' ? judged(error, 'unknown') : error);

/** Runs commands one at a time, each at most once however often it is retried. */
class Session {
  #channel;
  #encoder;
  /** @type {{ text: string, attempt: Promise<unknown> } | undefined} */
  #latest;
  /** @type {Promise<unknown>} Settles after every step that was queued. */
  #queue = Promise.resolve();
  /** @type {Promise<void> | undefined} */
  #ending;

  /**
   * @param {SessionChannel} channel
   * @param {CommandEncoder} encoder
   */
  constructor(channel, encoder) {
    this.#channel = channel;
    this.#encoder = encoder;
  }

  /**
   * @param {unknown} command
   * @param {unknown} [options]
   */
  async command(command, options) {
    // If this call fails early, `retry` must not answer for the previous command.
    this.#latest = undefined;
    let limits, text;
    try {
      limits = check.limits(options);
      text = this.#encoder.encode(command);
    } catch (error) {
      throw judged(error, 'not applied');
    }
    if (this.#ending) throw ended('not applied');
    const send = () => {
      const attempt = this.#enqueue(() => this.#channel.command(text));
      this.#latest = { text, attempt };
      return attempt;
    };
    return wait(promised(send), { ...limits, outcome: 'unknown' });
  }

  /** @param {unknown} [options] */
  async retry(options) {
    const limits = check.limits(options);
    const latest = this.#latest;
    if (this.#ending) throw ended(latest ? 'unknown' : 'not applied');
    if (!latest) throw failure('the session has no command to retry: call command', 'EINVAL', { outcome: 'not applied' });
    const resend = (/** @type {any} */ error) => {
      if (error.outcome === 'unknown') return this.#channel.retry().catch(stillUnknown);
      if (error.outcome === 'not applied') return this.#channel.command(latest.text);
      throw error;
    };
    const previous = latest.attempt;
    const attempt = (latest.attempt = this.#enqueue(() => previous.catch(resend)));
    // Whatever ends this wait, an earlier attempt may have been applied.
    return wait(promised(() => attempt), limits).catch((error) => {
      throw error.outcome ? error : judged(error, 'unknown');
    });
  }

  /** Never rejects: a session that cannot be closed expires by itself. */
  end() {
    return (this.#ending ??= this.#enqueue(() => this.#channel.end()).catch(() => {}));
  }

  [asyncDispose]() {
    return this.end();
  }

  /**
   * @template T
   * @param {() => Promise<T>} step
   */
  #enqueue(step) {
    const result = this.#queue.then(step);
    this.#queue = result.catch(() => {});
    return result;
  }
}

showCallers(Session.prototype, ['command', 'retry']);

module.exports = Session;
