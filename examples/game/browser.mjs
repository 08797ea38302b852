// Plays the game in Chromium, while its members are replaced. Started by `.ci/browser`.

import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { connect, createServer } from 'node:net';
import { createInterface } from 'node:readline';
import { pipeline } from 'node:stream';

import { HOSTILE, browser, openTab, until } from '../../admin/browser/support.mjs';

const game = spawn(process.env.GAME, ['127.0.0.1:0']);
// The members share this pipe, so it closes when all of them have exited.
const exited = once(game.stderr, 'close');
game.stderr.pipe(process.stderr);
let port;
let newestMember;
createInterface(game.stdout).on('line', line => {
  port ??= line.match(/http:\S+:(\d+)/)?.[1];
  newestMember = Number(line.match(/member (\d+) has joined/)?.[1] ?? newestMember);
});

try {
  await until(() => port || game.exitCode !== null);
  assert(port, 'the example did not start');
  const alice = await join('Alice');
  const bob = await join('Bob');
  for (const test of [playersScore, roomOutlivesAllMembers, pageReconnects, silentNetworkIsNoticed, roomsAreSeparate]) {
    await test(alice, bob);
  }
} finally {
  game.stderr.unpipe().resume();
  game.kill();
  await Promise.all([browser.close(), exited]);
}
console.log(`ok: the game test passed in ${process.uptime().toFixed(0)} s`);

async function playersScore(alice, bob) {
  for (const player of [alice, bob, alice]) await collectCoin(player);
  await alice.shows('#scores', /Bob\s+[1-9]/);
  await bob.shows('#scores', /Alice\s+[1-9]/);
}

async function roomOutlivesAllMembers(alice, bob) {
  const before = await settled(alice);
  const newest = newestMember;
  await until(() => newestMember >= newest + 3);
  await until(async () => (await alice.textOf('#host')).match(/\d+/)[0] > newest);
  assert.deepEqual(await settled(alice), before);
  assert.deepEqual([alice.sockets.length, bob.sockets.length], [1, 1], 'a page had to reconnect');

  const ticks = alice.frames.map(frame => frame.room.ticks);
  assert.deepEqual(ticks, ticks.toSorted((one, other) => one - other), 'the room went back in time');
  await collectCoin(alice);
  await alice.showsInEachLayout('game-moved', '#history', '→');
}

async function pageReconnects(alice, bob) {
  const before = await settled(alice);
  alice.network.isDown = true;
  alice.network.connections.forEach(connection => connection.destroy());
  await alice.shows('#status', 'Reconnecting');
  await bob.shows('#scores .absent', 'Alice');
  await until(() => alice.sockets.length > 2);
  alice.network.isDown = false;
  await alice.shows('#status', 'Tick');
  await bob.shows('#scores .absent', /^$/);
  assert.deepEqual(await settled(alice), before);
}

/** No connection is closed, so only the timeouts of the page and of the gateway can notice it. */
async function silentNetworkIsNoticed(alice, bob) {
  alice.network.isDown = true;
  alice.network.connections.forEach(connection => connection.unpipe());
  await alice.shows('#status', 'Reconnecting');
  await bob.shows('#scores .absent', 'Alice');
  alice.network.isDown = false;
  await alice.shows('#status', 'Tick');
  await collectCoin(alice);
}

async function roomsAreSeparate(alice, bob) {
  await Promise.all([alice.page.close(), bob.page.close()]);
  const other = await join(HOSTILE, 'attic');
  await other.showsInEachLayout('game-other-room', '#scores', HOSTILE);
  assert.deepEqual(Object.keys(other.room().players), [HOSTILE]);
}

/** Opens the page through a proxy of its own, which stands for the player's network. */
async function join(player, room = 'lobby') {
  const network = { isDown: false, connections: [] };
  const proxy = createServer({ noDelay: true }, client => {
    if (network.isDown) return client.destroy();
    const server = connect({ port, host: '127.0.0.1', noDelay: true });
    network.connections.push(client.unref(), server.unref());
    pipeline(client, server, client, () => {});
  });
  await once(proxy.listen(0, '127.0.0.1').unref(), 'listening');

  const tab = await openTab(message => message.text().startsWith('WebSocket connection'));
  const sockets = [];
  const frames = [];
  tab.page.on('websocket', socket => {
    sockets.push(socket);
    socket.on('framereceived', ({ payload }) => frames.push(JSON.parse(payload)));
  });
  await tab.page.goto(`http://127.0.0.1:${proxy.address().port}/?${new URLSearchParams({ room, player })}`);
  await until(() => frames.at(-1)?.room.ticks > 0);
  return { ...tab, player, network, sockets, frames, room: () => frames.at(-1).room };
}

async function collectCoin({ page, player, room }) {
  const { score } = room().players[player];
  const [coin] = room().coins;
  const { x, y } = await page.evaluate(({ x, y }) =>
    new DOMPoint(x, y).matrixTransform(document.getElementById('field').getScreenCTM()).toJSON(), coin);
  await page.mouse.move(x, y);
  await until(() => JSON.stringify(room().players[player].position) === JSON.stringify(coin));
  assert(room().players[player].score > score);
}

/** What the page shows of the room. A new coin may land on a player, so this first waits for some ticks. */
async function settled({ page, frames, textOf }) {
  const seen = frames.length;
  await until(() => frames.length > seen + 10);
  return {
    scores: await textOf('#scores'),
    coins: await page.getAttribute('#coins', 'd'),
    positions: await page.locator('#players g').evaluateAll(figures => figures.map(it => it.style.translate)),
  };
}
