// A hot grain, a version that panics, and a customer who asks for her data.

import assert from 'node:assert/strict';

import { HEALTHY, onCall, shop } from '../shop.mjs';
import { PASSWORD, until } from '../support.mjs';

export async function hotGrainAndPanics() {
  const cluster = shop('traffic');
  const good = await cluster.add('member');
  const gateway = await cluster.add('gateway');
  const tab = await onCall(gateway);
  await tab.showsInEachLayout('healthy', '#headline', HEALTHY);
  await hotGrainIsNamed(tab, gateway);
  await productsAreBrowsed(tab);
  await panicsAreAttributed(tab, good, await cluster.add('member', { VERSION: '1.2' }));
  await tab.page.close();
  cluster.stop();
}

async function hotGrainIsNamed(tab, gateway) {
  await tab.names('hot grain', await gateway.type('sale on'), /product\/teapot gets \d{3} calls per second/);
  await tab.shows('#hottest tbody tr:first-child', 'product/teapot');
  await tab.shows('#slowest', /(product|account)\/\S+ \w+\s+[\d.]+\s.?s/);
  await gateway.type('sale off');
  await tab.find('product');
  await tab.showsInEachLayout('methods', '#methods', /view\s+[\d.]+\s+0\s%\s+[\d.]+\s.?s\s+[\d.]+\s.?s/);
}

async function productsAreBrowsed({ page, shows, showsInEachLayout, click, closePane }) {
  await click('Browse the grains');
  await shows('#names', 'rooibos');
  await page.locator('#names').getByRole('link', { name: 'kettle' }).click();
  await click('Show the data');
  await showsInEachLayout('protobuf', '#data', /"1": "Our finest kettle",\s+"2": 25/);
  await closePane();
}

async function panicsAreAttributed(tab, good, bad) {
  const { page, shows, showsInEachLayout } = tab;
  const expected = [`${bad.name} fails`, 'with version 1.2', 'panicked'];
  const problem = await tab.names('a version panics', performance.now(), ...expected);
  const errorsOf = ({ name }) => page.locator('#members tr', { hasText: name }).locator('td').nth(6).innerText();
  await until(async () => parseFloat(await errorsOf(bad)) >= 1 && parseFloat(await errorsOf(good)) === 0);
  await shows('#versions', /1\.2\s+1\s+[\d.]+\s+[1-9][\d.]*\s%/);
  await shows('#versions', /1\.0\s+1\s+[\d.]+\s+0\s%/);

  await tab.follow(problem);
  await showsInEachLayout('a-version-panics-pane', '#failures', /no exchange rate for EUR[^]*version 1\.2/);
  await page.fill('#reason', 'it panics');
  await tab.click('Drain');
  await shows('#result', `${bad.name} is drained`);
  await tab.closePane();
  await tab.isAudited('it panics');
  await until(async () => await problem.count() === 0);
}

export async function customerData() {
  const cluster = shop('customers');
  const member = await cluster.add('member');
  await member.type('open alice');
  await member.type('open bob');
  const fragment = '#kind=account&name=alice';
  await dataIsHidden(await onCall(member, { login: `deployer:${PASSWORD}`, fragment }));

  const tab = await onCall(member, { fragment });
  await tab.click('Show the data');
  await tab.showsInEachLayout('data', '#data', /"email": "alice@example.com",\s+"cents": 2050/);
  await tab.shows('#data', /statement collection, 2 rows[^]*welcome credit[^]*order 17/);
  await tab.shows('#pane .calls', /charge_fee[^]*due in 30\sd[^]*199/);
  await aliceIsErased(tab);
  await oddNameCanBeReadAndTyped(tab, member);
  await tab.page.close();
  cluster.stop();
}

async function dataIsHidden({ page, shows, showsInEachLayout, textOf, click }) {
  await shows('#pane .calls', 'charge_fee');
  await showsInEachLayout('no-data-access', '#pane', '.data_access("deployer")');
  assert.doesNotMatch(await textOf('#pane'), /example\.com|Show the data/);
  assert.equal(await textOf('#pane .calls .code'), '');
  await click('Erase…');
  await shows('#confirm', 'You have no data access');
  assert.equal(await page.getAttribute('#confirm-run', 'aria-disabled'), 'true');
  await page.close();
}

async function oddNameCanBeReadAndTyped(tab, member) {
  const [name, shown] = ['a\tb\u202ec', 'a\\u0009b\\u202ec'];
  await member.type(`open ${name}`);
  await tab.page.evaluate(name => { location.hash = new URLSearchParams({ kind: 'account', name }); }, name);
  await tab.shows('#pane-title', `account/${shown}`);
  await tab.click('Erase…');
  await tab.page.fill('#confirm-name', shown);
  await tab.confirm('Erase permanently', 'a test account');
}

async function aliceIsErased(tab) {
  const { page, shows, showsInEachLayout, click } = tab;
  await click('Erase…');
  await showsInEachLayout('erase', '#confirm', /\d+ bytes\s+Collections\s+statement: 2 rows\s+Scheduled calls\s+1/);
  await page.fill('#confirm-name', 'bob');
  assert.equal(await page.getAttribute('#confirm-run', 'aria-disabled'), 'true');
  await page.fill('#confirm-name', 'alice');
  await tab.confirm('Erase permanently', 'she has asked for it');
  await showsInEachLayout('erased', '#data', 'No state is stored.');
  await shows('#pane', 'None.');
  assert.doesNotMatch(await tab.textOf('#pane'), /welcome credit|charge_fee/);
  await tab.closePane();
  await tab.isAudited('she has asked for it');
  await tab.find('account');
  await click('Browse the grains');
  await shows('#names', /^bob$/);
}
