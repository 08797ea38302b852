// A customer waits for a refund, whose job sleeps.

import { onCall, shop } from '../shop.mjs';

export async function sleepingJob() {
  const cluster = shop('jobs');
  const member = await cluster.add('member');
  await member.type('refund bob');
  const { page, shows, showsInEachLayout, click, confirm, isAudited, listEmpties } = await onCall(member);
  const open = subject => page.evaluate(hash => { location.hash = hash; }, String(new URLSearchParams(subject)));

  await shows('#durable', '1 sleeping');
  await open({ view: 'calls', job: 'true' });
  await shows('#pane .calls', /sleeping[^]*Sleeps in holding period until \d{4}-/);
  await click('Steps');
  await showsInEachLayout('job-steps', '.journal', /announce\s+updated[^]*holding period\s+wait began, until/);

  await click('End the sleep');
  await showsInEachLayout('job-wake', '#preview', 'will end now');
  await confirm('End the sleep', 'the parcel is back');
  await listEmpties();

  await open({ kind: 'account', name: 'bob' });
  await click('Show the data');
  await shows('#data', 'refund paid');
  await page.keyboard.press('Escape');
  await isAudited('the parcel is back');
  await page.close();
  cluster.stop();
}
