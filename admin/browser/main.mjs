// The dashboard test, started by `.ci/browser`. Times are printed and never asserted: they depend on the load.

import { testCluster } from './cluster.mjs';
import { testDocuments } from './documents.mjs';
import { browser, servedPage, startNode, stopNodes } from './support.mjs';

try {
  const seed = await startNode('member');
  const served = await servedPage(seed);
  await testDocuments(served);
  await testCluster(seed, served);
  console.log(`ok: the dashboard test passed in ${process.uptime().toFixed(0)} s`);
} finally {
  stopNodes();
  await browser.close();
}
