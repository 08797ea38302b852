// Members, clients and versions.

/** The load at which a value is highlighted. */
const HIGH_LOAD = 0.85;

const urgency = member => (hasProblem('member', member) ? 1 : 0) + (member.state === 'up' ? 0 : 2);
const lastPause = ({ pause }) => (pause ? [duration(pause.ms), dim(', ', age(pause.at), '\xa0ago')] : '–');

const memberName = member => [
  mark(member.state), memberLink(member.name), ' ', member.state !== 'up' && badge(member.state),
  member.why && tag('p.dim.clamped', sentence(member.why)),
];

const loadBar = ({ load }) => (load == null ? '–' : tag('span.load', { class: load >= HIGH_LOAD && 'warn strong' },
  tag('svg', { viewBox: '0 0 40 4', 'aria-hidden': true }, tag('path', { d: `M0 0h${load * 40}v4H0z` })),
  tag('span', `${integer(load * 100)}\xa0%`)));

/** `callsOf` selects the calls whose rate and errors are shown. */
const nodeColumns = (callsOf, label, hint) => [
  { label: 'Name', class: 'member', hint: 'Problems first', rank: urgency, cell: memberName },
  { label: 'Since', class: 'wide', rank: it => it.since ?? '', cell: it => (it.since ? age(it.since) : '–') },
  { label: 'Version', class: 'wide', rank: it => it.version ?? '', cell: it => isolated(it.version || '–') },
  { label: 'Grains', rank: it => it.grains, cell: it => integer(it.grains) },
  { label: 'Load', class: 'medium', rank: it => it.load, cell: loadBar },
  { label, class: 'wide medium', rank: it => callsOf(it)?.calls, cell: it => rounded(callsOf(it)?.calls) },
  { label: 'Errors', hint, rank: it => callsOf(it)?.errors, cell: it => errorShare(callsOf(it)?.errors) },
  { label: 'Last stall', class: 'wide long', rank: it => it.pause?.ms, cell: lastPause },
];
const MEMBER_COLUMNS = nodeColumns(member => member.served, 'Calls run/s', 'Calls that fail in its grains');
const CLIENT_COLUMNS = nodeColumns(client => client, 'Calls made/s', 'Outgoing calls that fail')
  .filter(column => column.label !== 'Grains');

function membersView(section, members, columns) {
  const tally = (field, word) => [...Map.groupBy(members.filter(it => it[field]), it => it[field])]
    .map(([value, group]) => `${group.length} ${word}${value}`).join(', ');
  const limit = Math.max(12, members.filter(urgency).length);
  return [
    heading(capital(section), dim(tally('state', '')), dim(tally('version', 'on version '))),
    table(section, members, columns, limit),
  ];
}

const VERSION_COLUMNS = [
  { label: 'Version', cell: it => tag('bdi.strong', it.version || 'not set') },
  { label: 'Members', class: 'medium', cell: it => integer(it.members) },
  { label: 'Calls run/s', class: 'wide medium', cell: it => rounded(it.calls) },
  { label: 'Errors', cell: it => errorShare(it.errors) },
  { label: '', class: 'wide long', cell: () => null },
];

/** Shown only while the members run different versions. */
const versionsView = versions => versions?.length > 1
  && [heading('Errors by version'), plainTable('version-list', versions, VERSION_COLUMNS, it => it.version)];

function memberPane({ member: name }) {
  const member = nodeNamed(name);
  const events = latest.cluster.events.filter(event => event.who === name).slice(0, 8);
  const failures = latest.cluster.kinds.flatMap(kind => kind.failures).filter(failure => failure.seen_by === name);
  return [
    member ? memberFacts(member) : tag('p', 'No current member has this address.'),
    (latest.cluster.members.includes(member) || commands.has(pane.key)) && commandView(),
    failures.length > 0 && failuresView(failures.slice(0, 4)),
    events.length > 0 && part('Events', tag('ul.events', events.map(eventItem))),
  ];
}

const rateText = ({ calls, errors }) => (calls == null ? '–' : [rounded(calls), '/s; ', errorShare(errors), ' fail']);

const memberFacts = member => [
  tag('p', mark(member.state), badge(member.state), member.since && dim(' for ', age(member.since))),
  member.why && tag('p.dim', sentence(member.why)),
  facts({
    'Version': isolated(member.version || '–'),
    'Grains': integer(member.grains),
    'Load': loadBar(member),
    'Calls run': member.served && rateText(member.served),
    'Calls made': rateText(member),
    'Storage': member.storage && link({ view: 'storage' }, member.storage.state),
    'Last stall': lastPause(member),
    'Hosts': member.kinds.length > 0 ? member.kinds.map((kind, index) => [index > 0 && ', ', kindLink(kind)]) : '–',
    'Id': tag('code.id', member.id),
  }),
];

