// The dashboard under /admin on a mock server, whose documents the test controls.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { createServer } from 'node:http';

import { generate } from './generated.mjs';
import { HOSTILE, openTab, until } from './support.mjs';

export async function testDocuments(served) {
  const [documents, requests] = [{}, []];
  const server = createServer(({ method, url }, response) => {
    requests.push(`${method} ${url}`);
    if (/^\/admin\/?$/.test(url)) return response.writeHead(200, served.headers).end(served.body);
    const found = documents[url.replace('/admin/api/', '')];
    response.writeHead(found ? 200 : 503).end(JSON.stringify(found ?? { error: 'it is starting' }));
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
  assert(!requests.includes('GET /admin/api/events'));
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
  await closePane();
  await tabTo('payment');
  await page.keyboard.press('Enter');
  await shows('#pane', 'Call outcomes');
  await closePane();
  assert.equal(await tab.focused(), 'payment');
  assert(requests.every(request => request.startsWith('GET')), 'a viewer sent a command');
  await page.close();
  server.close();
}

async function updatesPreserveUiState({ page, shows, textOf, focused }, cluster) {
  const firstRow = '#members tbody tr:first-child a';
  async function update() {
    [...cluster.members, ...cluster.kinds].forEach(row => { row.calls += 1; });
    cluster.seen_by += '1';
    await shows('#source', cluster.seen_by);
  }
  await page.evaluate(() => {
    const headline = document.getElementById('headline');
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
  assert(await page.evaluate(() => announced.every((text, index) => text !== announced[index - 1])));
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
