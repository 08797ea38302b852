// Three members and a gateway as real processes. The gateway's dashboard is operated by keyboard alone.

import assert from 'node:assert/strict';

import { HOSTILE, openTab, startNode, timed, until, visit } from './support.mjs';

/** On a loaded machine, other problems can push the expected one from the headline into the list below it. */
const HEALTH = '#headline, #problems';
const READY_BUTTON = '.command [aria-disabled=false]';

export async function testCluster(seed) {
  const starts = ['member', 'member', 'gateway'].map(role => startNode(role, seed.name));
  const [tab, second, third, gateway] = await Promise.all([openTab(), ...starts]);
  await visit(tab, gateway);
  await tab.showsInEachLayout('start', '#members', '3 up');

  await grainFails(tab, gateway);
  await memberIsDrainedAndResumed(tab, second);
  await memberIsKilled(tab, third);
  // This comes after the other member tests, because the member may be evicted before it resumes.
  await memberStalls(tab, second);
  await updatesStop(tab, gateway);
}

async function grainFails({ page, shows, showsInEachLayout, find, tabTo, closePane }, gateway) {
  const name = '__proto__/<b>?#%&=محمد';
  gateway.child.stdin.write(`${name} ${HOSTILE}${'x'.repeat(1000)}\n`);
  await timed('a grain fails', shows(HEALTH, 'account has recent errors', 'account fails'));
  await find(`account/${name}`);
  await showsInEachLayout('failed', '#pane', HOSTILE);
  await shows('#pane', 'The grain ran and failed.');
  await shows(READY_BUTTON, 'Deactivate');
  await tabTo('Deactivate');
  await page.keyboard.press('Enter');
  await shows('#result', `Requested deactivation of account/${name}.`);
  await closePane();
}

async function memberIsDrainedAndResumed({ page, shows, showsInEachLayout, focused, tabTo, closePane }, { name }) {
  await tabTo(name);
  await page.keyboard.press('Enter');
  await shows('#plan', `${name} will hand over`);
  await tabTo('Reason');
  await page.keyboard.insertText('new <kernel>');
  await tabTo('Drain');
  await shows(READY_BUTTON, 'Drain');
  await page.keyboard.press('Enter');
  await timed('a member is drained', shows('#headline', `${name} is being drained`, `${name} is drained`));
  await shows('#result', `${name} is drained.`);
  await shows('#pane .events', 'new <kernel>');
  await shows(READY_BUTTON, 'Resume hosting');
  await showsInEachLayout('drained', '#headline', `${name} is drained`);

  assert.equal(await focused(), 'Resume hosting');
  await shows(READY_BUTTON, 'Resume hosting');
  await page.keyboard.press('Enter');
  await timed('it resumes hosting', shows('#result', `${name} is hosting grains.`));
  await shows('#members', '3 up');
  await closePane();
}

async function memberIsKilled({ shows, showsInEachLayout }, { name, child }) {
  child.kill('SIGKILL');
  await timed('a member is killed', shows(HEALTH, `${name} is not responding`, `${name} is dead`));
  await showsInEachLayout('killed', HEALTH, `${name} is dead`);
}

async function memberStalls({ shows, showsInEachLayout, textOf }, { name, child }) {
  const texts = [`${name} is not responding`, `${name} is dead`];
  child.kill('SIGSTOP');
  await timed('a member stalls', shows(HEALTH, ...texts));
  await showsInEachLayout('stalled', HEALTH, ...texts);
  child.kill('SIGCONT');
  await until(async () => !(await textOf(HEALTH)).includes(texts[0]));
}

async function updatesStop({ shows, showsInEachLayout, textOf }, { child }) {
  child.kill('SIGSTOP');
  await timed('the node that serves the dashboard stalls', shows('#headline', 'No data since'), '5 s');
  await showsInEachLayout('stale', '#headline', 'No data since');
  child.kill('SIGCONT');
  await until(async () => !(await textOf('#headline')).includes('No data'));
}
