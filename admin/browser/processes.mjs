// Child processes that end with the test, and a temporary PostgreSQL.

import assert from 'node:assert/strict';
import { execFileSync, spawn } from 'node:child_process';
import { once } from 'node:events';
import { chownSync, mkdtempSync, rmSync } from 'node:fs';
import { createServer } from 'node:net';
import { tmpdir } from 'node:os';
import { createInterface } from 'node:readline';

import { browser, until } from './support.mjs';

/** The working directory of all processes. */
export const folder = mkdtempSync(`${tmpdir()}/gristmill-browser-`);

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
  /** Waits for a line of output, and returns the match. It ignores the lines before the index `from`. */
  running.prints = (pattern, from = 0) => until(() => {
    const found = running.lines.slice(from).map(line => line.match(pattern)).find(Boolean);
    assert(found || child.exitCode === null, `${name} has exited before it printed ${pattern}`);
    return found;
  }, () => `${name} never printed ${pattern}`);
  processes.push(running);
  return running;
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

export const databaseUrl = (port, name = 'postgres') => `postgres://test@127.0.0.1:${port}/${name}?sslmode=disable`;

/** Starts a server, and returns its port. Its databases `postgres` and `template1` are empty. */
export async function startPostgres() {
  const programs = process.env.POSTGRES_PROGRAMS;
  // PostgreSQL refuses to run as root.
  const id = flag => Number(execFileSync('id', [flag, 'postgres']));
  const user = process.getuid() === 0 ? { uid: id('-u'), gid: id('-g') } : {};
  if (user.uid) chownSync(folder, user.uid, user.gid);
  const initdb = start('initdb', `${programs}/initdb`, ['-A', 'trust', '-U', 'test', '-N', '-D', 'data'], user);
  assert.deepEqual(await initdb.exited, [0, null]);

  const probe = createServer();
  await once(probe.listen(0, '127.0.0.1'), 'listening');
  const { port } = probe.address();
  await once(probe.close(), 'close');
  // With `fsync=off`, the dashboard would warn that the database can lose commits.
  const settings = ['-D', 'data', '-h', '127.0.0.1', '-p', port, '-k', ''];
  const server = start('postgres', `${programs}/postgres`, settings, { ...user, killSignal: 'SIGQUIT' });
  await server.prints(/ready to accept connections/);
  return port;
}
