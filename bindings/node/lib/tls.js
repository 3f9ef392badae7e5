'use strict';

// The `tls` option. No message here quotes a value, because a misplaced one may be a private key.

const path = require('node:path');
const { fileURLToPath } = require('node:url');
const { isUint8Array } = require('node:util').types;

const addon = require('./addon');
const { failure } = require('./failure');

const FIELDS = ['ca', 'cert', 'key', 'crl', 'mode'];
const MODES = ['accept', 'dial', 'require'];
const SHAPE = `{ ${FIELDS.join(', ')} }`;

/** @typedef {{ ca: string, cert: string, key: string, crl?: string, mode?: string }} Texts */
/** @typedef {{ tls?: unknown, id?: string | null, cluster?: string | null }} Options */

/** @type {WeakMap<object, Texts>} */
const hidden = new WeakMap();

/** Stands for PEM texts in `node.options`, so that the options can be logged and used again. */
class HiddenCredentials {
  /** @param {Texts} texts */
  constructor(texts) {
    hidden.set(this, texts);
  }
}

/** @param {string} message */
const invalid = (message) => Object.assign(new TypeError(message), { code: 'EOPTIONS' });

/**
 * @param {string} name
 * @param {unknown} value
 */
const toText = (name, value) => {
  if (typeof value === 'string') return value;
  if (isUint8Array(value)) return new TextDecoder().decode(value);
  throw invalid(`${name} must be a string or a Buffer`);
};

/**
 * @param {string} name
 * @param {unknown} value One PEM text, or an array of them.
 */
const toPem = (name, value) => {
  const texts = [value].flat().map((part) => toText(name, part).replace(/^\uFEFF/, ''));
  if (texts.length > 0 && texts.every((text) => text.includes('-----BEGIN '))) return texts.join('\n');
  throw invalid(`${name} is not in PEM format: pass the contents of the file, not its path`);
};

/**
 * @param {string} name
 * @param {any} given
 * @returns {Texts}
 */
const toTexts = (name, given) => {
  if (typeof given !== 'object' || given === null || Array.isArray(given) || isUint8Array(given)) {
    throw invalid(`${name} must be ${name === 'options.tls' ? 'a directory or ' : ''}an object with ${SHAPE}`);
  }
  const known = hidden.get(given);
  if (known) return known;
  const unknown = Object.keys(given).find((field) => !FIELDS.includes(field));
  if (unknown !== undefined) throw invalid(`${name}.${unknown.slice(0, 24)} is unknown: use ${SHAPE}`);
  const mode = toText(`${name}.mode`, given.mode ?? 'require').trim();
  if (!MODES.includes(mode)) throw invalid(`${name}.mode must be 'accept', 'dial' or 'require'`);
  const [ca, cert, key] = ['ca', 'cert', 'key'].map((field) => toPem(`${name}.${field}`, given[field]));
  const hasCrl = given.crl !== undefined && given.crl !== null;
  return { ca, cert, key, crl: hasCrl ? toPem(`${name}.crl`, given.crl) : undefined, mode };
};

/**
 * Returns an absolute path, so that reloads do not depend on the working directory.
 * @param {string | URL} given
 */
const toDirectory = (given) => {
  if (given instanceof URL) {
    if (given.protocol !== 'file:') throw invalid('options.tls must be a directory: use a path or a file: URL');
    return fileURLToPath(given);
  }
  if (given === '') throw invalid('options.tls is an empty string: give a directory, or omit the option');
  if (/-----BEGIN |\n./.test(given)) throw invalid(`options.tls must be a directory: pass PEM texts as ${SHAPE}`);
  return path.resolve(given);
};

/**
 * Gives the addon's errors the code `ETLS`.
 * @template T
 * @param {() => T} load
 */
const loading = (load) => {
  try {
    return load();
  } catch (error) {
    throw failure(/** @type {Error} */ (error).message, 'ETLS');
  }
};

/** @param {Options} options */
const hasTls = ({ tls }) => (tls ?? false) !== false;

/** The credentials of one node. */
class Tls {
  #options;
  #isDirectory;

  /**
   * Loads `options.tls`. In `options`, hides the key and sets the certificate's defaults.
   * @param {Options} options
   * @param {{ isClient?: boolean }} [use] A client may have a certificate with any role.
   */
  constructor(options, { isClient } = {}) {
    const { tls } = options;
    this.#options = options;
    const isDirectory = typeof tls === 'string' || tls instanceof URL;
    this.#isDirectory = isDirectory;
    if (isDirectory) {
      const directory = toDirectory(tls);
      this.credentials = loading(() => addon.Credentials.fromDir(directory));
    } else {
      const texts = toTexts('options.tls', tls);
      this.credentials = loading(() => addon.Credentials.fromPem(texts));
      options.tls = new HiddenCredentials(texts);
    }
    const { name, cluster, role } = this.credentials.holder();
    if (role !== 'peer' && !isClient) {
      throw failure(`the certificate of ${name} has the role ${role}: a node needs one with the role peer`, 'ETLS');
    }
    for (const [option, value] of /** @type {const} */ ([['id', name], ['cluster', cluster]])) {
      options[option] ??= value;
      if (options[option] !== value) {
        throw invalid(`options.${option} is '${options[option]}', but the certificate is for '${value}': omit the option`);
      }
    }
  }

  reload() {
    if (!this.#isDirectory) throw failure('options.tls is not a directory: use replaceTls', 'EUNSUPPORTED');
    loading(() => this.credentials.reload());
  }

  /** @param {unknown} given */
  replace(given) {
    if (this.#isDirectory) throw failure('options.tls is a directory: change its files and use reloadTls', 'EUNSUPPORTED');
    const texts = toTexts('credentials', given);
    loading(() => this.credentials.replace(texts));
    this.#options.tls = new HiddenCredentials(texts);
  }
}

/**
 * The credentials of a node that has them and has not stopped.
 * @param {{ halted?: boolean, engine: { tls?: Tls } }} node
 */
const tlsOf = ({ halted, engine }) => {
  if (!engine.tls) throw failure('the node does not use TLS: start it with the options tls and listen', 'EUNSUPPORTED');
  if (halted) throw failure('the node has stopped', 'ESTOPPED');
  return engine.tls;
};

module.exports = { Tls, hasTls, tlsOf };
