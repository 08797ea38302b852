// Processes, scripted mocks and clients for the tests of the assistant.

import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { randomUUID } from 'node:crypto';
import { once } from 'node:events';
import { mkdtempSync, rmSync } from 'node:fs';
import { createServer } from 'node:http';
import { tmpdir } from 'node:os';
import { createInterface } from 'node:readline';
import { json } from 'node:stream/consumers';

import { browser, openTab, until } from '../../../admin/browser/support.mjs';

export const folder = mkdtempSync(`${tmpdir()}/gristmill-assistant-`);

const processes = [], log = [];

/** Starts a process that ends with the test. It inherits no setting, so it reaches only what the test has set up. */
export function start(name, program, args, { env, killSignal = 'SIGKILL', ...options }) {
  const child = spawn(program, args, { ...options, env: { NO_COLOR: '1', ...env }, cwd: folder });
  const running = { child, lines: [], exited: once(child, 'exit'), kill: () => child.kill(killSignal) };
  for (const output of [child.stdout, child.stderr]) {
    createInterface(output).on('line', line => {
      running.lines.push(line);
      log.push(`${name} | ${line}`);
      if (process.env.VERBOSE) console.log(log.at(-1));
    });
  }
  /** Waits for a line of output, and returns the match. */
  running.prints = pattern => until(() => {
    const found = running.lines.map(line => line.match(pattern)).find(Boolean);
    assert(found || child.exitCode === null, `${name} has exited before it printed ${pattern}`);
    return found;
  }, () => `${name} never printed ${pattern}`);
  processes.push(running);
  return running;
}

export async function startReplica(name, database, env, address = '127.0.0.1:0') {
  const replica = start(name, process.env.ASSISTANT, [database, address], { env });
  const [, origin] = await replica.prints(/^the assistant is at (\S+)/);
  return { ...replica, name, origin };
}

/** Runs a test and cleans up. After a failure, it prints the output of all processes. */
export async function run(name, test) {
  const killAll = () => processes.forEach(running => running.kill());
  process.on('exit', killAll).on('SIGTERM', () => process.exit(1));
  try {
    await test();
    console.log(`ok: ${name} passed in ${process.uptime().toFixed(0)} s`);
  } catch (error) {
    console.error(`${log.join('\n')}\n`, error);
    process.exitCode = 1;
  }
  killAll();
  await Promise.allSettled([browser.close(), ...processes.map(running => running.exited)]);
  rmSync(folder, { recursive: true, maxRetries: 5 });
  process.exit();
}

export async function listen(server) {
  server.keepAliveTimeout = 0; // Closing an idle connection would race with its next request.
  await once(server.listen(0, '127.0.0.1'), 'listening');
  return `http://127.0.0.1:${server.address().port}`;
}

/**
 * A model and a payment provider that record each request, and answer only when the test tells them to. The URL for a
 * replica has its name, so a request shows where its job runs.
 */
export async function startMocks() {
  const completions = [], refunds = [];
  const server = createServer(async (request, response) => {
    const [, replica, path] = request.url.split('/');
    const body = await json(request).catch(() => null);
    if (!body) return;
    const write = chunk => response.write(`${JSON.stringify(chunk)}\n`);
    const received = { ...body, replica, key: request.headers['idempotency-key'], isClosed: false };
    received.respond = status => response.writeHead(status).end();
    response.on('close', () => { received.isClosed = true; });
    if (path === 'refunds') return refunds.push(received);
    received.question = body.messages.at(-1).text;
    received.say = (text, tokens = 1) => write({ type: 'text', text, tokens });
    received.finish = cents => {
      if (cents) write({ type: 'refund', cents });
      write({ type: 'done' });
      response.end();
    };
    received.breakOff = () => response.end();
    // However long the test holds an answer, the client's timeout for a chunk must not expire.
    const heartbeat = setInterval(() => response.headersSent && !response.writableEnded && received.say('', 0), 15_000);
    response.on('close', () => clearInterval(heartbeat));
    completions.push(received);
  });
  const origin = await listen(server);
  const completionsOf = question => completions.filter(request => request.question === question);
  const refundsOf = cents => refunds.filter(request => request.cents === cents);
  return {
    completions, refunds, completionsOf, refundsOf,
    urlFor: replica => `${origin}/${replica}`,
    completion: (question, attempt = 0) =>
      until(() => completionsOf(question)[attempt], () => `the model never got attempt ${attempt} of "${question}"`),
    refund: (cents, attempt = 0) =>
      until(() => refundsOf(cents)[attempt], () => `the provider never got attempt ${attempt} for ${cents} cents`),
  };
}

/** Calls a grain over HTTP, signed in to a tenant or anonymously. */
export async function post(origin, tenant, path, parameters = {}) {
  const headers = { 'content-type': 'application/json', 'idempotency-key': randomUUID() };
  if (tenant) headers.cookie = `other=1; tenant=${tenant}`;
  const options = { method: 'POST', headers, body: JSON.stringify(parameters) };
  // A grain that moves may fail a call.
  const response = await until(async () => {
    const response = await fetch(`${origin}/api/${path}`, options);
    return response.status < 502 && response;
  }, () => `${path} stays unavailable`);
  return { status: response.status, body: await response.json() };
}

/** A client of one conversation. */
export function conversation(origin, tenant, id = randomUUID()) {
  const path = `chat/${tenant}/${id}`;
  async function call(method, parameters) {
    const { status, body } = await post(origin, tenant, `${path}/${method}`, parameters);
    assert.equal(status, 200, JSON.stringify(body));
    return body;
  }
  /** Waits until the conversation has this many messages, and returns the last page, oldest first. */
  const messages = count => until(async () => {
    const page = await call('history', { before: 1e9 });
    return page[0]?.[0] >= count - 1 && page.reverse().map(([, message]) => message);
  }, () => `${path} never had ${count} messages`);
  return { tenant, id, path, call, messages };
}

/** Opens the page in a browser context of its own, signed in to a tenant. */
export async function visit(origin, tenant, id = '', headers = {}) {
  // Chromium logs every request that fails. The tests check what the page makes of those.
  const tab = await openTab(message => message.location().url.startsWith(`${origin}/api/`));
  const { page } = tab;
  page.on('request', request => assert(request.url().startsWith(origin), `external resource: ${request.url()}`));
  await page.setExtraHTTPHeaders(headers);
  await page.context().addCookies([{ name: 'tenant', value: tenant, url: origin }]);
  await page.goto(`${origin}/#${id}`);
  const click = name => page.getByRole('button', { name }).click();
  async function ask(text) {
    await page.getByLabel('Question').fill(text);
    await click('Send');
  }
  const showsExactly = (selector, text) =>
    until(async () => await tab.textOf(selector) === text, () => `${selector} never showed exactly "${text}"`);
  return { ...tab, click, ask, showsExactly, id: () => new URL(page.url()).hash.slice(1) };
}
