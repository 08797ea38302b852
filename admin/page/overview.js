// The overview: health, members, events and kinds.

/** The index of the current minute in a history. */
const NOW = 59;
/** The error rate and the load at which a value is highlighted. */
const HIGH_ERROR_RATE = 0.01;
const HIGH_LOAD = 0.85;
/** The maximum number of events in the cluster document. */
const INCLUDED_EVENTS = 50;

/** The latest data from the server. `error` is set if the last request for the cluster document failed. */
const latest = { cluster: null, history: null, events: null, session: null, error: null, isStale: false };
/** The user's view settings. `sorted` and `unfolded` are keyed by section. */
const choice = { sorted: {}, unfolded: {}, filter: '', topic: 'all', olderEvents: 0, minute: NOW };
const narrow = matchMedia('(width < 80rem)');

function choose(change, within = choice) {
  Object.assign(within, change);
  draw();
}

/** Uses the server's clock, because the browser's may be wrong. */
const elapsed = time => Date.parse(latest.cluster.at) - Date.parse(time);
const age = time => timeTag(time, duration(Math.max(1000, elapsed(time)), integer));
const hasProblem = (about, { name }) => latest.cluster.problems.some(it => it.about === about && it.who === name);
const heading = (title, ...rest) => tag('div.heading', tag('h2', title), rest);
const errorShare = share => tag('span', { class: share >= HIGH_ERROR_RATE && 'bad strong' }, percent(share));

function drawOverview() {
  const { cluster, session, error, isStale } = latest;
  const [level, text] = headline();
  const name = cluster?.cluster ?? session?.cluster ?? 'Gristmill';
  const title = `${text} · ${name}`;
  if (document.title !== title) document.title = title;
  document.body.classList.toggle('stale', isStale);
  patch(byId('cluster'), isolated(name));
  patch(byId('headline'), mark(level), tag('span', text));
  patch(byId('poll-error'), error && (isStale || !cluster) && `${sentence(error.message)} Retrying…`);
  if (!cluster) return;
  byId('columns').hidden = false;
  patch(byId('source'), `${clock(cluster.at)} UTC`, ', as seen by ', isolated(cluster.seen_by),
    session && [' · ', isolated(session.user), !session.may_operate && ' (viewer)']);
  patch(byId('suggestions'), cluster.kinds.map(kind => tag('option', { value: `${kind.name}/` })));
  patch(byId('problems'), problemsView(cluster.problems));
  patch(byId('totals'), kindFacts(cluster.all));
  patch(byId('members'), membersView('members', cluster.members, MEMBER_COLUMNS));
  patch(byId('clients'), cluster.clients.length > 0 && membersView('clients', cluster.clients, CLIENT_COLUMNS));
  patch(byId('kinds'), kindsView(cluster.kinds));
  patch(byId('events'), eventsView());
}

/** Returns the level and the text. The text has no ticking counter, because screen readers announce each change. */
function headline() {
  const { cluster, error, isStale } = latest;
  if (cluster && isStale) return ['warn', `No data since ${clock(cluster.at)} UTC. Last status: ${cluster.headline}`];
  if (cluster) return [cluster.level, cluster.headline];
  if (error?.status === 503) return ['joining', 'This node has not joined the cluster.'];
  return error || isStale ? ['warn', 'No data from this node.'] : ['info', 'Loading…'];
}

function problemsView(problems) {
  const keyOf = ({ about, who, text }) => `${about} ${who} ${text.replace(/[\d.]/g, '')}`;
  const [shown, button] = fold('problems', stableOrder('#problems', problems, keyOf), 6);
  const items = shown.map(problem => tag('li', { key: keyOf(problem) },
    tag('span', mark(problem.level), link({ [problem.about]: problem.who }, problem.who), ' ', problem.text),
    dim(problem.since && ['since ', timeTag(problem.since)]),
    tag('div', tag('p.dim.clamped', problem.effect), problem.see && ['See ', grainLink(problem.see)])));
  return [items, button && tag('li', button)];
}

const kindFacts = kind => facts({
  'Grains': integer(kind.grains),
  'Hosts': integer(kind.hosts),
  'Calls/s': rounded(kind.calls),
  'Errors': errorShare(kind.errors),
  'Latency p50': duration(kind.p50),
  'Latency p99': duration(kind.p99),
});

// Tables

/** Returns the visible rows, and a button that shows or hides the rest. */
function fold(section, rows, limit) {
  if (rows.length <= limit) return [rows];
  const isOpen = Boolean(choice.unfolded[section]);
  const onclick = () => choose({ [section]: !isOpen }, choice.unfolded);
  const label = isOpen ? `Show fewer ${section}` : `Show all ${rows.length} ${section}`;
  return [isOpen ? rows : rows.slice(0, limit), tag('button.more', { onclick, 'aria-expanded': isOpen }, label)];
}

/** Each column has a `label`, a `cell` renderer and a `rank`, its key for sorting in descending order. */
function table(section, rows, columns, limit) {
  const body = `#${section} tbody`;
  const sorted = choice.sorted[section] ?? columns[0];
  const rank = row => sorted.rank(row) ?? -1;
  const ranked = rows.toSorted((a, b) => (rank(a) < rank(b)) - (rank(a) > rank(b)));
  const [shown, button] = fold(section, stableOrder(body, ranked), limit);
  const header = column => {
    const onclick = () => {
      rowOrders.delete(body);
      choose({ [section]: column }, choice.sorted);
    };
    return tag('th', { class: column.class, 'aria-sort': column === sorted ? 'descending' : null },
      tag('button', { onclick, title: column.hint }, column.label));
  };
  const cells = row => columns.map(column => tag('td', { class: column.class }, column.cell(row)));
  const lines = shown.map(row => tag('tr', { key: row.name }, cells(row)));
  return [tag('table', tag('thead', tag('tr', columns.map(header))), tag('tbody', lines)), button];
}

// Members

const urgency = member => (hasProblem('member', member) ? 1 : 0) + (member.state === 'up' ? 0 : 2);
const stateWord = ({ state }) => tag('span.state', { class: MARKS[state]?.[0] }, state);
const lastPause = ({ pause }) => (pause ? [duration(pause.ms), dim(', ', age(pause.at), ' ago')] : '–');

const memberName = member => [
  mark(member.state), memberLink(member.name), ' ', member.state !== 'up' && stateWord(member),
  member.why && tag('p.dim.clamped', sentence(member.why)),
];

const loadBar = ({ load }) => (load == null ? '–' : tag('span.load', { class: load >= HIGH_LOAD && 'warn strong' },
  tag('svg', { viewBox: '0 0 40 4', 'aria-hidden': true }, tag('path', { d: `M0 0h${load * 40}v4H0z` })),
  tag('span', `${integer(load * 100)}\xa0%`)));

const MEMBER_COLUMNS = [
  { label: 'Name', class: 'member', hint: 'Problems first', rank: urgency, cell: memberName },
  { label: 'Since', class: 'wide', rank: it => it.since ?? '', cell: it => (it.since ? age(it.since) : '–') },
  { label: 'Version', class: 'wide', rank: it => it.version ?? '', cell: it => isolated(it.version || '–') },
  { label: 'Grains', rank: it => it.grains, cell: it => integer(it.grains) },
  { label: 'Load', class: 'medium', rank: it => it.load, cell: loadBar },
  { label: 'Calls made/s', class: 'wide medium', rank: it => it.calls, cell: it => rounded(it.calls) },
  { label: 'Errors', hint: 'Outgoing calls that fail', rank: it => it.errors, cell: it => errorShare(it.errors) },
  { label: 'Last stall', class: 'wide long', rank: it => it.pause?.ms, cell: lastPause },
];
const CLIENT_COLUMNS = MEMBER_COLUMNS.filter(column => column.label !== 'Grains');

function membersView(section, members, columns) {
  const tally = (field, word) => [...Map.groupBy(members.filter(it => it[field]), it => it[field])]
    .map(([value, group]) => `${group.length} ${word}${value}`).join(', ');
  const limit = Math.max(12, members.filter(urgency).length);
  return [
    heading(capital(section), dim(tally('state', '')), dim(tally('version', 'on version '))),
    table(section, members, columns, limit),
  ];
}

// Kinds

const historyOf = kind => latest.history?.kinds.get(kind.name) ?? { calls: [], errors: [], p50: [], p99: [] };
const metric = (kind, field) => (choice.minute === NOW ? kind[field] : historyOf(kind)[field][choice.minute]);

// SVG paths for heights from 0 to 1, one unit wide per minute.
const chartY = height => (30 - height * 28).toFixed(1);
const bars = heights => heights.map((height, x) => (height ? `M${x} 31V${chartY(height)}h.8V31z` : '')).join('');
const line = heights => heights.map((height, x) =>
  (height == null ? '' : `${heights[x - 1] == null ? 'M' : 'L'}${x} ${chartY(height)}h.8`)).join('');

/** The vertical axis extends to at least `minScale`, so that noise looks flat. */
function chart(kind, fields, shape, format, minScale) {
  const series = historyOf(kind);
  const peak = Math.max(0, ...fields.flatMap(field => series[field]));
  const heights = field => series[field].map(value => value && value / Math.max(peak, minScale));
  const onpointermove = ({ currentTarget, clientX }) => {
    const { left, width } = currentTarget.getBoundingClientRect();
    const minute = Math.max(0, Math.min(NOW, Math.floor((clientX - left) / width * 60)));
    if (minute !== choice.minute) choose({ minute });
  };
  const attributes = {
    viewBox: '0 0 60 31', preserveAspectRatio: 'none', role: 'img',
    'aria-label': `Up to ${format(peak)} in the last hour`,
    onpointermove, onpointerleave: () => choose({ minute: NOW }),
  };
  return tag('svg.chart', attributes, fields.map(field => tag(`path.${field}`, { d: shape(heights(field)) })),
    choice.minute !== NOW && tag('path.cursor', { d: `M${choice.minute + 0.4} 0v31` }));
}

const trend = (text, picture) => tag('div.trend', tag('div', text), picture);

const KIND_COLUMNS = [{
  label: 'Kind',
  hint: 'Problems first',
  rank: kind => hasProblem('kind', kind),
  cell: kind => [kindLink(kind.name), tag('p.dim', count(kind.grains, 'grain'), ' on ', count(kind.hosts, 'host'))],
}, {
  label: 'Calls/s',
  rank: kind => kind.calls,
  cell: kind => trend(rounded(metric(kind, 'calls')), chart(kind, ['calls'], bars, rounded, 1)),
}, {
  label: 'Errors',
  rank: kind => kind.errors,
  cell: kind => trend(errorShare(metric(kind, 'errors')), chart(kind, ['errors'], bars, percent, HIGH_ERROR_RATE)),
}, {
  label: 'Latency',
  rank: kind => kind.p99,
  cell: kind => trend([dim('p99 '), duration(metric(kind, 'p99')), tag('p.dim', 'p50 ', duration(metric(kind, 'p50')))],
    chart(kind, ['p50', 'p99'], line, duration, 5)),
}];

function kindsView(kinds) {
  const start = latest.history && new Date(Date.parse(latest.history.from) + choice.minute * 60_000).toISOString();
  const when = start && choice.minute !== NOW ? `at ${start.slice(11, 16)} UTC` : 'now, and in the last hour';
  const pick = event => choose({ minute: event.target.valueAsNumber });
  const slider = tag('input', {
    type: 'range', max: NOW, value: NOW, 'aria-label': 'Minute to show', 'aria-valuetext': when,
    oninput: pick, onfocus: pick, onblur: () => choose({ minute: NOW }),
  });
  return [
    heading('Calls by kind', dim(when), slider),
    kinds.length > 0 ? table('kinds', kinds, KIND_COLUMNS, 8) : tag('p.dim', 'No member hosts any kind.'),
  ];
}

// Events

const eventLimit = () => (narrow.matches ? 7 : 16) + choice.olderEvents;
const wantsAllEvents = () => latest.cluster?.events.length >= INCLUDED_EVENTS
  && (choice.filter !== '' || choice.topic !== 'all' || eventLimit() >= INCLUDED_EVENTS);

/** The listed events. New ones are held back while the list is in use, because they would shift its rows. */
let listedEvents = null;

function chooseEvents(change) {
  listedEvents = null;
  choose(change);
  if (!latest.events) pollEvents();
}

const eventItem = ({ id, at, level, who, text, why }) => tag('li', { key: id },
  dim(timeTag(at)),
  level === 'info' ? tag('span') : tag('span', { role: 'img', 'aria-label': 'Problem' }, mark(level)),
  tag('p', who && memberLink(who), ' ', isolated(text), why && dim(': ', isolated(why))));

function eventsView() {
  const matches = ({ topic, who, text, why }) => ['all', topic].includes(choice.topic)
    && `${who} ${text}: ${why}`.toLowerCase().includes(choice.filter);
  const events = (latest.events ?? latest.cluster.events).filter(matches);
  const newer = isInUse('#events ul') ? Math.max(0, events.findIndex(({ id }) => id === listedEvents?.[0]?.id)) : 0;
  if (newer === 0) listedEvents = events.slice(0, eventLimit());
  const chip = topic =>
    tag('button', { 'aria-pressed': topic === choice.topic, onclick: () => chooseEvents({ topic }) }, capital(topic));
  const hasOlder = events.length > eventLimit();
  const onclick = () => chooseEvents({ olderEvents: hasOlder ? choice.olderEvents + 100 : 0 });
  return [
    heading('Events', newer > 0 && tag('span.planned', `Paused: ${count(newer, 'newer event')}`)),
    tag('input.field', {
      'aria-label': 'Filter the events', placeholder: 'Filter by name, word or reason', spellcheck: false,
      oninput: event => chooseEvents({ filter: event.target.value.trim().toLowerCase() }),
    }),
    tag('div.chips', { role: 'group', 'aria-label': 'Topic' }, ['all', 'members', 'grains', 'operators'].map(chip)),
    tag('ul.events', listedEvents.map(eventItem)),
    events.length === 0 && tag('p.dim', 'No matching events.'),
    (hasOlder || choice.olderEvents > 0) && tag('button.more', { onclick }, hasOlder ? 'Show older' : 'Show fewer'),
  ];
}

