// The storage backend: its summary, and its pane with the view of each member.

const OPERATION_COLUMNS = [{ label: 'Operations', cell: it => it.name }, ...RATE_COLUMNS];

const storageBadge = ({ state }) => badge(state, state === 'failing' ? 'bad' : MARKS[state]?.[0]);
const storageState = storage =>
  [storageBadge(storage), storage.state !== 'ok' && storage.since && dim(' since ', timeTag(storage.since))];

function storageDetails(id, { reads, writes, connections, error }) {
  const rows = [{ name: 'Reads', ...reads }, { name: 'Writes', ...writes }];
  return [
    plainTable(id, rows, OPERATION_COLUMNS, it => it.name),
    connections && tag('p.footnote', dim('Connections in use: '),
      tag('span', { class: connections.in_use >= connections.limit && 'warn strong' },
        `${integer(connections.in_use)} of ${integer(connections.limit)}`)),
    error && quote(error),
  ];
}

const storageView = storage => storage && [
  heading('Storage', tag('span', storageState(storage)), tag('a.more.end', { href: '#view=storage' }, 'By member')),
  storageDetails('operations', storage),
];

function storagePane() {
  const members = latest.cluster.members.filter(member => member.storage);
  if (members.length === 0) return tag('p', 'No member reports a storage backend.');
  const [shown, more] = fold('storage views', members.toSorted((a, b) => isUnwell(b) - isUnwell(a)), 8);
  return [
    tag('p.dim', 'Latencies include the wait for a connection.'),
    shown.map(({ name, storage }, index) => tag('div', { key: name },
      tag('h3', memberLink(name), ' ', storageState(storage)), storageDetails(`operations-${index}`, storage))),
    more,
  ];
}

const isUnwell = member => member.storage.state !== 'ok';

