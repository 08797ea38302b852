// Durable calls that are refused, keep failing or pile up, and a method that is stuck.

import assert from 'node:assert/strict';

import { onCall, shop } from '../shop.mjs';
import { until } from '../support.mjs';

export async function refusedAndFailingCalls() {
  const cluster = shop('payments');
  const bad = await cluster.add('member', { VERSION: '1.1' });
  await bad.type('carrier down');
  const [shipped, paid] = [await bad.type('ship 2'), await bad.type('pay 140')];
  let tab = await onCall(bad);
  await tab.names('dead letters', paid, 'merchant has 140 dead letters', 'the currency EUR is not supported');
  await tab.finds('failing calls', shipped, 'carrier has 2 failing', 'book', 'responds with 503');
  await tab.names('failing jobs', shipped, 'account has 2 failing jobs', 'insure', 'responds with 503');
  await tab.page.close();

  // The rollback.
  const good = await cluster.add('member');
  bad.child.stdin.end();
  await bad.exited;
  tab = await onCall(good);
  await paymentsAreRetried(tab, good);
  await parcelsAreRetriedOrDiscarded(tab, good);
  assert.equal(await good.ask('revenue'), '140 payments, 175000 cents');
  await tab.page.close();
  cluster.stop();
}

async function paymentsAreRetried(tab, member) {
  const { page, shows, showsInEachLayout, click } = tab;
  await tab.follow(page.locator('.problem', { hasText: 'EUR' }).first());
  await showsInEachLayout('dead-letters-list', '#pane .call', /receive to merchant\/teashop\s+from account\/customer-/);
  await shows('#pane .call', /dead letter for[^]*EUR is not supported \(order 1\d+\)[^]*1250/);
  assert.doesNotMatch(await tab.textOf('#pane .calls'), /due/);
  await click('Show more');
  await shows('.toolbar', '100 listed');

  // A command heeds a filter that was typed but not searched for.
  await page.getByLabel('Error contains').fill('(order 1077)');
  await click('Discard all that match');
  await shows('#preview', /^1 dead letter/);
  await click('Cancel');

  // The filter is in the URL.
  await page.getByLabel('Error contains').press('Enter');
  await shows('.toolbar', /^1 listed/);
  await page.reload();
  await shows('#pane .calls', 'account/customer-37');
  await click('Retry now');
  await tab.confirm('Retry 1 call', 'one as a trial');
  await member.answers('revenue', '1 payments, 1250 cents');

  await page.goBack();
  await shows('.toolbar', '50 listed');
  await click('Retry all that match');
  await showsInEachLayout('dead-letters-preview', '#preview', '139');
  await tab.confirm('Retry 139 calls', 'version 1.1 is rolled back');
  await member.answers('revenue', '140 payments, 175000 cents');
  await tab.listEmpties();
  await tab.closePane();
  await tab.isAudited('version 1.1 is rolled back');
}

async function parcelsAreRetriedOrDiscarded(tab, member) {
  const { page, shows, showsInEachLayout, click } = tab;
  await page.getByRole('link', { name: /^Failing/ }).click();
  await showsInEachLayout('failing-list', '#pane .calls', /insure job to account\/customer-0[^]*failed attempt/);
  // A command skips a call that is being attempted at that moment.
  await until(async () => {
    await click('Discard', page.locator('.call', { hasText: /book to.*"order": 1001/ }));
    await tab.confirm('Discard 1 call', 'the order was cancelled');
    return (await tab.textOf('#outcome')).includes('Discarded 1');
  });
  await shows('.toolbar', /^[1-3] listed/);

  // The preview comes first, because the calls may also succeed by themselves once the carrier is up.
  await click('Retry all that match');
  await shows('#confirm-run', /Retry [1-3] call/);
  await member.type('carrier up');
  await tab.confirm(/^Retry \d/, 'the carrier is back');
  await tab.listEmpties();
  await member.answers('parcels', '1 booked');
  await tab.closePane();
  await tab.isAudited('the order was cancelled');
}

export async function backlogAndStuckMethod() {
  const cluster = shop('backlog');
  const member = await cluster.add('member');
  const [exported, printed] = [await member.type('export'), await member.type('print 5000')];
  const tab = await onCall(member);
  await backlogIsDiscarded(tab, printed);
  await stuckGrainIsDeactivated(tab, member, exported);
  await tab.page.close();
  cluster.stop();
}

async function backlogIsDiscarded(tab, start) {
  const { shows, showsInEachLayout, click } = tab;
  const problem = await tab.names('backlog', start, /printer\/warehouse has a backlog of [1-5],?\d{3}/, 'oldest');
  await shows('#backlogs', /printer\/warehouse shrinking by .*\s+\d+\s(s|min)\s+[1-4],\d{3}/);
  await tab.follow(problem);
  await shows('#pane .call', /print to printer\/warehouse\s+from report\/labels/);
  await click('Discard all that match');
  await showsInEachLayout('backlog-preview', '#confirm-run', /Discard [1-4],\d{3} calls/);
  await tab.confirm(/^Discard \d/, 'printed twice by mistake');
  await tab.listEmpties();
  await tab.closePane();
  await tab.isAudited('printed twice by mistake');
}

async function stuckGrainIsDeactivated(tab, member, start) {
  const { page, shows, showsInEachLayout } = tab;
  const problem = await tab.names('stuck method', start, 'report/daily has been running export');
  await shows('#running', new RegExp(`report/daily export\\s+${member.name}\\s+\\d+`));
  await tab.follow(problem);
  await showsInEachLayout('stuck-method-pane', '#pane', /running export for \d+/);
  await page.fill('#reason', 'it hangs');
  await tab.click('Deactivate');
  await shows('#pane', 'Not active.');
  await tab.closePane();
  await tab.isAudited('it hangs');
  await until(async () => !/report\/daily|printer\/warehouse/.test(await tab.textOf('#problems')));
}
