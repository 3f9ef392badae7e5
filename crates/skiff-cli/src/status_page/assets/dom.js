// Builds elements. Strings only ever become text nodes or attribute values, never markup.

/** @typedef {Node | string | null | false} Child */
/** @typedef {Record<string, string | number>} Attributes */

/** Control characters other than a line feed, and those that reorder the text around them. */
const INVISIBLE = /[^\P{Cc}\n]|[\u202a-\u202e\u2066-\u2069]/gu;

/** @type {WeakMap<Element, Element>} */
const rendered = new WeakMap();

/**
 * Replaces invisible characters with escapes.
 * @param {string} text
 */
export function visible(text) {
  return text.replace(INVISIBLE, (found) => `\\u{${found.charCodeAt(0).toString(16)}}`);
}

/**
 * @template {Element} E
 * @param {E} element
 * @param {Attributes} attributes
 * @param {Child[]} children
 */
function fill(element, attributes, children) {
  for (const [key, value] of Object.entries(attributes)) {
    element.setAttribute(key, visible(String(value)));
  }
  for (const child of children) {
    if (child) element.append(typeof child === 'string' ? visible(child) : child);
  }
  return element;
}

/**
 * @param {string} tag
 * @param {Attributes} attributes
 * @param {Child[]} children
 */
export function html(tag, attributes = {}, ...children) {
  return fill(document.createElement(tag), attributes, children);
}

/**
 * @param {string} tag
 * @param {Attributes} attributes
 * @param {Child[]} children
 */
export function svg(tag, attributes = {}, ...children) {
  return fill(document.createElementNS('http://www.w3.org/2000/svg', tag), attributes, children);
}

/** @param {string} id */
export function byId(id) {
  const element = document.getElementById(id);
  if (!element) throw new Error(`the page has no element #${id}`);
  return element;
}

/**
 * Replaces an element's children unless they are unchanged, which keeps the user's selection and
 * keeps screen readers from repeating themselves.
 * @param {Element} element
 * @param {Child[]} children
 */
export function update(element, ...children) {
  const next = html('div', {}, ...children);
  if (rendered.get(element)?.isEqualNode(next)) return;
  rendered.set(element, /** @type {Element} */ (next.cloneNode(true)));
  element.replaceChildren(...next.childNodes);
}

/**
 * The name of a node or cluster, shortened to fit and isolated from the text around it.
 * @param {string} text
 */
export function name(text) {
  return html('bdi', { class: 'name', title: text }, text.replaceAll('\n', '\\n'));
}

/**
 * Fills each `{}` of a template with a name.
 * @param {import('./report.js').Sentence} sentence
 * @returns {Child[]}
 */
export function sentence({ template, names }) {
  return template.split('{}').flatMap((text, at) => [text, at < names.length && name(names[at])]);
}

/**
 * @param {string} tone
 * @param {string} text
 */
export function badge(tone, text) {
  return html('span', { class: `badge ${tone}` }, text);
}
