// Polls the server's report while the page is visible, and renders it.

import { renderCharts } from './charts.js';
import { renderDiagram } from './diagram.js';
import { byId } from './dom.js';
import { renderEvents, renderFindings } from './lists.js';
import { renderMembers } from './members.js';
import { renderOffline, renderSummary } from './summary.js';

const POLL_INTERVAL_MS = 1000;
/** The steps of the demo last a few seconds, so it is polled more often. */
const DEMO_POLL_INTERVAL_MS = 500;
const REQUEST_TIMEOUT_MS = 3000;

/** @type {{ report: import('./report.js').Report, received: number } | null} */
let last = null;

/** @returns {Promise<import('./report.js').Report | null>} `null` if the server does not answer. */
async function fetchReport() {
  try {
    const signal = AbortSignal.timeout(REQUEST_TIMEOUT_MS);
    const response = await fetch('page/report.json', { signal });
    return response.ok ? await response.json() : null;
  } catch {
    return null;
  }
}

async function refresh() {
  const report = await fetchReport();
  document.body.classList.toggle('stale', !report || report.state === 'unresponsive');
  if (!report) {
    renderOffline(last && { report: last.report, age: Date.now() - last.received });
    return;
  }
  last = { report, received: Date.now() };
  byId('content').hidden = report.state === 'starting';
  byId('cluster').hidden = byId('charts').hidden = report.members.length === 0;
  renderSummary(report);
  renderDiagram(report);
  renderMembers(report);
  renderCharts(report);
  renderEvents(report);
  renderFindings(report);
}

async function poll() {
  try {
    if (!document.hidden) await refresh();
  } finally {
    setTimeout(poll, last?.report.demo ? DEMO_POLL_INTERVAL_MS : POLL_INTERVAL_MS);
  }
}

poll();
