// Starts `skiff` processes and a headless Chromium for the tests of the status page.

import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { existsSync, mkdirSync, mkdtempSync, rmSync } from 'node:fs';
import { createServer } from 'node:net';
import path from 'node:path';
import { createInterface } from 'node:readline';
import { fileURLToPath } from 'node:url';

import { chromium } from 'playwright-core';

const target = fileURLToPath(new URL('../../../../target', import.meta.url));
export const SKIFF = process.env.SKIFF ?? path.join(target, 'debug/skiff');

export function launchBrowser() {
  const executablePath = (process.env.PATH ?? '')
    .split(path.delimiter)
    .flatMap((dir) => ['chromium', 'chromium-browser'].map((name) => path.join(dir, name)))
    .find(existsSync);
  assert.ok(executablePath, 'chromium is not on PATH');
  return chromium.launch({
    executablePath,
    // Chromium does not start as root with its sandbox.
    chromiumSandbox: process.getuid?.() !== 0,
    args: ['--disable-gpu', '--disable-quic', '--disable-background-networking'],
  });
}

/** The processes, files and tabs of one test. They are removed when it ends. */
export class Fixture {
  #children = [];
  #tabs = [];

  constructor(t, browser) {
    this.browser = browser;
    mkdirSync(path.join(target, 'tmp'), { recursive: true });
    this.dir = mkdtempSync(path.join(target, 'tmp/page-'));
    t.after(async () => {
      await Promise.all(this.#tabs.map((tab) => tab.close()));
      await Promise.all(this.#children.map((child) => stop(child, 'SIGKILL')));
      rmSync(this.dir, { recursive: true, force: true, maxRetries: 5 });
    });
  }

  /** Starts `skiff`, and returns the process and the URL that it prints. */
  async start(...args) {
    const child = spawn(SKIFF, args, { stdio: ['ignore', 'pipe', 'pipe'] });
    this.#children.push(child);
    let errors = '';
    child.stderr.on('data', (data) => (errors += data));
    const origin = await new Promise((resolve, reject) => {
      createInterface(child.stdout).on('line', (line) => {
        const found = line.match(/http:\/\/127\.0\.0\.1:\d+/);
        if (found) resolve(found[0]);
      });
      child.on('error', reject).on('close', () => reject(new Error(`skiff ended: ${errors}`)));
    });
    return { child, origin };
  }

  /** Opens the page. `problems` collects errors, dialogs and requests to other origins. */
  async open(origin, options = {}) {
    const page = await this.browser.newPage({ viewport: { width: 1280, height: 900 }, ...options });
    this.#tabs.push(page);
    page.setDefaultTimeout(40_000);
    const problems = [];
    await page.route(
      (url) => url.origin !== origin,
      (route) => {
        problems.push(`request to ${route.request().url()}`);
        return route.abort();
      },
    );
    page.on('console', (message) => {
      if (['error', 'warning'].includes(message.type())) problems.push(message.text());
    });
    page.on('pageerror', (error) => problems.push(String(error)));
    page.on('dialog', (dialog) => problems.push(`dialog: ${dialog.message()}`));
    await page.goto(origin);
    return { page, problems };
  }
}

/** Signals a process and returns its exit code. */
export async function stop(child, signal) {
  if (child.exitCode === null && child.signalCode === null) {
    child.kill(signal);
    await once(child, 'exit');
  }
  return child.exitCode;
}

/** Waits until an element with this text is visible. */
export function see(page, selector, hasText) {
  return page.locator(selector, { hasText }).first().waitFor();
}

/** Saves a screenshot if SKIFF_SCREENSHOTS names a directory. */
export async function screenshot(page, name) {
  const dir = process.env.SKIFF_SCREENSHOTS;
  if (dir) await page.screenshot({ path: path.join(dir, `${name}.png`), fullPage: true });
}

export async function freeAddresses(count) {
  const servers = Array.from({ length: count }, () => createServer().listen(0, '127.0.0.1'));
  await Promise.all(servers.map((server) => once(server, 'listening')));
  const addresses = servers.map((server) => `127.0.0.1:${server.address().port}`);
  await Promise.all(servers.map((server) => once(server.close(), 'close')));
  return addresses;
}
