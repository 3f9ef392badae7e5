// The recent events and the doctor's findings.

import { badge, byId, html, name, sentence, update } from './dom.js';
import { timeOfDay } from './format.js';

/** @typedef {import('./report.js').Report} Report */

const SEVERITY_TONES = { critical: 'bad', warning: 'warning' };

/** @param {Report} report */
export function renderEvents(report) {
  const items = [...report.events].reverse().map((event) =>
    html(
      'li',
      {},
      html('time', {}, timeOfDay(report, event.at_ms)),
      badge(event.tone, event.kind),
      html('span', {}, ...sentence(event), event.detail && html('bdi', {}, `: ${event.detail}`)),
    ),
  );
  update(byId('events'), ...items, items.length === 0 && html('li', { class: 'empty' }, 'None yet.'));
}

/** @param {Report} report */
export function renderFindings({ findings, members, survey_error }) {
  const list = byId('findings');
  if (survey_error !== null) {
    update(list, html('li', { class: 'empty' }, `The members cannot be checked: ${survey_error}`));
  } else if (!findings) {
    update(list, html('li', { class: 'empty' }, 'Checking the members…'));
  } else if (findings.length === 0) {
    const checks = 'The checks cover quorum, links, lag, disks, state machines, versions and certificates.';
    const verdict = html('p', {}, badge('good', 'ok'), 'No problems found.');
    update(list, html('li', {}, verdict, html('p', { class: 'remedy' }, checks)));
  } else {
    const names = members.map((member) => member.name);
    update(list, ...findings.map((finding) => findingItem(finding, names)));
  }
}

/**
 * @param {import('./report.js').Finding} finding
 * @param {string[]} names
 */
function findingItem({ severity, problem, remedy, command }, names) {
  return html(
    'li',
    {},
    html('p', {}, badge(SEVERITY_TONES[severity], severity), ...withNames(problem, names)),
    remedy && html('p', { class: 'remedy' }, 'Fix: ', ...withNames(remedy, names)),
    command && html('pre', {}, command),
  );
}

/**
 * Shows the members that the doctor quotes in backticks like names elsewhere on the page.
 * @param {string} text
 * @param {string[]} names
 */
function withNames(text, names) {
  return text.split(/(`[^`]*`)/).map((part, at) => {
    const quoted = part.slice(1, -1);
    return at % 2 === 1 && names.includes(quoted) ? name(quoted) : part;
  });
}
