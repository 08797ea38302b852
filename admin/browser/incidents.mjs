// Causes each incident of the example `on_call`. The dashboard must name it, and resolve it if a command can. The
// incidents mostly wait, so they run at the same time, in separate clusters. Started by `.ci/browser`.

import assert from 'node:assert/strict';

import { backlogAndStuckMethod, refusedAndFailingCalls } from './incidents/calls.mjs';
import { customerData, hotGrainAndPanics } from './incidents/grains.mjs';
import { sleepingJob } from './incidents/jobs.mjs';
import { databaseOutage, lostReplica } from './incidents/outages.mjs';
import { everyPage } from './incidents/pages.mjs';
import { stuckSubscriber } from './incidents/topics.mjs';
import { run, startPostgres } from './processes.mjs';

const { ONLY = '', POSTGRES_PROGRAMS } = process.env;

await run('the test of the incidents', async () => {
  let postgres;
  const withPostgres = test => async () => POSTGRES_PROGRAMS && test(await (postgres ??= startPostgres()));
  const incidents = {
    backlogAndStuckMethod,
    refusedAndFailingCalls,
    stuckSubscriber,
    hotGrainAndPanics,
    customerData,
    sleepingJob,
    everyPage,
    databaseOutage: withPostgres(databaseOutage),
    lostReplicaWithWitness: withPostgres(lostReplica),
    lostReplicaWithoutWitness: () => lostReplica(null),
  };
  const selected = Object.entries(incidents).filter(([name]) => name.includes(ONLY));
  const failures = [];
  await Promise.all(selected.map(async ([name, test]) => {
    try {
      await test();
      console.log(`${name} has passed after ${process.uptime().toFixed(0)} s`);
    } catch (error) {
      console.log(`${name} has failed:`, error);
      failures.push(name);
    }
  }));
  assert.deepEqual(failures, []);
});
