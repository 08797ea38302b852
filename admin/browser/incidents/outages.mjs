// The database is slow or down while no grain is called. One of two replicas is lost.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { connect, createServer } from 'node:net';
import { setTimeout as sleep } from 'node:timers/promises';

import { databaseUrl } from '../processes.mjs';
import { HEALTHY, onCall, shop } from '../shop.mjs';
import { until } from '../support.mjs';

/** After this long without a request, a node discards the rates that it has computed. */
const UNWATCHED = 15_000;

export async function databaseOutage(port) {
  const proxy = await startProxy(port);
  const cluster = shop('database', { DATABASE_URL: databaseUrl(proxy.port) });
  const member = await cluster.add('member');
  const tab = await onCall(member);
  await tab.shows('#headline', HEALTHY);
  await tab.shows('#storage', /Connections in use: \d+ of \d+/);

  proxy.delay = 400;
  await tab.names('the database is slow', performance.now(), 'the storage backend is slow', 'Median latency');
  await tab.shows('#operations', /Reads\s+[\d.]+\s+0\s%\s+([3-9]\d\d\sms|[\d.]+\ss)/);

  proxy.cut();
  const problem = await tab.names('the database is down', performance.now(), 'the storage backend is down');
  await tab.follow(problem);
  await tab.showsInEachLayout('storage-pane', '#pane h3', new RegExp(`${member.name}\\s+down`));
  await tab.shows('#pane blockquote', /connect|closed|reset/);
  await tab.closePane();

  Object.assign(proxy, { delay: 0, isCut: false });
  await tab.shows('#storage .state', 'ok');
  await tab.page.close();
  cluster.stop();
}

/** A TCP proxy. It delays the responses by `delay` milliseconds, and closes all connections while it `isCut`. */
async function startProxy(port) {
  const sockets = new Set();
  const server = createServer({ noDelay: true }, client => {
    if (proxy.isCut) return client.destroy();
    const upstream = connect({ port, host: '127.0.0.1', noDelay: true });
    for (const [socket, other] of [[client, upstream], [upstream, client]]) {
      sockets.add(socket);
      socket.on('error', () => {}).on('close', () => sockets.delete(socket) && other.destroy());
    }
    client.pipe(upstream);
    let previous;
    upstream.on('data', bytes => {
      previous = Promise.all([previous, proxy.delay && sleep(proxy.delay)]).then(() => client.write(bytes));
    });
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  function cut() {
    proxy.isCut = true;
    sockets.forEach(socket => socket.destroy());
  }
  const proxy = { port: server.address().port, delay: 0, isCut: false, cut };
  return proxy;
}

/** With the port of PostgreSQL, the members use it as their witness. */
export async function lostReplica(port) {
  const title = port ? 'with a witness' : 'without a witness';
  const cluster = shop(title, port ? { DATABASE_URL: databaseUrl(port, 'template1'), WITNESS: 1 } : {});
  const [oldest, other] = [await cluster.add('member'), await cluster.add('member')];
  // Without a witness, the half with the oldest member is the majority. So the other one stops, with its dashboard.
  const watcher = port ? other : await cluster.add('gateway');
  let tab = await onCall(watcher);
  await tab.shows('#members', '2 up');
  // This is like a host that fails. After SIGKILL, the closed port would prove that the member is gone.
  oldest.child.kill('SIGSTOP');
  const start = performance.now();
  if (!port) {
    await until(() => other.child.exitCode !== null);
    await tab.shows('#problems', 'is isolated');
  }

  const expected = port ? [`${oldest.name} is dead`, `${other.name}, the only member left`]
    : [`${oldest.name} is not responding`, 'all its calls fail'];
  const problem = await tab.finds(`a replica is lost ${title}`, start, ...expected);
  if (!port) assert.doesNotMatch(await tab.textOf('#problems'), /grains activate on/);
  const sinceOf = it => it.locator('time').getAttribute('datetime');
  const since = await sinceOf(problem);

  await tab.page.close();
  await sleep(UNWATCHED + 1000);
  tab = await onCall(watcher);
  const again = await tab.names(`it is still lost ${title}`, performance.now(), ...expected);
  assert.equal(await sinceOf(again), since);
  await tab.page.close();
  cluster.stop();
}
