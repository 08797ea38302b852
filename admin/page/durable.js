// The counts of durable calls and jobs on the overview.

const STATUSES = ['refused', 'failing', 'waiting', 'scheduled', 'running'];
const statusLabel = status => (status === 'running' ? 'Running or sleeping' : capital(status));
const isTrouble = status => status === 'refused' || status === 'failing';
const oldest = ({ since, status }) => (since && status !== 'scheduled' ? age(since) : '–');

const groupTarget = ({ kind, method, job }) => (kind == null ? dim('other kinds and methods')
  : [kindLink(kind), ' ', tag('bdi.strong', method), job && dim(' job')]);

const GROUP_COLUMNS = [{
  label: 'Kind, method and error',
  class: 'member',
  cell: group => [mark(group.status), groupTarget(group), ' ',
    badge(group.sleeping === group.count ? 'sleeping' : group.status),
    group.sleeping > 0 && group.sleeping < group.count && dim(` ${integer(group.sleeping)} sleeping`),
    group.error && tag('p.dim.clamped', isolated(group.error))],
},
{ label: 'Attempts', class: 'wide', cell: group => (group.attempts ? integer(group.attempts) : '–') },
{ label: 'Oldest', cell: oldest },
{ label: 'Count', cell: group => tag('a', { href: callsUrl(group.filter) }, integer(group.count)) }];

function trendText({ trend, change }) {
  if (!trend) return dim('trend not known yet');
  if (trend === 'steady') return tag('span.warn', 'steady');
  const text = `${trend} by ${rounded(Math.abs(change))}/s`;
  return trend === 'shrinking' ? text : tag('span.bad', text);
}

const BACKLOG_COLUMNS = [
  { label: 'Backlog', class: 'member', cell: it => [mark('warn'), grainLink(it), ' ', trendText(it)] },
  { label: 'Oldest', cell: oldest },
  {
    label: 'Count',
    cell: it => tag('a', { href: callsUrl({ status: 'waiting', kind: it.kind, name: it.name }) }, integer(it.count)),
  },
];

const TOPIC_COLUMNS = [{
  label: 'Topic and slowest subscriber',
  class: 'member',
  cell: it => [mark('warn'), tag('bdi.strong', it.topic), dim(' to '), grainLink(it)],
},
{ label: 'Oldest', cell: oldest },
{ label: 'Count', cell: it => integer(it.count) }];

function durableView(counts) {
  if (!counts) return null;
  const tile = status => {
    const tone = isTrouble(status) && counts[status] > 0 && MARKS[status][0];
    // A zero means nothing until all calls are counted.
    const number = counts.at || counts[status] > 0 ? counts[status] : null;
    const sleeping = status === 'running' && counts.sleeping > 0 && counts.sleeping;
    return tag('a.tile', { href: callsUrl({ status }), class: tone }, dim(capital(status)),
      tag('b', integer(sleeping ? number - sleeping : number)), sleeping && dim(`${integer(sleeping)} sleeping`));
  };
  const [groups, backlogs] = [counts.groups ?? [], counts.backlogs ?? []];
  const troubled = groups.filter(group => isTrouble(group.status));
  const isOpen = Boolean(choice.unfolded.groups);
  const shown = isOpen ? groups : troubled.slice(0, 6);
  const keyOf = it => JSON.stringify([it.status, it.job, it.kind, it.method, it.error]);
  const toggle = () => choose({ groups: !isOpen }, choice.unfolded);
  return [
    heading('Durable calls and jobs', dim(counts.at ? ['counted ', age(counts.at), ' ago'] : 'still counting'),
      groups.length > Math.min(troubled.length, 6)
        && button('.more.end', isOpen ? 'Show fewer groups' : 'Show all groups', toggle, { 'aria-expanded': isOpen })),
    tag('div.tiles', STATUSES.map(tile)),
    shown.length > 0 && plainTable('groups', shown, GROUP_COLUMNS, keyOf),
    backlogs.length > 0 && plainTable('backlogs', backlogs, BACKLOG_COLUMNS, grainKey),
    counts.topics?.length > 0 && plainTable('topics', counts.topics, TOPIC_COLUMNS, it => it.topic),
    queueGroupsView(counts.queues),
  ];
}

