// The overview: health, members, events and kinds.

/** The index of the running minute in a history. */
const NOW = 59;
/** The share of failed calls, and the load, from which a figure is emphasised. */
const FAILING = 0.01;
const BUSY = 0.85;
/** Events in the document of the cluster. */
const INCLUDED_EVENTS = 50;

/** What the server has told. `error` is why the last request for the cluster failed. */
const news = { cluster: null, history: null, events: null, session: null, error: null, isStale: false };
/** What the user has chosen. `sorted` and `unfolded` are by section. */
const choice = { sorted: {}, unfolded: {}, filter: '', topic: 'all', olderEvents: 0, minute: NOW };
const narrow = matchMedia('(width < 80rem)');

function choose(change, within = choice) {
  Object.assign(within, change);
  draw();
}

/** By the server's clock, since the browser's may be wrong. */
const elapsed = time => Date.parse(news.cluster.at) - Date.parse(time);
const age = time => timeTag(time, duration(Math.max(1000, elapsed(time)), whole));
const hasProblem = (about, { name }) => news.cluster.problems.some(it => it.about === about && it.who === name);
const heading = (title, ...rest) => tag('div.heading', tag('h2', title), rest);
const errorShare = share => tag('span', { class: share >= FAILING && 'bad strong' }, percent(share));

function drawOverview() {
  const { cluster, session, error, isStale } = news;
  const [level, text] = headline();
  const name = cluster?.cluster ?? session?.cluster ?? 'Gristmill';
  const title = `${text} · ${name}`;
  if (document.title !== title) document.title = title;
  document.body.classList.toggle('stale', isStale);
  patch(byId('cluster'), isolated(name));
  patch(byId('headline'), mark(level), tag('span', text));
  patch(byId('silence'), error && (isStale || !cluster) && `${sentence(error.message)} The page keeps asking.`);
  if (!cluster) return;
  byId('columns').hidden = false;
  patch(byId('source'), `${clock(cluster.at)} UTC`, ', as ', isolated(cluster.seen_by), ' sees it',
    session && [' · ', isolated(session.user), !session.may_operate && ' (viewer)']);
  patch(byId('suggestions'), cluster.kinds.map(kind => tag('option', { value: `${kind.name}/` })));
  patch(byId('problems'), problemsView(cluster.problems));
  patch(byId('totals'), kindFacts(cluster.all));
  patch(byId('members'), membersView('members', cluster.members, MEMBER_COLUMNS));
  patch(byId('clients'), cluster.clients.length > 0 && membersView('clients', cluster.clients, CLIENT_COLUMNS));
  patch(byId('kinds'), kindsView(cluster.kinds));
  patch(byId('events'), eventsView());
}

/** Its level and its text. The text has no running count, since screen readers announce each change. */
function headline() {
  const { cluster, error, isStale } = news;
  if (cluster && isStale) return ['warn', `No news since ${clock(cluster.at)} UTC. Before that: ${cluster.headline}`];
  if (cluster) return [cluster.level, cluster.headline];
  if (error?.status === 503) return ['joining', 'This node has not joined the cluster.'];
  return error || isStale ? ['warn', 'No news from this node.'] : ['info', 'Asking the cluster…'];
}

function problemsView(problems) {
  const keyOf = ({ about, who, text }) => `${about} ${who} ${text.replace(/[\d.]/g, '')}`;
  const [shown, button] = fold('problems', steady('#problems', problems, keyOf), 6);
  const items = shown.map(problem => tag('li', { key: keyOf(problem) },
    tag('span', mark(problem.level), link({ [problem.about]: problem.who }, problem.who), ' ', problem.text),
    dim(problem.since && ['since ', timeTag(problem.since)]),
    tag('div', tag('p.dim.clamped', problem.effect), problem.see && ['See ', grainLink(problem.see)])));
  return [items, button && tag('li', button)];
}

const kindFacts = kind => facts({
  'Grains': whole(kind.grains),
  'Hosts': whole(kind.hosts),
  'Calls/s': rounded(kind.calls),
  'Errors': errorShare(kind.errors),
  'Latency p50': duration(kind.p50),
  'Latency p99': duration(kind.p99),
});

// Tables

/** The rows to show, and a button for the rest. */
function fold(section, rows, few) {
  if (rows.length <= few) return [rows];
  const isOpen = Boolean(choice.unfolded[section]);
  const onclick = () => choose({ [section]: !isOpen }, choice.unfolded);
  const label = isOpen ? `Show fewer ${section}` : `Show all ${rows.length} ${section}`;
  return [isOpen ? rows : rows.slice(0, few), tag('button.more', { onclick, 'aria-expanded': isOpen }, label)];
}

/** A column has a `label`, a `cell` and a `rank`, by which it sorts with the highest first. */
function table(section, rows, columns, few) {
  const body = `#${section} tbody`;
  const sorted = choice.sorted[section] ?? columns[0];
  const rank = row => sorted.rank(row) ?? -1;
  const ranked = rows.toSorted((a, b) => (rank(a) < rank(b)) - (rank(a) > rank(b)));
  const [shown, button] = fold(section, steady(body, ranked), few);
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

const loadBar = ({ load }) => (load == null ? '–' : tag('span.load', { class: load >= BUSY && 'warn strong' },
  tag('svg', { viewBox: '0 0 40 4', 'aria-hidden': true }, tag('path', { d: `M0 0h${load * 40}v4H0z` })),
  tag('span', `${whole(load * 100)}\xa0%`)));

const MEMBER_COLUMNS = [
  { label: 'Name', class: 'member', hint: 'Trouble first', rank: urgency, cell: memberName },
  { label: 'Since', class: 'wide', rank: it => it.since ?? '', cell: it => (it.since ? age(it.since) : '–') },
  { label: 'Version', class: 'wide', rank: it => it.version ?? '', cell: it => isolated(it.version || '–') },
  { label: 'Grains', rank: it => it.grains, cell: it => whole(it.grains) },
  { label: 'Load', class: 'medium', rank: it => it.load, cell: loadBar },
  { label: 'Calls made/s', class: 'wide medium', rank: it => it.calls, cell: it => rounded(it.calls) },
  { label: 'Errors', hint: 'Of the calls that it makes', rank: it => it.errors, cell: it => errorShare(it.errors) },
  { label: 'Last pause', class: 'wide long', rank: it => it.pause?.ms, cell: lastPause },
];
const CLIENT_COLUMNS = MEMBER_COLUMNS.filter(column => column.label !== 'Grains');

function membersView(section, members, columns) {
  const tally = (field, word) => [...Map.groupBy(members.filter(it => it[field]), it => it[field])]
    .map(([value, group]) => `${group.length} ${word}${value}`).join(', ');
  const few = Math.max(12, members.filter(urgency).length);
  return [
    heading(capital(section), dim(tally('state', '')), dim(tally('version', 'on version '))),
    table(section, members, columns, few),
  ];
}

// Kinds

const historyOf = kind => news.history?.kinds.get(kind.name) ?? { calls: [], errors: [], p50: [], p99: [] };
const figure = (kind, field) => (choice.minute === NOW ? kind[field] : historyOf(kind)[field][choice.minute]);

// Paths of heights from 0 to 1, one unit of width for each minute.
const chartY = height => (30 - height * 28).toFixed(1);
const bars = heights => heights.map((height, x) => (height ? `M${x} 31V${chartY(height)}h.8V31z` : '')).join('');
const line = heights => heights.map((height, x) =>
  (height == null ? '' : `${heights[x - 1] == null ? 'M' : 'L'}${x} ${chartY(height)}h.8`)).join('');

/** The scale reaches at least `least`, so that noise stays flat. */
function chart(kind, fields, shape, format, least) {
  const series = historyOf(kind);
  const peak = Math.max(0, ...fields.flatMap(field => series[field]));
  const heights = field => series[field].map(value => value && value / Math.max(peak, least));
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
  hint: 'Trouble first',
  rank: kind => hasProblem('kind', kind),
  cell: kind => [kindLink(kind.name), tag('p.dim', count(kind.grains, 'grain'), ' on ', count(kind.hosts, 'host'))],
}, {
  label: 'Calls/s',
  rank: kind => kind.calls,
  cell: kind => trend(rounded(figure(kind, 'calls')), chart(kind, ['calls'], bars, rounded, 1)),
}, {
  label: 'Errors',
  rank: kind => kind.errors,
  cell: kind => trend(errorShare(figure(kind, 'errors')), chart(kind, ['errors'], bars, percent, FAILING)),
}, {
  label: 'Latency',
  rank: kind => kind.p99,
  cell: kind => trend([dim('p99 '), duration(figure(kind, 'p99')), tag('p.dim', 'p50 ', duration(figure(kind, 'p50')))],
    chart(kind, ['p50', 'p99'], line, duration, 5)),
}];

function kindsView(kinds) {
  const start = news.history && new Date(Date.parse(news.history.from) + choice.minute * 60_000).toISOString();
  const when = start && choice.minute !== NOW ? `at ${start.slice(11, 16)} UTC` : 'now, and in the last hour';
  const pick = event => choose({ minute: event.target.valueAsNumber });
  const slider = tag('input', {
    type: 'range', max: NOW, value: NOW, 'aria-label': 'Minute whose figures are shown', 'aria-valuetext': when,
    oninput: pick, onfocus: pick, onblur: () => choose({ minute: NOW }),
  });
  return [
    heading('Calls by kind', dim(when), slider),
    kinds.length > 0 ? table('kinds', kinds, KIND_COLUMNS, 8) : tag('p.dim', 'No member hosts a kind.'),
  ];
}

// Events

const eventLimit = () => (narrow.matches ? 7 : 16) + choice.olderEvents;
const wantsAllEvents = () => news.cluster?.events.length >= INCLUDED_EVENTS
  && (choice.filter !== '' || choice.topic !== 'all' || eventLimit() >= INCLUDED_EVENTS);

/** What the list shows. New events wait while it is in use, since they would move its rows. */
let listedEvents = null;

function chooseEvents(change) {
  listedEvents = null;
  choose(change);
  if (!news.events) pollEvents();
}

const eventItem = ({ id, at, level, who, text, why }) => tag('li', { key: id },
  dim(timeTag(at)),
  level === 'info' ? tag('span') : tag('span', { role: 'img', 'aria-label': 'Trouble' }, mark(level)),
  tag('p', who && memberLink(who), ' ', isolated(text), why && dim(': ', isolated(why))));

function eventsView() {
  const matches = ({ topic, who, text, why }) => ['all', topic].includes(choice.topic)
    && `${who} ${text}: ${why}`.toLowerCase().includes(choice.filter);
  const events = (news.events ?? news.cluster.events).filter(matches);
  const newer = isInUse('#events ul') ? Math.max(0, events.findIndex(({ id }) => id === listedEvents?.[0]?.id)) : 0;
  if (newer === 0) listedEvents = events.slice(0, eventLimit());
  const chip = topic =>
    tag('button', { 'aria-pressed': topic === choice.topic, onclick: () => chooseEvents({ topic }) }, capital(topic));
  const hasOlder = events.length > eventLimit();
  const onclick = () => chooseEvents({ olderEvents: hasOlder ? choice.olderEvents + 100 : 0 });
  return [
    heading('What changed', newer > 0 && tag('span.planned', `Paused, with ${count(newer, 'newer event')}`)),
    tag('input.field', {
      'aria-label': 'Filter the events', placeholder: 'Filter by name, word or reason', spellcheck: false,
      oninput: event => chooseEvents({ filter: event.target.value.trim().toLowerCase() }),
    }),
    tag('div.chips', { role: 'group', 'aria-label': 'Topic' }, ['all', 'members', 'grains', 'operators'].map(chip)),
    tag('ul.events', listedEvents.map(eventItem)),
    events.length === 0 && tag('p.dim', 'No event matches.'),
    (hasOlder || choice.olderEvents > 0) && tag('button.more', { onclick }, hasOlder ? 'Show older' : 'Show fewer'),
  ];
}

