// Three members and a gateway as real processes. The gateway's page is operated by keyboard alone.

import assert from 'node:assert/strict';

import { HOSTILE, LOGIN, openTab, startNode, until } from './support.mjs';

/** On a loaded machine, other problems can push the expected one from the headline into the list below it. */
const HEALTH = '#headline, #problems';
const READY_BUTTON = '.order [aria-disabled=false]';

export async function testCluster(seed, served) {
  const starts = ['member', 'member', 'gateway'].map(role => startNode(role, seed.name));
  const [tab, second, third, gateway] = await Promise.all([openTab(), ...starts]);
  const url = gateway.url.replace('//', `//${LOGIN}@`);
  if (process.env.PAGE_FROM_FILES) {
    // The browser learns the login only from a request that reaches the node.
    await tab.page.goto(url);
    await tab.page.route(({ pathname }) => pathname === '/', route => route.fulfill(served));
  }
  await tab.page.goto(url);
  await tab.saysInEachLook('start', '#members', '3 up');

  await grainFails(tab, gateway);
  await memberIsDrainedAndHostsAgain(tab, second);
  await memberIsKilled(tab, third);
  // Last, since the member may be evicted before it continues.
  await memberStalls(tab, second);
  await newsStop(tab, gateway);
}

async function timed(situation, said, goal = '3 s') {
  const start = performance.now();
  await said;
  console.log(`${situation}: said after ${((performance.now() - start) / 1000).toFixed(1)} s (goal: ${goal})`);
}

async function grainFails({ page, says, saysInEachLook, find, tabTo, closePane }, gateway) {
  const name = '__proto__/<b>?#%&=محمد';
  gateway.child.stdin.write(`${name} ${HOSTILE}${'x'.repeat(1000)}\n`);
  await timed('a grain fails', says(HEALTH, 'account has had errors', 'account fails'));
  await find(`account/${name}`);
  await saysInEachLook('failed', '#pane', HOSTILE);
  await says('#pane', 'The grain ran and failed.');
  await says(READY_BUTTON, 'End activation');
  await tabTo('End activation');
  await page.keyboard.press('Enter');
  await says('#result', `account/${name} was told to end.`);
  await closePane();
}

async function memberIsDrainedAndHostsAgain({ page, says, saysInEachLook, focused, tabTo, closePane }, { name }) {
  await tabTo(name);
  await page.keyboard.press('Enter');
  await says('#plan', `${name} hands over`);
  await tabTo('Reason');
  await page.keyboard.insertText('new <kernel>');
  await tabTo('Drain');
  await says(READY_BUTTON, 'Drain');
  await page.keyboard.press('Enter');
  await timed('a member is drained', says('#headline', `${name} is being drained`, `${name} is drained`));
  await says('#result', `${name} is drained.`);
  await says('#pane .events', 'new <kernel>');
  await says(READY_BUTTON, 'Host again');
  await saysInEachLook('drained', '#headline', `${name} is drained`);

  assert.equal(await focused(), 'Host again');
  await says(READY_BUTTON, 'Host again');
  await page.keyboard.press('Enter');
  await timed('it hosts again', says('#result', `${name} hosts grains.`));
  await says('#members', '3 up');
  await closePane();
}

async function memberIsKilled({ says, saysInEachLook }, { name, child }) {
  child.kill('SIGKILL');
  await timed('a member is killed', says(HEALTH, `${name} does not answer`, `${name} is dead`));
  await saysInEachLook('killed', HEALTH, `${name} is dead`);
}

async function memberStalls({ says, saysInEachLook, textOf }, { name, child }) {
  const words = [`${name} does not answer`, `${name} is dead`];
  child.kill('SIGSTOP');
  await timed('a member stalls', says(HEALTH, ...words));
  await saysInEachLook('stalled', HEALTH, ...words);
  child.kill('SIGCONT');
  await until(async () => !(await textOf(HEALTH)).includes(words[0]));
}

async function newsStop({ says, saysInEachLook, textOf }, { child }) {
  child.kill('SIGSTOP');
  await timed('the node of the page stalls', says('#headline', 'No news since'), '5 s');
  await saysInEachLook('stale', '#headline', 'No news since');
  child.kill('SIGCONT');
  await until(async () => !(await textOf('#headline')).includes('No news'));
}
