// The grains that stand out: those with a long call, the hottest and the slowest.

const grainKey = ({ kind, name }) => JSON.stringify([kind, name]);
const hasCondition = (grain, condition) =>
  latest.cluster.problems.some(it => it.condition === condition && grainKey(it.see ?? {}) === grainKey(grain));
const flaggedGrain = (grain, condition) => [hasCondition(grain, condition) && mark('warn'), grainLink(grain)];
const runningMethod = ({ method, step }) => [tag('bdi.strong', method), step != null && dim(', step ', isolated(step))];

const RUNNING_COLUMNS = [
  { label: 'Running now', cell: it => [flaggedGrain(it, 'stuck'), ' ', runningMethod(it)] },
  { label: 'Member', class: 'wide address', cell: it => memberLink(it.member) },
  { label: 'For', cell: it => duration(it.ms, integer) },
];
const HOTTEST_COLUMNS = [
  { label: 'Hottest', cell: it => flaggedGrain(it, 'hot_grain') },
  { label: 'Calls/s', cell: it => rounded(it.calls) },
  { label: 'Of its kind', class: 'share', cell: it => percent(it.share) },
];
const SLOWEST_COLUMNS = [
  { label: 'Slowest in the last minute', cell: it => [grainLink(it), ' ', dim(isolated(it.method))] },
  { label: 'Took', class: 'share', cell: it => duration(it.ms) },
];

function activityView(cluster) {
  const [running, hottest, slowest] = [cluster.running ?? [], cluster.hottest ?? [], cluster.slowest ?? []];
  if (running.length + hottest.length + slowest.length === 0) return null;
  const runningKey = it => JSON.stringify([it.kind, it.name, it.method, it.step, it.since]);
  const ranking = (id, rows, columns) => tag('div', rows.length > 0 && plainTable(id, rows, columns, grainKey, 3));
  return [
    heading('Grains', running.length === 0 && dim('no long call is running')),
    running.length > 0 && tag('div.above', plainTable('running', running, RUNNING_COLUMNS, runningKey, 3)),
    tag('div.halves', ranking('hottest', hottest, HOTTEST_COLUMNS), ranking('slowest', slowest, SLOWEST_COLUMNS)),
  ];
}

