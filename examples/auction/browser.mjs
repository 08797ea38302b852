// Tests the auction's page in Chromium, against one real member. Started by `.ci/browser`.

import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, rmSync } from 'node:fs';
import { createServer } from 'node:net';
import { tmpdir } from 'node:os';

import { HOSTILE, browser, openTab, until } from '../../admin/browser/support.mjs';

const LOT = '#lot', OPEN = '#phase[data-phase=Open]', NEW = 'Not opened yet';

const [http, listen] = await freeAddresses(2);
const origin = `http://${http}`;
const folder = mkdtempSync(`${tmpdir()}/gristmill-auction-`);
const member = spawn(process.env.AUCTION, [`${folder}/auction.sqlite`, http, listen, listen], { stdio: 'inherit' });
process.on('exit', () => {
  member.kill('SIGKILL');
  rmSync(folder, { recursive: true, maxRetries: 5 });
});

try {
  await until(() => {
    assert.equal(member.exitCode, null, 'the member did not start');
    return fetch(origin).catch(() => false);
  });
  const [alice, bob] = await Promise.all([visit(), visit()]);
  for (const test of [
    watcherSeesTheOpening, watcherSeesABid, lowBidIsRefused, bidGoesToTheLotInTheInput, lostAnswerIsRepeated,
    lateResponseIsIgnored, userTextStaysText, watcherSeesTheSettlement, allRunningAreListed, outageIsShown,
  ]) {
    await test(alice, bob);
  }
  console.log(`ok: the auction test passed in ${process.uptime().toFixed(0)} s`);
} finally {
  member.kill('SIGKILL');
  await browser.close();
}

/** Alice uses only the keyboard, here and in the next two tests. */
async function watcherSeesTheOpening(alice, bob) {
  await alice.showsInEachLayout('auction-new', '#phase', NEW);
  await bob.shows('#phase', NEW);
  assert.equal(await alice.textOf('#bidding'), '');
  await alice.page.keyboard.press('Tab');
  await alice.page.keyboard.press('Tab');
  await alice.page.keyboard.type('3600\n');
  await bob.shows(OPEN, 'Open');
  await bob.shows('#clock', 'Ends in');
  await bob.shows('#running', 'vase');
}

async function watcherSeesABid(alice, bob) {
  // The focus has moved from the form that disappeared to the one that replaced it.
  await alice.shows(OPEN, 'Open');
  await alice.page.keyboard.type('Alice');
  await alice.page.keyboard.press('Tab');
  await alice.page.keyboard.type('1200\n');
  await alice.shows('#answer', 'was accepted');
  await bob.shows('#price', '1,200 cents');
  await bob.shows('#rows', 'Alice');
}

async function lowBidIsRefused(alice, bob) {
  await bob.bid('Bob', 1500);
  await alice.shows('#price', '1,500 cents');
  await alice.page.keyboard.press('Enter');
  await alice.showsInEachLayout('auction-refused', '#answer', 'was refused: the bid must be more than 1500 cents');
}

async function bidGoesToTheLotInTheInput(alice) {
  await put('lamp', 3600);
  await alice.page.getByLabel('Your bid in cents').fill('2000');
  // In a single task, so that the page has no time to load the new lot.
  const shown = await alice.page.evaluate(selector => {
    Object.assign(document.querySelector(selector), { value: 'lamp' }).dispatchEvent(new Event('input'));
    document.querySelector('#bidding').requestSubmit();
    return document.querySelector('#auction').innerText;
  }, LOT);
  assert.doesNotMatch(shown, /vase|1,500/);
  await alice.shows('#answer', 'was accepted');
  assert.deepEqual(await bids('lamp'), [[2000, 'Alice']]);
  assert.deepEqual(await bids('vase'), [[1500, 'Bob'], [1200, 'Alice']]);
  await alice.page.waitForURL('**/?lot=lamp');
}

async function lostAnswerIsRepeated(alice) {
  await alice.page.route('**/bids/*', route => route.fetch().then(() => route.abort()), { times: 1 });
  await alice.bid('Alice', 2100);
  await alice.shows('#answer', 'is not confirmed');
  await alice.bid('Alice', 2100);
  await alice.shows('#answer', 'was accepted');
}

async function lateResponseIsIgnored(alice) {
  const held = {};
  await alice.page.route(/auctions\/(vase|rug)$/, route => { held[route.request().url().split('/').pop()] ??= route; });
  await alice.choose('vase');
  await until(() => held.vase);
  await alice.choose('rug');
  await held.vase.continue();
  await until(() => held.rug);
  assert.equal(await alice.textOf('#phase'), 'Loading');
  await held.rug.continue();
  await alice.page.unrouteAll();
  await alice.shows('#phase', NEW);
}

async function userTextStaysText(alice) {
  const lot = `${HOSTILE}?#%/${'w'.repeat(80)} `;
  await put(encodeURIComponent(lot), 3600);
  await alice.choose('..');
  await alice.shows('#summary', 'Enter a name');
  await alice.page.getByRole('link', { name: lot }).click();
  await alice.shows('#heading', lot.trim());
  await alice.shows(OPEN, 'Open');
  assert.equal(await alice.page.getByLabel('Your name').inputValue(), 'Alice');
  await alice.bid(HOSTILE, 1e12);
  await alice.shows('#answer', lot.trim());
  await alice.showsInEachLayout('auction-text', '#rows', HOSTILE);
}

async function watcherSeesTheSettlement(alice, bob) {
  await alice.watch('chair');
  await put('chair', 1);
  // On a loaded machine the bid can be too late.
  for (let seconds = 1; ; seconds *= 2) {
    const lot = `clock-${seconds}`;
    await bob.watch(lot);
    await put(lot, seconds);
    if ((await put(`${lot}/bids/1`, { bidder: 'Carol', cents: 70 })).ok) break;
  }
  await bob.showsInEachLayout('auction-sold', '#phase', 'Sold');
  assert.match(await bob.textOf('#auction'), /70 cents\s+Sold to .Carol/);
  await alice.shows('#phase', 'Unsold');
  for (const tab of [alice, bob]) assert.equal(await tab.textOf('#opening, #bidding, #clock'), '');
  await until(async () => !(await bob.textOf('#running')).includes('clock'));
}

async function allRunningAreListed(alice) {
  await Promise.all(Array.from({ length: 20 }, (_, number) => put(`print-${number}`, 7200)));
  await alice.choose('vase');
  await alice.page.getByRole('button', { name: 'Show more' }).press('Enter');
  await until(async () => await alice.page.getByRole('link').count() === 23);
  assert.match(await alice.focused(), /^print-/);
}

async function outageIsShown(alice, bob) {
  await bob.page.route('**/live', route => route.fulfill({ status: 503 }), { times: 1 });
  await bob.watch('lamp');
  await put('lamp/bids/after', { bidder: 'Carol', cents: 3000 });
  await bob.shows('#price', '3,000 cents');
  member.kill('SIGKILL');
  for (const part of ['#problem', '#note']) await alice.shows(part, 'the server does not answer');
}

/** Opens the page in a browser context of its own. */
async function visit() {
  // Chromium logs every request that fails. The tests check what the page makes of those.
  const tab = await openTab(message => message.location().url.startsWith(`${origin}/auctions`));
  const { page } = tab;
  page.on('request', request => assert(request.url().startsWith(origin), `external resource: ${request.url()}`));
  // Without the periodic refresh, only the event stream can tell the page of a change.
  await page.addInitScript(() => { window.setInterval = () => {}; });

  /** Waits until the page has subscribed and read the lot once more, so that a later change needs an event. */
  async function subscribes(lot, action) {
    const url = `${origin}/auctions/${lot}`;
    let isLive, read;
    const onResponse = response => { isLive ||= response.url() === `${url}/live` && response.ok(); };
    const onRequest = request => { if (isLive && request.url() === url) read = request; };
    page.on('response', onResponse).on('request', onRequest);
    await action();
    await (await until(() => read)).response();
    page.off('response', onResponse).off('request', onRequest);
  }

  const choose = lot => page.getByLabel('Lot to watch or to sell').fill(lot).then(() => page.press(LOT, 'Enter'));

  async function bid(bidder, cents) {
    await page.getByLabel('Your name').fill(bidder);
    await page.getByLabel('Your bid in cents').fill(String(cents));
    await page.getByRole('button', { name: 'Bid' }).click();
  }

  await subscribes('vase', () => page.goto(origin));
  return { ...tab, choose, bid, watch: lot => subscribes(lot, () => choose(lot)) };
}

function put(path, body) {
  const headers = { 'content-type': 'application/json' };
  return fetch(`${origin}/auctions/${path}`, { method: 'PUT', headers, body: JSON.stringify(body) });
}

async function bids(lot) {
  return (await (await fetch(`${origin}/auctions/${lot}`)).json()).bids;
}

async function freeAddresses(count) {
  const servers = Array.from({ length: count }, () => createServer().listen(0, '127.0.0.1'));
  await Promise.all(servers.map(server => once(server, 'listening')));
  const addresses = servers.map(server => `127.0.0.1:${server.address().port}`);
  await Promise.all(servers.map(server => once(server.close(), 'close')));
  return addresses;
}
