// Documents of a cluster with 100 members, 40 kinds and a million grains, as served to a viewer.

import { HOSTILE } from './support.mjs';

const many = (length, make) => Array.from({ length }, (_, index) => make(index));
const ago = seconds => new Date(Date.UTC(2026, 0, 1, 14) - seconds * 1000).toISOString();
const address = index => `shop-${index}:7711`;

const rate = { calls: 310, errors: 0, p50: 1.2, p99: 14 };
const storage = {
  state: 'ok', since: ago(9000), error: null, reads: rate, writes: rate, connections: { in_use: 3, limit: 16 },
};

/** JavaScript would round this number to 18446744073709552000. */
export const LARGE_NUMBER = '18446744073709551615';
const value = { format: 'json', bytes: 80, text: `{\n  "id": ${LARGE_NUMBER},\n  "note": "${HOSTILE}"\n}` };

const deadLetter = index => ({
  id: `call-${index}`, status: 'refused', job: false, kind: 'a/b', name: 'c/d', method: `capture-${index}`,
  sender: index ? { kind: 'payment', name: HOSTILE } : null, sent: ago(90), since: ago(21), next_attempt: null,
  attempts: 1, error: HOSTILE, steps: null, has_fallback: false, message: value, metadata: { tenant: HOSTILE },
});
const page = (calls, next) => ({ at: ago(0), calls, next });

/** The documents that show stored calls and data. Two empty pages come before the first dead letter. */
const stored = {
  'calls?status=refused': page([], 'a'),
  'calls?status=refused&after=a': page([], 'b'),
  'calls?status=refused&after=b': page([deadLetter(0)], 'c'),
  'calls?status=refused&after=c': page([deadLetter(1)], null),
  'calls/retry?status=refused': {
    text: '2 calls will be sent again.', count: 2, is_partial: false, calls: many(2, deadLetter), until: ago(0),
  },
  'calls?kind=a%2Fb&name=c%2Fd&limit=5': page([deadLetter(0)], null),
  'calls?kind=retired&name=r&limit=5': page([{ ...deadLetter(2), kind: 'retired', name: 'r' }], null),
  'grains/retired/r/data': {
    at: ago(0), state: { ...value, schema: 2 }, counts: { refused: 1 }, calls: [], more_calls: false,
    collections: [{ name: HOSTILE, count: 2, rows: [{ key: 'first', key_hex: '01', value }], next: '01' }],
  },
  [`grains/retired/r/data?${new URLSearchParams({ collection: HOSTILE, after: '01', limit: 100 })}`]: {
    collections: [{ name: HOSTILE, count: 2, rows: [{ key: 'second', key_hex: '02', value }], next: null }],
  },
};

const durableCalls = {
  at: ago(4), waiting: 1_000_000, failing: 0, scheduled: 52_000, refused: 2, running: 3, backlogs: [],
  groups: [{
    status: 'refused', job: false, kind: 'a/b', method: 'capture', error: HOSTILE, count: 2, since: ago(21),
    attempts: 1, name: 'c/d', filter: { status: 'refused' },
  }, {
    status: 'waiting', job: null, kind: null, method: null, error: null, count: 1_000_000, since: null,
    attempts: null, name: null, filter: { status: 'waiting' },
  }],
};

export function generate() {
  const oddNames = ['payment', '__proto__', 'constructor', HOSTILE, 'a/b', 'long'.repeat(250)];
  const names = many(40, index => oddNames[index] ?? `kind-${index}`);
  const members = many(100, index => ({
    id: String(index).padStart(32, 'f'), name: address(index), state: 'up', since: ago(9000 * index + 6), why: '',
    version: '2.14.0', kinds: names, grains: 10_000, load: index * 37 % 90 / 100, calls: 800 + index, errors: 0.002,
    served: { calls: 840 + index, errors: index === 7 ? 0.15 : 0 }, storage,
    pause: index % 3 ? null : { ms: 40 * index, at: ago(600) },
  }));
  const unknown = { version: null, grains: null, load: null, calls: null, errors: null, pause: null };
  Object.assign(unknown, { served: null, storage: null });
  Object.assign(members[0], unknown, { state: 'suspect', why: 'it does not answer 3 members' });
  const kinds = names.map((name, index) => ({
    name, hosts: 100, grains: 25_000, calls: 2100 + index, errors: index ? 0 : 0.06, p50: 0.4, p99: 5 + index,
    outcomes: { ok: 1 }, failures: [], methods: [{ name: 'capture', ...rate }, { name: HOSTILE, ...rate }],
  }));
  Object.assign(kinds[0], { streams: 1200, ticks: 400, missed_ticks: 0.67 });
  const series = index => {
    const wave = size => many(60, minute => size * (1 + Math.sin(minute / 7 + index) / 4));
    const errors = many(60, minute => (index === 0 && minute > 53 ? (minute - 53) / 100 : 0));
    return { calls: wave(2100), errors, p50: wave(0.4).fill(null, 9, 14), p99: wave(5).fill(null, 9, 14) };
  };
  const histories = names.map((name, index) => [name, series(index)]).filter(([name]) => name !== 'constructor');
  const events = many(1000, index => ({
    id: index, at: ago(index * 40), topic: 'members', level: index % 5 ? 'info' : 'warn', who: address(index % 100),
    text: index % 5 ? 'joined' : 'is suspected', why: index === 3 ? HOSTILE : `reason ${index}`,
    times: index === 5 ? 12 : 1, since: ago(index * 40 + 30),
  }));
  const problems = [{
    level: 'bad', about: 'member', who: address(0), text: 'is not responding', since: null, see: null,
    effect: 'Calls to its grains wait or time out.',
  }, {
    level: 'bad', about: 'kind', who: 'payment', text: 'fails 6 % of its calls', since: ago(300),
    effect: `Last error: ${HOSTILE}`, see: { kind: 'payment', name: 'x'.repeat(1000) },
  }];
  const grains = many(10, index => ({ kind: names[index], name: `n-${index}`, member: address(index), method: 'get' }));
  return {
    ...stored,
    'session': { cluster: 'shop', user: 'guest', may_operate: false, has_data_access: true, token: '' },
    'cluster': {
      at: ago(0), cluster: 'shop', seen_by: address(3), level: 'bad', problems, members, clients: [], kinds,
      headline: `${address(0)} is not responding, and payment fails 6 % of its calls.`, events: events.slice(0, 50),
      all: { ...kinds[0], grains: 1_000_000, calls: 84_780, errors: 0.0015 },
      unchecked: [], storage, durable_calls: durableCalls,
      versions: [{ version: '2.14.0', members: 100, calls: 84_780, errors: 0.0015 }],
      hottest: grains.map(grain => ({ ...grain, calls: 90, share: 0.04 })),
      slowest: grains.map(grain => ({ ...grain, ms: 310, at: ago(20) })),
      running: [{ ...grains[3], step: HOSTILE, since: ago(8), ms: 8000 }],
    },
    'history': { from: ago(59 * 60), kinds: {}, work: Object.fromEntries(histories) },
    'events?fold=true': { events },
    'members/shop-1%3A7711/drain': { text: 'shop-1:7711 will hand over 10000 grains.', seconds: 1 },
    'grains/a%2Fb/c%2Fd': {
      at: ago(0), kind: 'a/b', name: 'c/d', member: address(1), why: 'The hash of its name selects this member.',
      before: { member: address(2), until: ago(60), why: 'that member left' },
      unanswered: null, activation: null, failures: [], storage_error: null,
      reminders: [{ method: 'settle', due: ago(-600), every_ms: 3_600_000 }],
      stored_calls: [
        { kind: 'a/b', name: 'c/d', method: 'capture-0', due: ago(21), failures: 1, refusal: HOSTILE },
        { kind: 'payment', name: 'eu', method: 'expire', due: ago(-60), failures: 0, refusal: null },
      ],
    },
  };
}
