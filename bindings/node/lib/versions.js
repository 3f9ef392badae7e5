'use strict';

// The options `version` and `requiredVersion`.
//
// The sender of a command asks `requiredVersion`, and puts the answer into a header before the
// command's JSON. A member asks its own function about the commands of clients too; see
// `native/screen.rs`. The addon enforces the header and removes it again; see `native/versions.rs`.

const { inspect } = require('node:util');

const { decode, encodeCommand, encodingOf } = require('./encoding');
const { failure } = require('./failure');

/** The membership stores 26 bits, one of which stands for the encoding. */
const MAX_VERSION = 2 ** 25 - 1;
const VERSION_RANGE = `a whole number from 0 to ${MAX_VERSION}`;

/**
 * @param {any} value
 * @returns {value is number}
 */
const isVersion = (value) => Number.isInteger(value) && value >= 0 && value <= MAX_VERSION;

/** @param {number} machineVersion The library's number for a program's version and encoding. */
const splitVersion = (machineVersion) => ({ version: Math.floor(machineVersion / 2), hasV8: machineVersion % 2 === 1 });

/** Encodes the commands of a node or a client, with the versions that they require. */
class CommandEncoder {
  #options;
  #version;
  #requiredVersion;
  #writesHeaders;

  /**
   * @param {{ encoding?: unknown }} options
   * @param {{ version?: number, requiredVersion?: (command: any) => unknown }} versions Validated options.
   * @param {boolean} writesHeaders Whether the commands go to the addon.
   */
  constructor(options, { version = MAX_VERSION, requiredVersion }, writesHeaders) {
    this.#options = options;
    this.#version = version;
    this.#requiredVersion = requiredVersion;
    this.#writesHeaders = writesHeaders;
  }

  /** @param {unknown} command */
  encode(command) {
    const text = encodeCommand(command, encodingOf(this.#options));
    if (!this.#requiredVersion) return text;
    // The function must see what `apply` will see, which `toJSON` may have changed.
    const required = this.versionOf(decode(JSON.parse(text)));
    return required > 0 && this.#writesHeaders ? `$skiff.version ${required}\n${text}` : text;
  }

  /**
   * The version that a command requires. Throws if this program cannot tell, or is older.
   * @param {unknown} command
   */
  versionOf(command) {
    const required = this.#required(command);
    if (required > this.#version) {
      const problem = `the command requires version ${required} of the program, but options.version is ${this.#version}`;
      throw failure(`${problem}: raise options.version, or correct options.requiredVersion`, 'EUPGRADE');
    }
    return required;
  }

  /**
   * Whether a command from the log is new in this version, although its sender did not declare that.
   * @param {unknown} command
   * @param {number} declared The version in its header.
   */
  isUndeclared(command, declared) {
    if (!this.#requiredVersion || declared >= this.#version) return false;
    try {
      return this.#required(command) >= this.#version;
    } catch {
      // The command is committed, so only `apply` may decide its result.
      return false;
    }
  }

  /** @param {unknown} command */
  #required(command) {
    let required;
    try {
      required = this.#requiredVersion?.call(this.#options, command);
    } catch (/** @type {any} */ cause) {
      throw badFunction(`threw (${cause?.message ?? 'see the cause'})`, { cause });
    }
    if (isVersion(required)) return required;
    // The rejection of an async function must not end the process.
    if (required instanceof Promise) required.catch(() => {});
    throw badFunction(`returned ${inspect(required, { depth: 0, maxStringLength: 80 })}`);
  }
}

/**
 * @param {string} problem
 * @param {ErrorOptions} [options]
 */
const badFunction = (problem, options) => {
  const remedy = `if the command is new, upgrade every member first; if this program applies it, return ${VERSION_RANGE}`;
  return Object.assign(new TypeError(`options.requiredVersion ${problem}: ${remedy}`, options), { code: 'EOPTIONS' });
};

module.exports = { CommandEncoder, VERSION_RANGE, isVersion, splitVersion };
