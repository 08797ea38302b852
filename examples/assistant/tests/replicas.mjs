// Tests two replicas on PostgreSQL behind a load balancer: a rolling restart, and a crash. Started by `.ci/browser`.

import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { once } from 'node:events';
import { chownSync } from 'node:fs';
import { createServer, request as forward } from 'node:http';
import { pipeline } from 'node:stream';

import { until } from '../../../admin/browser/support.mjs';
import { conversation, folder, listen, run, start, startMocks, startReplica, visit } from './support.mjs';

const mocks = await startMocks();
const replicas = {}; // those that get traffic, by name
const origin = await listen(createServer(balance));
let database, questions = 0;

await run('the test of two replicas of the assistant', async () => {
  database = await startPostgres();
  await Promise.all([join('a'), join('b')]);
  await rollingRestartRepeatsNoRequest();
  await crashPaysOnceAndResumesStreams();
});

async function rollingRestartRepeatsNoRequest() {
  const all = [];
  for (const name of ['a', 'b']) {
    const other = name === 'a' ? 'b' : 'a';
    const [watched, stopped, paying] = await answersOn(name, 3, all);
    const payment = await approve(paying, 100 + all.length);
    const tab = await show(watched, name);
    await tab.showsExactly('#partial', 'Before');
    const moves = await Promise.all([watched, stopped, paying].map(chat => interruption(other, chat)));

    const replica = replicas[name];
    delete replicas[name];
    replica.child.kill('SIGTERM');
    await until(() => moves.every(move => move.hasHappened), () => `the grains of ${name} wait for their jobs`);

    // The grains are on the other replica now, while their steps still run on this one.
    watched.model.say(', during');
    await tab.showsExactly('#partial', 'Before, during');
    await stopped.call('stop', { question: 0 });
    await until(() => stopped.model.isClosed);
    assert.equal((await stopped.messages(2))[1].end, 'Stopped');
    stopped.isDone = true;
    payment.respond(200);
    assert.equal((await paying.messages(3))[2].payment, 'Paid');
    await Promise.all(all.filter(chat => chat.model.replica === name && !chat.isDone).map(finish));
    await tab.showsExactly('.answer', 'Before, during and after.');
    assert.deepEqual(await replica.exited, [0, null]);
    await tab.page.close();

    // The new replica takes over each grain with a probability of one half, also while its step runs.
    const takeovers = await Promise.all((await answersOn(other, 20, all)).map(chat => interruption(other, chat)));
    await join(name);
    await until(() => takeovers.some(move => move.hasHappened), () => `no grain has moved to ${name}`);
  }
  await Promise.all(all.filter(chat => !chat.isDone).map(finish));
  assert.deepEqual(mocks.completions.map(model => model.question).sort(), all.map(chat => chat.text).sort());
  assert.equal(mocks.refunds.length, 2);
  console.log(`rolling restart: ${mocks.completions.length} requests to the model for ${all.length} answers`);
}

async function crashPaysOnceAndResumesStreams() {
  const all = [];
  const [watched, unwatched, paying, waiting] = await answersOn('a', 4, all);
  const payment = await approve(paying, 1250);
  await propose(waiting, 990);
  // One stream loses its HTTP connection, and the other only its grain.
  const [payer, ...tabs] = await Promise.all([show(paying, 'a'), show(watched, 'a'), show(watched, 'b')]);
  for (const tab of tabs) await tab.showsExactly('#partial', 'Before');
  await payer.shows('#proposal', 'Paying');

  // The provider has the request, and the replica will never learn the result.
  replicas.a.child.kill('SIGKILL');
  await replicas.a.exited;
  delete replicas.a;

  const model = await mocks.completion(watched.text, 1);
  assert.deepEqual([model.replica, model.key], ['b', watched.model.key]);
  model.say('Once more');
  for (const tab of tabs) await tab.showsExactly('#partial', 'Once more');
  model.finish();
  for (const tab of tabs) await tab.showsExactly('#messages .answer', 'Once more');
  await tabs[0].showsExactly('#budget', '1 of 20,000 tokens used');

  const repeated = await mocks.refund(1250, 1);
  assert.equal(repeated.key, payment.key);
  repeated.respond(200);
  await payer.showsExactly('.refund', 'The refund of $12.50 was paid.');

  await waiting.call('decide', { question: 0, approved: true });
  (await mocks.refund(990)).respond(200);
  assert.equal((await waiting.messages(3))[2].payment, 'Paid');

  // This job resumes although nothing calls its grain.
  (await mocks.completion(unwatched.text, 1)).finish();
  assert.equal((await unwatched.messages(2))[1].end, 'Complete');

  // A recorded answer is not requested again, and the provider pays once for each key.
  for (const chat of [paying, waiting]) assert.equal(mocks.completionsOf(chat.text).length, 1);
  assert.deepEqual([1250, 990].map(cents => mocks.refundsOf(cents).length), [2, 1]);
  assert.equal(new Set(mocks.refunds.map(request => request.key)).size, 4);
  console.log('kill -9: the streams have resumed, and the interrupted payment was repeated with its key');
}

/** Starts conversations until this many run on a replica, and returns those. All of them are added to `all`. */
async function answersOn(name, count, all) {
  const found = [];
  while (found.length < count) {
    const started = await Promise.all(Array.from({ length: count - found.length }, async () => {
      const text = `Question ${++questions}`, chat = conversation(origin, `tenant${questions}`);
      await chat.call('ask', { text });
      const model = await mocks.completion(text);
      model.say('Before');
      return { ...chat, text, model };
    }));
    all.push(...started);
    found.push(...started.filter(chat => chat.model.replica === name));
  }
  return found;
}

async function finish(chat) {
  chat.isDone = true;
  chat.model.say(' and after.');
  chat.model.finish();
  const [answer] = await until(async () => {
    assert.equal(mocks.completionsOf(chat.text).length, 1, `the request for "${chat.text}" was repeated`);
    const page = await chat.call('history', { before: 2 });
    return page.length === 2 && page.map(([, message]) => message);
  });
  assert.match(answer.text, /^Before(, during)? and after\.$/);
}

async function propose(chat, cents) {
  chat.isDone = true;
  chat.model.finish(cents);
  await chat.messages(2);
}

/** Returns the request to the provider, which is not answered yet. */
async function approve(chat, cents) {
  await propose(chat, cents);
  await chat.call('decide', { question: 0, approved: true });
  return mocks.refund(cents);
}

/** Watches a conversation through a replica. The stream ends when the grain moves. */
async function interruption(name, { tenant, path }) {
  const headers = { cookie: `tenant=${tenant}` };
  const response = await fetch(`${replicas[name].origin}/api/${path}/watch`, { headers });
  const move = { hasHappened: false };
  response.text().then(events => { move.hasHappened = events.includes('event: failure'); }, () => {});
  return move;
}

/** Opens a conversation in the browser, through a replica for as long as that gets traffic. */
function show({ tenant, id }, name) {
  return visit(origin, tenant, id, { 'x-replica': name });
}

async function join(name) {
  replicas[name] = await startReplica(name, database, { SERVICES_URL: mocks.urlFor(name) });
}

/** The load balancer. It prefers the replica in the header `x-replica`, and otherwise picks one at random. */
function balance(request, response) {
  const all = Object.values(replicas);
  const replica = replicas[request.headers['x-replica']] ?? all[Math.floor(Math.random() * all.length)];
  const { method, headers, url } = request;
  const upstream = forward(`${replica.origin}${url}`, { method, headers, agent: false }, reply => {
    response.writeHead(reply.statusCode, reply.headers);
    pipeline(reply, response, () => {});
  });
  upstream.on('error', () => response.headersSent ? response.destroy() : response.writeHead(502).end());
  request.pipe(upstream);
}

/** Starts a server on a free port, and returns its URL. */
async function startPostgres() {
  const programs = process.env.POSTGRES_PROGRAMS;
  // PostgreSQL refuses to run as root.
  const id = flag => Number(execFileSync('id', [flag, 'postgres']));
  const user = process.getuid() === 0 ? { uid: id('-u'), gid: id('-g') } : {};
  if (user.uid) chownSync(folder, user.uid, user.gid);
  const initdb = start('initdb', `${programs}/initdb`, ['-A', 'trust', '-U', 'test', '-N', '-D', 'data'], user);
  assert.deepEqual(await initdb.exited, [0, null]);

  const probe = createServer();
  const { port } = new URL(await listen(probe));
  await once(probe.close(), 'close');
  const settings = ['-D', 'data', '-h', '127.0.0.1', '-p', port, '-k', '', '-c', 'fsync=off'];
  const server = start('postgres', `${programs}/postgres`, settings, { ...user, killSignal: 'SIGQUIT' });
  await server.prints(/ready to accept connections/);
  return `postgres://test@127.0.0.1:${port}/postgres?sslmode=disable`;
}
