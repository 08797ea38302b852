// The dashboard test, started by `.ci/browser`. Times are printed and never asserted: they depend on the load.

import { testCluster } from './cluster.mjs';
import { testDocuments } from './documents.mjs';
import { browser, servedPage, startNode, stopNodes } from './support.mjs';

try {
  const seed = await startNode('member');
  await testDocuments(await servedPage(seed));
  await testCluster(seed);
  console.log(`ok: the dashboard test passed in ${process.uptime().toFixed(0)} s`);
} finally {
  stopNodes();
  await browser.close();
}
