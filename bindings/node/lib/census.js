'use strict';

// Finds the values that `restore` has not rebuilt.
//
// JSON keeps the data of a Date, a Buffer or a class instance, but not its type. So a snapshot records
// a *census* of its values, which is compared with a census of the state after `restore`.
//
// Paths cannot be compared, because `restore` may drop or reorder entries, and neither can class
// names, which a bundler changes. Values are counted by *slot* instead: the name of the nearest
// property, and the kind of JSON that is written. A slot has lost types if it has both fewer typed
// values and more plain ones than before. Dropping entries or adding fields causes only one of these.
//
// For example, `[{ expires: Date }, { expires: Date }]` has two typed values in the slot of dates
// named `expires`. One Date there is accepted after `restore`, but one Date and one string are not.
//
// Snapshots store the numbers of slots, so a value's slot must not change between releases.

const { types } = require('node:util');

const { placeOf } = require('./encoding');
const { checkJson } = require('./fidelity');

/** @import { Path, Visit } from './fidelity' */

/**
 * @typedef {object} Slot
 * @property {number} id
 * @property {number} typed The number of values that JSON converts.
 * @property {number} plain The number of other values.
 * @property {string[]} types Describes the typed values.
 * @property {string} [firstTyped] A path.
 * @property {string} [firstPlain] A path.
 */

/** Dates are a kind of their own, so that the keys in `[key, date]` entries do not share their slot. */
const KINDS = { object: 0, array: 1, string: 2, date: 3, other: 4 };
const KIND_COUNT = Object.keys(KINDS).length;
const ISO_DATE = /^\d{4}-\d\d-\d\dT[\d:.]{12}Z$/;
/** Names are hashed to so many groups, because a state may use any number of IDs as names. */
const NAME_GROUPS = 61;
const MAX_TYPES_SHOWN = 4;
const MAX_PLACE_LENGTH = 200;

/** @param {unknown} value */
const kindOfPlain = (value) => {
  if (typeof value === 'string') return ISO_DATE.test(value) ? KINDS.date : KINDS.string;
  if (typeof value !== 'object' || value === null) return KINDS.other;
  return Array.isArray(value) ? KINDS.array : KINDS.object;
};

/**
 * The kind of the JSON that is written for a typed value.
 * @param {any} value
 * @param {Path} path
 */
const kindOfTyped = (value, path) => {
  // Their `toJSON` is slow.
  if (Buffer.isBuffer(value)) return KINDS.object;
  if (types.isDate(value) && !Number.isNaN(value.getTime())) return KINDS.date;
  const written = typeof value.toJSON === 'function' ? value.toJSON(String(path.at(-1) ?? '')) : value;
  return kindOfPlain(types.isBoxedPrimitive(written) ? written.valueOf() : written);
};

/**
 * @param {Path} path
 * @returns {number} 0 if the value is in no property.
 */
const nameGroup = (path) => {
  let at = path.length - 1;
  while (typeof path[at] === 'number') at--;
  if (at < 0) return 0;
  const name = String(path[at]);
  let hash = 0;
  for (let index = 0; index < name.length; index++) hash = (Math.imul(hash, 31) + name.charCodeAt(index)) >>> 0;
  return 1 + (hash % NAME_GROUPS);
};

/**
 * Whether a slot holds the outermost objects and arrays, which differ between a whole snapshot and parts.
 * @param {Slot} slot
 */
const isOutermost = ({ id }) => id === KINDS.object || id === KINDS.array;

class Census {
  /** @type {(Slot | undefined)[]} By ID. */
  #slots = Array((1 + NAME_GROUPS) * KIND_COUNT).fill(undefined);
  #subject;

  /** @param {string} subject Starts each path. */
  constructor(subject) {
    this.#subject = subject;
  }

  /**
   * Counts one value, without its content.
   * @type {Visit}
   */
  count = (value, type, path) => {
    const id = nameGroup(path) * KIND_COUNT + (type ? kindOfTyped(value, path) : kindOfPlain(value));
    const slot = (this.#slots[id] ??= { id, typed: 0, plain: 0, types: [] });
    if (type) {
      slot.typed++;
      slot.firstTyped ??= this.#place(path);
      if (slot.types.length < MAX_TYPES_SHOWN && !slot.types.includes(type)) slot.types.push(type);
    } else {
      slot.plain++;
      slot.firstPlain ??= this.#place(path);
    }
  };

  /**
   * Counts a value and its content. The next snapshot reports any content that cannot be encoded.
   * @param {unknown} value
   */
  countAll(value) {
    checkJson(value, () => {}, this.count);
  }

  /** @returns {Slot[]} What a snapshot records: the slots that have typed values. */
  record() {
    return this.#slots.flatMap((slot) => (slot?.typed ? [{ ...slot, firstPlain: undefined }] : []));
  }

  /**
   * @param {Slot[]} record The census of the state that was saved.
   * @returns {{ place: string, type: string } | undefined} A value that has lost its type since.
   */
  findLoss(record) {
    for (const saved of record) {
      const slot = this.#slots[saved.id];
      if (!slot || slot.typed >= saved.typed || slot.plain <= saved.plain) continue;
      // If the slot always had plain values, its first one may be innocent.
      const place = saved.plain === 0 ? slot.firstPlain : saved.firstTyped;
      return { place: String(place), type: saved.types.join(' or ') };
    }
    return undefined;
  }

  /** @param {Path} path */
  #place(path) {
    return placeOf(this.#subject, path).slice(0, MAX_PLACE_LENGTH);
  }
}

module.exports = { Census, isOutermost };
