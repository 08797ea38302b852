// The dashboard under /admin on a mock server, whose documents the test controls.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { createServer } from 'node:http';

import { LARGE_NUMBER, generate } from './generated.mjs';
import { HOSTILE, openTab, until } from './support.mjs';

export async function testDocuments(served) {
  const [documents, requests] = [{}, []];
  const server = createServer(({ method, url }, response) => {
    requests.push(`${method} ${url}`);
    if (/^\/admin\/?$/.test(url)) return response.writeHead(200, served.headers).end(served.body);
    const found = documents[url.replace('/admin/api/', '')];
    response.writeHead(found ? 200 : url.endsWith('retired/r') ? 404 : 503)
      .end(JSON.stringify(found ?? { error: 'there is no such document' }));
  });
  await once(server.listen(0, '127.0.0.1').unref(), 'listening');
  const url = `http://127.0.0.1:${server.address().port}/admin`;
  const tab = await openTab();
  const { page, shows, showsInEachLayout, find, tabTo, closePane } = tab;
  await page.addInitScript(measureDraws);

  await page.goto(url);
  await shows('#headline', 'has not joined');
  Object.assign(documents, generate());
  await shows('#totals', '1,000,000');
  await printDraw(page, 'first draw');
  await showsInEachLayout('large', '#kinds', HOSTILE);
  assert(!requests.some(request => request.includes('/api/events')));
  await shows('#events', '12 times since');
  await chartsShowValues(tab);
  await axisLabelsNeverOverlap(tab);
  await shows('#kinds', /1,200 open streams\s+67\s% of ticks missed/);
  await page.click('#members .more');
  await page.click('#kinds .more');
  await shows('#members', 'shop-99:7711');
  await updatesPreserveUiState(tab, documents.cluster);

  await page.goto(`${url}/#member=shop-1:7711`);
  await shows('#plan', 'will hand over');
  await shows('#result', 'You have read-only access.');
  await page.press('.command button', 'Enter');
  await closePane();
  await find('a/b/c/d');
  await shows('#pane', 'settle every 60\xa0min, due in 10\xa0min');
  assert.equal(await page.getAttribute('.command .primary', 'aria-disabled'), 'true');
  await shows('#pane', 'expire to payment/eu, due in 60\xa0s');
  await shows('#pane .calls', 'dead letter for 21\xa0s');
  assert.doesNotMatch(await tab.textOf('#pane'), /overdue/);
  await closePane();
  await tabTo('payment');
  await page.keyboard.press('Enter');
  await shows('#pane', 'Call outcomes');
  await shows('#pane', /Open streams\s+1,200\s+Ticks\/s\s+400\s+Missed ticks\s+67\s%/);
  await closePane();
  assert.equal(await tab.focused(), 'payment');
  await searchContinues(tab, requests);
  await unhostedGrainHasData(tab, requests);
  await addressesStayReadable(tab, documents.cluster);
  await uncheckedIsNotGreen(tab, documents.cluster);
  assert(requests.every(request => request.startsWith('GET')), 'a viewer sent a command');
  await page.close();
  server.close();
}

async function chartsShowValues({ page, shows, textOf }) {
  const figure = '#kinds tbody tr:first-child td:nth-child(2)';
  await shows(figure, /5,000\/s\s+0\s+13:01\s+13:31\s+now/);
  await page.hover(`${figure} .chart`, { position: { x: 0.5, y: 10 } });
  await shows(figure, '13:01: 2,100/s');
  await page.mouse.move(0, 0);
  await shows(figure, 'now');

  await page.focus('#kinds .minute');
  await page.keyboard.press('Home');
  await page.keyboard.press('ArrowRight');
  await shows(figure, '13:02: 2,175/s');
  await page.keyboard.press('Tab');
  await shows(figure, 'now');

  const touch = await page.context().newCDPSession(page);
  async function tap({ x, y }) {
    await touch.send('Input.dispatchTouchEvent', { type: 'touchStart', touchPoints: [{ x: x + 1, y: y + 10 }] });
    await touch.send('Input.dispatchTouchEvent', { type: 'touchEnd', touchPoints: [] });
  }
  await tap(await page.locator(`${figure} .chart`).boundingBox());
  assert.match(await textOf(figure), /13:01: 2,100\/s/);
  await tap({ x: 5, y: 300 });
  await shows(figure, 'now');
  await page.evaluate(() => scrollTo(0, 0));
}

/** Each breakpoint of the layout is a multiple of 32 pixels, and the charts are narrowest there. */
async function axisLabelsNeverOverlap({ page }) {
  const original = page.viewportSize();
  const faults = [];
  for (const width of [1300, ...Array.from({ length: 46 }, (_, step) => 320 + 32 * step)]) {
    await page.setViewportSize({ ...original, width });
    const [fault] = await page.evaluate(crowdedLabels);
    if (fault) faults.push(`${width} pixels: ${fault}`);
  }
  assert.deepEqual(faults, []);
  await page.setViewportSize(original);
}

/** Runs in the page. Lists the labels that touch each other, and the charts with too little room for a time axis. */
function crowdedLabels() {
  const touches = (one, other) =>
    one.left < other.right + 3 && other.left < one.right + 3 && one.top < other.bottom && other.top < one.bottom;
  return [...document.querySelectorAll('.figure')].flatMap(figure => {
    const labels = [...figure.querySelectorAll('span')].filter(label => label.checkVisibility());
    if (labels.filter(label => label.closest('.times')).length < 2) return 'a time axis lacks its labels';
    return labels.flatMap((one, index) => labels.slice(index + 1)
      .filter(other => touches(one.getBoundingClientRect(), other.getBoundingClientRect()))
      .map(other => `${one.textContent} touches ${other.textContent}`));
  });
}

async function searchContinues({ page, shows, showsInEachLayout, focused, tabTo, closePane }, requests) {
  await page.click('#groups td:last-child a');
  await shows('#pane .calls', 'capture-0');
  await tabTo('Show more');
  await page.keyboard.press('Enter');
  await showsInEachLayout('calls', '#pane .calls', 'capture-1');
  await shows('#pane .calls', LARGE_NUMBER);
  await page.focus('.toolbar .action');
  await page.keyboard.press('Enter');
  await shows('#preview', '2 calls will be sent again.');
  await shows('#confirm', 'You have read-only access.');
  await page.press('#confirm-run', 'Enter');
  await page.keyboard.press('Escape');
  assert.equal(await focused(), 'Retry all that match…');
  assert.equal(requests.filter(request => request.includes('/calls?status')).length, 4, 'the search was repeated');
  await closePane();
}

async function unhostedGrainHasData({ page, shows, showsInEachLayout, find, closePane }, requests) {
  await find('retired/r');
  await shows('#pane', 'There is no such document.');
  await shows('#pane .calls', 'capture-2');
  await shows('#pane', 'Erase…');
  assert(!requests.some(request => request.includes('/data')), 'the data was loaded without a click');
  await page.getByRole('button', { name: 'Show the data' }).click();
  await shows('#data', `"id": ${LARGE_NUMBER},`);
  await page.getByRole('button', { name: 'Show more rows' }).click();
  await showsInEachLayout('unhosted', '#data', /first[^]*second/);
  await closePane();
}

async function addressesStayReadable({ showsInEachLayout, find, closePane }, { members, running, kinds }) {
  const names = [
    '192.168.100.200:47711', 'shop-2.shop.production.svc.cluster.local:7711', '[fd00:10:244:1::a5f3]:47711',
  ];
  names.forEach((name, index) => { members[index].name = name; });
  running[0].member = names[0];
  kinds[0].methods[0].name = 'reconcile_open_invoices';
  await showsInEachLayout('addresses', '#members', names[0]);
  for (const [situation, subject] of [['host-name', names[1]], ['method-name', kinds[0].name]]) {
    await find(subject);
    await showsInEachLayout(situation, '#pane', subject);
    await closePane();
  }
}

async function uncheckedIsNotGreen({ page, showsInEachLayout }, cluster) {
  Object.assign(cluster, {
    level: 'well', headline: 'No problem was found.', problems: [], unchecked: ['Durable calls are not counted yet.'],
    storage: null, durable_calls: null, versions: null, hottest: null, slowest: null, running: null,
  });
  await showsInEachLayout('unchecked', '#unchecked', 'Durable calls are not counted yet.');
  assert.equal(await page.locator('#health .mark.well').count(), 0);
}

async function updatesPreserveUiState({ page, shows, textOf, focused }, cluster) {
  const firstRow = '#members tbody tr:first-child a';
  async function update() {
    [...cluster.members, ...cluster.kinds].forEach(row => { row.calls += 1; });
    cluster.seen_by += '1';
    cluster.headline = cluster.headline.replace(/\d+(?= %)/, share => Number(share) + 1);
    await shows('#source', cluster.seen_by);
  }
  await page.evaluate(() => {
    const headline = document.getElementById('announcement');
    window.announced = [headline.textContent];
    new MutationObserver(() => announced.push(headline.textContent))
      .observe(headline, { subtree: true, childList: true, characterData: true });
  });

  await page.fill('#events input', 'reason 999');
  await shows('#events ul', 'reason 999');
  await page.hover(firstRow);
  cluster.members[0].state = 'up';
  cluster.problems.shift();
  cluster.members[50].state = 'silent';
  await update();
  assert.equal(await textOf(firstRow), 'shop-0:7711');
  assert.equal(await focused(), 'Filter the events');
  assert.equal(await page.inputValue('#events input'), 'reason 999');

  await page.mouse.move(0, 0);
  await page.locator('#kinds .trend div').first().selectText();
  const selection = () => page.evaluate(() => getSelection().toString());
  const selected = await selection();
  await page.evaluate(() => { window.draws = []; });
  await update();
  await printDraw(page, 'update with all rows unfolded');
  await shows(firstRow, 'shop-50:7711');
  assert.equal(await selection(), selected);
  assert.equal(await page.evaluate(() => announced.length), 1, 'a new percentage was announced');
}

/** Runs in the page. Measures the time from parsing the cluster document to the end of layout. */
function measureDraws() {
  window.draws = [];
  const { json } = Response.prototype;
  Response.prototype.json = async function () {
    const body = await json.call(this);
    const start = performance.now();
    const finish = () => {
      document.body.getBoundingClientRect();
      draws.push(performance.now() - start);
    };
    if (body.members) scheduler.postTask(finish, { priority: 'user-blocking' });
    return body;
  };
}

async function printDraw(page, what) {
  const time = await until(() => page.evaluate(() => Math.max(0, ...draws)));
  console.log(`100 members, 40 kinds, a million grains, ${what}: ${time.toFixed(0)} ms (goal: 100 ms)`);
}
