// Writes the screenshot of the README. Started by `.ci/browser screenshot`.

import { fileURLToPath } from 'node:url';

import { run } from './processes.mjs';
import { onCall, shop } from './shop.mjs';

await run('the screenshot', async () => {
  const cluster = shop('shop', { VERSION: '1.1' });
  await cluster.add('member');
  const [gateway] = await Promise.all(['gateway', 'member', 'member'].map(role => cluster.add(role)));
  const { page, shows } = await onCall(gateway);
  await shows('#members', '3 up');
  await gateway.type('pay 140');
  await gateway.type('print 5000');
  await shows('#problems', '140');
  await shows('#backlogs', 'shrinking');
  await page.screenshot({ path: fileURLToPath(new URL('../../docs/dashboard.png', import.meta.url)) });
});
