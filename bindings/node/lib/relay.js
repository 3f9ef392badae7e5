'use strict';

// Passes the batches of the addon's relay to the program, and returns each result.

const { inspect } = require('node:util');

const { decode } = require('./encoding');
const { failure } = require('./failure');
const { sharedController } = require('./wait');

/** @import { Backend } from './application' */
/** @typedef {[key: string, item: { json: string }][]} Batch */

/**
 * Both requests resolve with the next batch, or with none once the node has stopped.
 * @typedef {object} RelaySource
 * @property {() => Promise<Batch | undefined>} first
 * @property {(failed?: string) => Promise<Batch | undefined>} next Takes the error of the last batch.
 * @property {() => void} close
 */

const EXCLUSIONS = ['EREMOVED', 'EOTHERINSTANCE'];

/**
 * `fetch` keeps the reason of its failure in the cause.
 * @param {any} thrown
 */
const describe = (thrown) => {
  const text = typeof thrown?.message === 'string' ? thrown.message : inspect(thrown);
  const cause = typeof thrown?.cause?.message === 'string' ? ` (${thrown.cause.message})` : '';
  // The addon would reject a lone surrogate.
  return Buffer.from(text + cause).toString();
};

/**
 * @param {Backend} backend
 * @param {RelaySource} source
 * @param {(batch: { key: string, item: unknown }[], context: { signal: AbortSignal }) => unknown} deliver
 */
const relay = async ({ node, membership }, source, deliver) => {
  const loop = membership.forLoop();
  let controller = sharedController();
  let hasWarned = false;
  const abort = () => controller.abort(failure('the node no longer leads', 'ENOTLEADER'));
  // A graceful stop lets the batch in progress finish.
  const onState = (/** @type {string} */ state) => void (state === 'leader' || state === 'stopped' || abort());
  node.on('state', onState);
  const stopped = node.ended.then(() => node.ending).then(abort);

  /**
   * @param {Batch} batch
   * @returns {Promise<string | undefined>} The error's message, if the delivery has failed.
   */
  const attempt = async (batch) => {
    if (controller.signal.aborted) controller = sharedController();
    try {
      const items = batch.map(([key, { json }]) => ({ key, item: decode(JSON.parse(json)) }));
      await deliver(items, { signal: controller.signal });
      return undefined;
    } catch (error) {
      const message = describe(error);
      // A logger gets the library's warning instead.
      if (!node.options.logger && !hasWarned) node.warn(`the relay cannot deliver an item, and keeps trying: ${message}`, 'ERELAY');
      hasWarned = true;
      return message;
    }
  };

  const work = async () => {
    let batch = await source.first();
    while (batch) batch = await source.next(await attempt(batch));
  };
  try {
    // A delivery that never settles must not outlast the node.
    await Promise.race([work(), stopped]);
  } catch (/** @type {any} */ error) {
    if (error?.code !== 'ESTOPPED' && !EXCLUSIONS.includes(error?.code)) throw error;
  } finally {
    node.off('state', onState);
    source.close();
  }
  // The addon can learn of the end before the node does.
  await loop.until(() => loop.ended);
  await loop.ignoreStop(loop.error());
};

module.exports = relay;
