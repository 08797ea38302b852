// Kinds: their table, their pane, and recent errors.

const kindFacts = (kind, more) => facts({
  'Grains': integer(kind.grains),
  'Hosts': integer(kind.hosts),
  'Calls/s': rounded(workOf(kind).calls),
  'Errors': errorShare(workOf(kind).errors),
  'Latency p50': duration(workOf(kind).p50),
  'Latency p99': duration(workOf(kind).p99),
  'Open streams': kind.streams > 0 && integer(kind.streams),
  'Ticks/s': kind.missed_ticks != null && rounded(kind.ticks),
  'Missed ticks': kind.missed_ticks != null && percent(kind.missed_ticks),
  ...more,
});

/** A kind without work in the last hour has no charts in the table. */
const trend = (kind, type, text) => (workOf(kind).calls > 0 || historyOf(kind).calls.some(Boolean)
  ? tag('div.trend', tag('div', text), chart(kind, type, 'table')) : tag('div.trend.dim', tag('div', '–')));
const latencies = kind =>
  [tag('span', dim('p99 '), duration(metric(kind, 'p99'))), ' ', dim('p50 ', duration(metric(kind, 'p50')))];

const kindSummary = kind => [
  kindLink(kind.name),
  tag('p.dim', count(kind.grains, 'grain'), ' on ', count(kind.hosts, 'host')),
  kind.streams > 0 && tag('p.dim', count(kind.streams, 'open stream')),
  kind.missed_ticks != null && tag('p.dim', percent(kind.missed_ticks), ' of ticks missed'),
];

const KIND_COLUMNS = [{
  label: 'Kind',
  hint: 'Problems first',
  rank: kind => hasProblem('kind', kind),
  cell: kindSummary,
}, {
  label: 'Calls/s',
  rank: kind => workOf(kind).calls,
  cell: kind => trend(kind, 'calls', rounded(metric(kind, 'calls'))),
}, {
  label: 'Errors',
  rank: kind => workOf(kind).errors,
  cell: kind => trend(kind, 'errors', errorShare(metric(kind, 'errors'))),
}, {
  label: 'Latency',
  rank: kind => workOf(kind).p99,
  cell: kind => trend(kind, 'latency', latencies(kind)),
}];

const kindsView = kinds => [
  heading('Calls by kind', minutePicker()),
  kinds.length > 0 ? table('kinds', kinds, KIND_COLUMNS, 8) : tag('p.dim', 'No member hosts any kind.'),
];

const METHOD_COLUMNS =
  [{ label: 'Method', cell: method => tag('span.strong', breakable(method.name)) }, ...RATE_COLUMNS];

function kindPane({ kind: name }) {
  const kind = latest.cluster.kinds.find(kind => kind.name === name);
  const stored = part('Stored grains', namesView(),
    tag('p', tag('a.more', { href: callsUrl({ kind: name }) }, 'Durable calls and jobs of this kind')));
  if (!kind) return [tag('p', 'No member hosts this kind. To find a grain, type kind/name.'), stored];
  const outcomes = Object.entries(kind.outcomes).map(([outcome, share]) => [capital(spaced(outcome)), percent(share)]);
  const figure = (type, label, value) => tag('div.large', tag('p', dim(label), ' ', value), chart(kind, type, 'pane'));
  return [
    kindFacts(kind, { 'Job steps/s': kind.job_steps > 0 && rounded(kind.job_steps) }),
    part('Methods', kind.methods?.length > 0 ? plainTable('methods', kind.methods, METHOD_COLUMNS, it => it.name, 10)
      : tag('p.dim', 'None has run in the last few seconds.')),
    stored,
    failuresView(kind.failures),
    part('Call outcomes', outcomes.length > 0 ? facts(Object.fromEntries(outcomes))
      : tag('p.dim', 'No recent direct calls.')),
    part('History', tag('div.heading', minutePicker()),
      figure('calls', 'Calls/s', rounded(metric(kind, 'calls'))),
      figure('errors', 'Errors', errorShare(metric(kind, 'errors'))),
      figure('latency', 'Latency', latencies(kind))),
  ];
}

function failuresView(failures) {
  const keyOf = it => JSON.stringify([it.kind, it.name, it.method, it.outcome, it.seen_by, it.since]);
  const items = stableOrder('#failures', failures, keyOf).map(failure => tag('li', { key: keyOf(failure) },
    !pane.name && tag('p', grainLink(failure)),
    tag('p', dim(timeTag(failure.at)), ' ', tag('bdi.strong', failure.method), ' ', spaced(failure.outcome),
      failure.times > 1 && dim(`, ${integer(failure.times)} times since `, timeTag(failure.since))),
    quote(failure.text),
    tag('p', failure.advice, dim(' Seen by ', memberLink(failure.seen_by),
      failure.version && [', version ', isolated(failure.version)], '.'))));
  return part('Recent errors', tag('div', { id: 'failures' }, list(items)));
}

