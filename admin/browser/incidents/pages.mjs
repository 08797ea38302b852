// Every page of the dashboard, on a shop that has work of all sorts.

import { onCall, shop } from '../shop.mjs';

export async function everyPage() {
  const cluster = shop('pages', { VERSION: '1.1' });
  const member = await cluster.add('member');
  const [gateway] = await Promise.all([cluster.add('gateway'), cluster.add('member')]);
  const { page, shows, showsInEachLayout, click } = await onCall(gateway);
  await shows('#members', '2 up');
  for (const command of ['open alice', 'pay 20', 'carrier down', 'ship 2', 'return 3', 'export', 'print 5000']) {
    await gateway.type(command);
  }

  // The printer gets only durable calls.
  await shows('#kinds tbody tr', /^printer\s+1 grain on 2 hosts\s+[\d.]+\s+\d+\/s/m);
  // So does the merchant, whose calls have ended and remain only in its history.
  await shows('#kinds tbody tr', /^merchant\s+.* on 2 hosts\s+0\s+\d+\/s/m);
  await shows('#problems', 'dead letters');
  await showsInEachLayout('page-overview', '#backlogs', 'printer/warehouse');

  async function open(name, subject, expected) {
    await page.evaluate(hash => { location.hash = hash; }, String(new URLSearchParams(subject)));
    await showsInEachLayout(`page-${name}`, '#pane', expected);
  }
  await open('member', { member: member.name }, 'will hand over');
  await open('client', { member: await page.innerText('#clients tbody a') }, 'Calls made');
  await open('storage', { view: 'storage' }, 'Writes');
  await open('kind', { kind: 'printer' }, /Calls\/s\s+[1-9]/);
  await open('calls', { view: 'calls', status: 'failing' }, 'insure');
  await click('Discard all that match');
  await showsInEachLayout('page-discard', '#preview', 'cannot be undone');
  await open('grain', { kind: 'account', name: 'alice' }, 'charge_fee');
  await click('Show the data');
  await showsInEachLayout('page-data', '#data', 'welcome credit');
  await click('Erase…');
  await showsInEachLayout('page-erase', '#preview', 'cannot be undone');
  await page.close();
  cluster.stop();
}
