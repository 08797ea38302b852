// A subscriber that fails on one message, with 500 more behind it.

import assert from 'node:assert/strict';

import { onCall, shop } from '../shop.mjs';
import { PASSWORD, until } from '../support.mjs';

export async function stuckSubscriber() {
  const cluster = shop('returns');
  const member = await cluster.add('member');
  const returned = await member.type('return 501');
  const tab = await onCall(member);

  const expected = ['courier has 1 failing', 'pick_up', 'the address cannot be found'];
  await tab.finds('a subscriber fails', returned, ...expected);
  const backlog = 'courier/city is 501 messages behind the topic returns';
  const problem = await tab.names('stuck subscriber', returned, ...expected, backlog);
  assert.equal(await tab.page.locator('.problem', { hasText: /courier|topic/ }).count(), 1);
  await tab.shows('#topics', /returns to courier\/city[^]*501/);
  await gaugesShowIt(member);

  await tab.follow(problem);
  await tab.showsInEachLayout('stuck-subscriber-list', '#pane .call',
    /pick_up to courier\/city\s+from the topic returns[^]*500 messages behind it[^]*cannot be found[^]*"order": 1000/);
  await retryFailsAgain(tab);
  assert.equal(await member.ask('pickups'), '0 picked up');

  await command(tab, 'Discard', 'Discarded 1', 'the customer has moved');
  await member.answers('pickups', '500 picked up');
  await tab.listEmpties();
  await tab.closePane();
  await until(async () => !/failing|behind/.test(await tab.textOf('#problems')));
  await tab.page.close();
  cluster.stop();
}

async function gaugesShowIt({ url }) {
  const headers = { authorization: `Basic ${btoa(`oncall:${PASSWORD}`)}` };
  const metrics = await (await fetch(new URL('/metrics', url), { headers })).text();
  const gauge = name => Number(metrics.match(new RegExp(`^gristmill_${name} (.*)`, 'm'))[1]);
  assert.deepEqual([gauge('durable_calls_failing'), gauge('topic_largest_backlog')], [1, 501]);
  assert(gauge('topic_backlog_age_seconds') >= 30);
}

/** By now, three backoffs would take minutes. */
async function retryFailsAgain(tab) {
  async function attempts() {
    await tab.click('Refresh');
    await tab.shows('#pane .call', 'failed attempts');
    return Number((await tab.textOf('#pane .call')).match(/(\d+) failed attempts/)[1]);
  }
  for (let round = 0; round < 3; round++) {
    const before = await attempts();
    await command(tab, 'Retry', 'Retried 1', 'the map was updated');
    await until(async () => await attempts() > before);
  }
}

/** Repeats a command until it has this outcome, because it skips a call that is being attempted at that moment. */
const command = (tab, label, outcome, reason) => until(async () => {
  await tab.click(label, tab.page.locator('#pane .call'));
  await tab.confirm(`${label} 1 call`, reason);
  return (await tab.textOf('#outcome')).includes(outcome);
});
