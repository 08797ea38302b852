// Tests the map in Chromium, against real members on SQLite. Started by `.ci/browser`.

import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { createInterface } from 'node:readline';

import { HOSTILE, browser, openTab, until } from '../../admin/browser/support.mjs';

const folder = mkdtempSync(`${tmpdir()}/gristmill-fleet-`);
const gateway = spawn(process.env.FLEET, [`${folder}/fleet.sqlite`, '127.0.0.1:0']);
// The members share this pipe, so it closes when all of them have exited.
const exited = once(gateway.stderr, 'close');
gateway.stderr.pipe(process.stderr);
let origin;
createInterface(gateway.stdout).on('line', line => { origin ??= line.match(/http:\S+/)?.[0]; });

try {
  await until(() => origin || gateway.exitCode !== null);
  assert(origin, 'the example did not start');
  const alice = await visit('Alice');
  for (const test of [vehiclesMove, viewersComeAndGo, newMemberTakesOver, lastMemberStays, lostGatewayIsShown]) {
    await test(alice);
  }
} finally {
  gateway.kill();
  await Promise.all([browser.close(), exited]);
  rmSync(folder, { recursive: true });
}
console.log(`ok: the fleet test passed in ${process.uptime().toFixed(0)} s`);

async function vehiclesMove(alice) {
  await alice.shows('#rate', '400 vehicles');
  await showsColours(alice, [1, 2, 3]);
  const picture = () => alice.page.evaluate(() => document.querySelector('canvas').toDataURL());
  const before = await picture();
  await until(async () => await picture() !== before);
  await alice.shows('#crossings', /Vehicle \d+ left/);
}

async function viewersComeAndGo(alice) {
  const other = await visit(HOSTILE);
  await other.shows('#viewers', 'Alice');
  await alice.showsInEachLayout('fleet-viewers', '#viewers', HOSTILE);
  await other.page.close();
  await alice.shows('#viewers', /^Alice \(you\)$/);
}

/** Every grain and the topic move, and the page notices only the colours. */
async function newMemberTakesOver(alice) {
  await press(alice, 4, 'Start');
  await showsColours(alice, [1, 2, 3, 4]);
  await alice.showsInEachLayout('fleet-scaled', '#member-4', 'Restart');
  for (const number of [1, 2, 3]) await press(alice, number, 'Stop');
  await alice.shows('#member-4 output', '400');
  await showsColours(alice, [4]);

  const fences = await alice.textOf('#fences');
  await until(async () => await alice.textOf('#fences') !== fences);
  const bob = await fetch(`${origin}/events?viewer=Bob`);
  await alice.shows('#viewers', /^Alice \(you\)\s+Bob$/);
  await bob.body.cancel();
  assert.equal(alice.requests.filter(url => url.includes('/events')).length, 1, 'the page had to reconnect');
  assert.deepEqual(alice.requests.filter(url => !url.startsWith(origin)), []);
}

async function lastMemberStays(alice) {
  await press(alice, 4, 'Stop');
  await alice.shows('#error', 'the last member must keep running');
  assert.equal((await fetch(`${origin}/members/6`, { method: 'PUT' })).status, 404);
}

async function lostGatewayIsShown(alice) {
  await alice.shows('#status', 'Live');
  gateway.kill();
  await alice.shows('#status', 'Connecting');
}

async function visit(viewer) {
  const tab = await openTab(message => gateway.killed || message.location().url.endsWith('/members/4'));
  const requests = [];
  tab.page.on('request', request => requests.push(request.url()));
  // Without a GPU, the full frame rate would take the CPU from the members.
  await tab.page.emulateMedia({ reducedMotion: 'reduce' });
  await tab.page.goto(`${origin}/?${new URLSearchParams({ viewer })}`);
  return { ...tab, requests };
}

function press({ page }, member, name) {
  return page.locator(`#member-${member}`).getByRole('button', { name, exact: true }).click();
}

/** Waits until the canvas has pixels in the colours of exactly these members. */
function showsColours({ page }, members) {
  const drawn = () => page.evaluate(() => {
    const canvas = document.querySelector('canvas');
    const pixels = new Uint32Array(canvas.getContext('2d').getImageData(0, 0, canvas.width, canvas.height).data.buffer);
    return [1, 2, 3, 4, 5].filter(number => {
      const channels = getComputedStyle(canvas).getPropertyValue(`--member-${number}`).match(/\w\w/g);
      return pixels.includes(parseInt(`ff${channels.reverse().join('')}`, 16));
    });
  });
  return until(async () => `${await drawn()}` === `${members}`, () => `the map never showed only members ${members}`);
}
