// Documents of a cluster with 100 members, 40 kinds and a million grains, as served to a viewer.

import { HOSTILE } from './support.mjs';

const many = (length, make) => Array.from({ length }, (_, index) => make(index));
const ago = seconds => new Date(Date.UTC(2026, 0, 1, 14) - seconds * 1000).toISOString();
const address = index => `shop-${index}:7711`;

export function generate() {
  const oddNames = ['payment', '__proto__', 'constructor', HOSTILE, 'a/b', 'long'.repeat(250)];
  const names = many(40, index => oddNames[index] ?? `kind-${index}`);
  const members = many(100, index => ({
    id: String(index).padStart(32, 'f'), name: address(index), state: 'up', since: ago(9000 * index + 6), why: '',
    version: '2.14.0', kinds: names, grains: 10_000, load: index * 37 % 90 / 100, calls: 800 + index, errors: 0.002,
    pause: index % 3 ? null : { ms: 40 * index, at: ago(600) },
  }));
  const unknown = { version: null, grains: null, load: null, calls: null, errors: null, pause: null };
  Object.assign(members[0], unknown, { state: 'suspect', why: 'it does not answer 3 members' });
  const kinds = names.map((name, index) => ({
    name, hosts: 100, grains: 25_000, calls: 2100 + index, errors: index ? 0 : 0.06, p50: 0.4, p99: 5 + index,
    outcomes: { ok: 1 }, failures: [],
  }));
  const series = index => {
    const wave = size => many(60, minute => size * (1 + Math.sin(minute / 7 + index) / 4));
    const errors = many(60, minute => (index === 0 && minute > 53 ? (minute - 53) / 100 : 0));
    return { calls: wave(2100), errors, p50: wave(0.4).fill(null, 9, 14), p99: wave(5).fill(null, 9, 14) };
  };
  const histories = names.map((name, index) => [name, series(index)]).filter(([name]) => name !== 'constructor');
  const events = many(1000, index => ({
    id: index, at: ago(index * 40), topic: 'members', level: index % 5 ? 'info' : 'warn', who: address(index % 100),
    text: index % 5 ? 'joined' : 'is suspected', why: index === 3 ? HOSTILE : `reason ${index}`,
  }));
  const problems = [{
    level: 'bad', about: 'member', who: address(0), text: 'is not responding', since: null, see: null,
    effect: 'Calls to its grains wait or time out.',
  }, {
    level: 'bad', about: 'kind', who: 'payment', text: 'fails 6 % of its calls', since: ago(300),
    effect: `Last error: ${HOSTILE}`, see: { kind: 'payment', name: 'x'.repeat(1000) },
  }];
  return {
    'session': { cluster: 'shop', user: 'guest', may_operate: false, token: '' },
    'cluster': {
      at: ago(0), cluster: 'shop', seen_by: address(3), level: 'bad', problems, members, clients: [], kinds,
      headline: `${address(0)} is not responding, and payment fails 6 % of its calls.`, events: events.slice(0, 50),
      all: { ...kinds[0], grains: 1_000_000, calls: 84_780, errors: 0.0015 },
    },
    'history': { from: ago(59 * 60), kinds: Object.fromEntries(histories) },
    'events': { events },
    'members/shop-1%3A7711/drain': { text: 'shop-1:7711 will hand over 10000 grains.', seconds: 1 },
    'grains/a%2Fb/c%2Fd': {
      at: ago(0), kind: 'a/b', name: 'c/d', member: address(1), why: 'The hash of its name selects this member.',
      before: { member: address(2), until: ago(60), why: 'that member left' },
      unanswered: null, activation: null, failures: [], storage_error: null,
      reminders: [{ method: 'settle', due: ago(-600), every_ms: 3_600_000 }],
      stored_calls: [{ kind: 'payment', name: 'eu', method: 'capture', due: ago(5), failures: 2, refusal: HOSTILE }],
    },
  };
}
