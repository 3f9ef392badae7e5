'use strict';

// Finds the parts of a value that an encoding would not reproduce.

const { types } = require('node:util');

/** @typedef {'json' | 'v8'} Encoding */
/** @typedef {(string | number)[]} Path */

/**
 * Called for each part that would change. It may throw to end the search.
 * - `lost`: its content would be dropped or replaced.
 * - `untyped`: it is a typed array or a method, which only `restore` could rebuild.
 * - `converted`: its data would be kept as a plain value, without its type.
 * @typedef {(change: 'lost' | 'untyped' | 'converted', what: string, path: Path) => void} Report
 */

/**
 * Called for each part, after its content. `type` describes a part that is not plain data.
 * @typedef {(part: unknown, type: string | undefined, path: Path) => void} Visit
 */

/** Below the depths at which the platform's encoders overflow the default stack. */
const MAX_DEPTH = { json: 3000, v8: 1000 };

const OPAQUE = /^((Weak)?(Map|Set)|WeakRef|(Shared)?ArrayBuffer|DataView|RegExp|Error|Promise)$/;
const CLONEABLE = /^(Object|Array|Map|Set|Date|RegExp|ArrayBuffer|DataView|(Big)?(Ui|I)nt\d+(Clamped)?Array|Float(32|64)Array)$/;

/** @param {object} value */
const tagOf = (value) => Object.prototype.toString.call(value).slice(8, -1);

/**
 * Classes are compared by name, because each `vm` context has its own `Object` and `Array`.
 * @param {object} value
 * @returns {string}
 */
const classOf = (value) => {
  const prototype = Object.getPrototypeOf(value);
  if (prototype === null || prototype === Object.prototype) return 'Object';
  return (Object.hasOwn(prototype, 'constructor') && prototype.constructor?.name) || 'an unnamed class';
};

/** @param {object} value */
const describe = (value) => `an instance of ${classOf(value)}`;

/** @param {object} value */
const hasSymbolKey = (value) =>
  Object.getOwnPropertySymbols(value).some((key) => Object.prototype.propertyIsEnumerable.call(value, key));

/**
 * Whether an instance has content, all of it in internal slots, private fields or accessors.
 * @param {object} value
 */
const hidesContent = (value) => {
  if (Object.keys(value).length > 0) return false;
  if (tagOf(value) !== 'Object' || Symbol.iterator in value) return true;
  const inherited = Object.values(Object.getOwnPropertyDescriptors(Object.getPrototypeOf(value)));
  return inherited.some(({ get }) => get) || String(value.constructor).includes('this.#');
};

/**
 * @param {any} value
 * @param {Path} path
 * @param {Report} report
 * @returns {any} The object or array that JSON would write for `value`, if any.
 */
const checkJsonPart = (value, path, report) => {
  const key = path.at(-1);
  if (typeof value?.toJSON === 'function') {
    report('converted', classOf(value) === 'Object' ? 'an object with a toJSON method' : describe(value), path);
    if (types.isDate(value) || Buffer.isBuffer(value) || value instanceof URL) return;
    value = value.toJSON(String(key ?? ''));
  }
  if (typeof value === 'object' && value !== null) {
    const name = classOf(value);
    if (Array.isArray(value)) {
      if (Object.keys(value).length > value.length) report('lost', 'an array with named properties', path);
      if (name !== 'Array') report('converted', describe(value), path);
      return value;
    }
    if (name !== 'Object') {
      if (types.isTypedArray(value)) return report(value.every(Number.isFinite) ? 'untyped' : 'lost', describe(value), path);
      if (types.isBoxedPrimitive(value)) {
        report('converted', describe(value), path);
        return checkJsonPart(value.valueOf(), path, report);
      }
      if (OPAQUE.test(tagOf(value)) || hidesContent(value)) return report('lost', describe(value), path);
      report('converted', describe(value), path);
    }
    if (hasSymbolKey(value)) report('converted', 'an object with a symbol key', path);
    return value;
  }
  if (typeof value === 'function') report(typeof key === 'string' ? 'untyped' : 'lost', 'a function', path);
  else if (typeof value === 'symbol' || typeof value === 'bigint') report('lost', `a ${typeof value}`, path);
  else if (typeof value === 'number' && !Number.isFinite(value)) report('lost', String(value), path);
  // An omitted property still reads as undefined, but an array element becomes null.
  else if (value === undefined && typeof key !== 'string') report('lost', 'undefined', path);
};

/**
 * Reports what `JSON.stringify` would change.
 * @param {unknown} root
 * @param {Report} report
 * @param {Visit} [onVisit]
 */
const checkJson = (root, report, onVisit) => {
  /** @type {Path} */
  const path = [];
  const ancestors = new Set();
  /** @type {(string | undefined)[]} The types of the current part and its ancestors, by depth. */
  const typesByDepth = [];
  /** @type {Report} */
  const reportPart = (change, what) => {
    report(change, what, path);
    typesByDepth[path.length] ??= what;
  };
  /** @param {unknown} part */
  const visit = (part) => {
    typesByDepth[path.length] = undefined;
    const value = checkJsonPart(part, path, reportPart);
    if (value) {
      if (ancestors.has(value)) return report('lost', 'a circular reference', path);
      if (path.length >= MAX_DEPTH.json) return report('lost', `nested more than ${MAX_DEPTH.json} levels deep`, path);
      ancestors.add(value);
      for (const key of Array.isArray(value) ? value.keys() : Object.keys(value)) {
        path.push(key);
        visit(value[key]);
        path.pop();
      }
      ancestors.delete(value);
    }
    // JSON omits a method, so only its object can show whether it was rebuilt.
    if (typeof part === 'function' && path.length > 0) typesByDepth[path.length - 1] ??= 'an object with a method';
    else if (part !== undefined) onVisit?.(part, typesByDepth[path.length], path);
  };
  visit(root);
};

/**
 * Reports what `v8.serialize` would change or reject.
 * @param {unknown} root
 * @param {Report} report
 * @returns {boolean} Whether JSON reproduces the value just as exactly.
 */
const checkV8 = (root, report) => {
  /** @type {Path} */
  const path = [];
  const seen = new Set();
  let isJson = true;
  /** @param {any} value */
  const visit = (value) => {
    if (value === null || typeof value === 'string' || typeof value === 'boolean') return;
    if (typeof value === 'function' || typeof value === 'symbol') return report('lost', `a ${typeof value}`, path);
    if (typeof value !== 'object' || seen.has(value)) {
      isJson &&= Number.isFinite(value) && !Object.is(value, -0);
      return;
    }
    seen.add(value);
    if (path.length >= MAX_DEPTH.v8) return report('lost', `nested more than ${MAX_DEPTH.v8} levels deep`, path);
    const tag = tagOf(value);
    const isBuiltIn = CLONEABLE.test(tag) && (classOf(value) === tag || Buffer.isBuffer(value));
    if (!isBuiltIn) return report('lost', describe(value), path);
    if (hasSymbolKey(value)) return report('lost', 'an object with a symbol key', path);
    const keys = ArrayBuffer.isView(value) ? [] : Object.keys(value);
    if (tag === 'Array') {
      isJson &&= keys.length === value.length && keys.every((key, index) => key === String(index));
    } else if (tag !== 'Object') {
      isJson = false;
      if (keys.length > 0) return report('lost', `${describe(value)} with added properties`, path);
    }
    for (const key of keys) descend(key, value[key]);
    if (tag === 'Set') [...value].forEach((member, index) => descend(index, member));
    if (tag === 'Map') [...value].forEach((entry, index) => entry.forEach(descend.bind(null, index)));
  };
  /**
   * @param {string | number} key
   * @param {unknown} value
   */
  const descend = (key, value) => {
    path.push(key);
    visit(value);
    path.pop();
  };
  visit(root);
  return isJson;
};

module.exports = { checkJson, checkV8, tagOf };
