// The recent events and the doctor's findings.

import { badge, byId, html, sentence, update } from './dom.js';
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
export function renderFindings({ findings, survey_error }) {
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
    update(list, ...findings.map(findingItem));
  }
}

/** @param {import('./report.js').Finding} finding */
function findingItem({ severity, problem, remedy, command }) {
  return html(
    'li',
    {},
    html('p', {}, badge(SEVERITY_TONES[severity], severity), problem),
    remedy && html('p', { class: 'remedy' }, remedy),
    command && html('pre', {}, command),
  );
}
