'use strict';

// Attaches a note to JSON text without changing its value.
//
// A snapshot is also read by earlier releases and by Rust members, which would take a wrapper or a
// further part for state. JSON has no comments, so the note is written as whitespace, which every
// parser skips: a marker, and then a space for each 0 bit and a tab for each 1 bit of its own JSON.
// It follows the opening bracket, because the addon drops the whitespace around a value.

const { wrapInV8 } = require('./encoding');

/** @param {string} text */
const toWhitespace = (text) => {
  const bits = Array.from(Buffer.from(text), (byte) => byte.toString(2).padStart(8, '0'));
  return bits.join('').replaceAll('0', ' ').replaceAll('1', '\t');
};

/** @param {string} whitespace */
const fromWhitespace = (whitespace) => {
  const bytes = whitespace.replaceAll(' ', '0').replaceAll('\t', '1').match(/.{8}/g) ?? [];
  return Buffer.from(bytes.map((bits) => parseInt(bits, 2))).toString();
};

/** Cannot occur in a JSON string, where tabs are escaped. A note of another format needs another marker. */
const MARKER = `\t${toWhitespace('skiff.note 1')}`;

/**
 * @param {string} text JSON text.
 * @param {unknown} note
 * @returns {string} Text that `decode` reads as the same value.
 */
const attachNote = (text, note) => {
  // A string or a number has no room for whitespace.
  const container = /^[[{]/.test(text) ? text : wrapInV8(JSON.parse(text));
  return `${container[0]}${MARKER}${toWhitespace(JSON.stringify(note))}${container.slice(1)}`;
};

/** @param {string} text Starts with the bits of a note. */
const readNote = (text) => {
  try {
    return JSON.parse(fromWhitespace(text.slice(0, text.search(/[^ \t]/))));
  } catch {
    // Whitespace of another origin.
    return undefined;
  }
};

/**
 * Finds the note at any depth of one element. The other elements may hold any text of a client.
 * @param {string} list The JSON text of an array.
 * @param {number} element The element's index.
 * @returns {unknown} `undefined` if there is none.
 */
const findNote = (list, element) => {
  if (!list.includes(MARKER)) return undefined;
  let current = 0;
  let depth = 0;
  let inString = false;
  for (let at = 0; at < list.length && current <= element; at++) {
    const char = list[at];
    if (char === '\\') at++;
    else if (char === '"') inString = !inString;
    else if (inString) continue;
    else if (char === '[' || char === '{') depth++;
    else if (char === ']' || char === '}') depth--;
    else if (char === ',' && depth === 1) current++;
    else if (current === element && list.startsWith(MARKER, at)) return readNote(list.slice(at + MARKER.length));
  }
  return undefined;
};

module.exports = { attachNote, findNote };
