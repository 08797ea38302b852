// The stored data of a grain, and the names of a kind's stored grains. Both are loaded on demand and not polled.

/** Shows the `text` of a value, because parsing its JSON would round large numbers. */
const valueText = ({ text, is_truncated, bytes }) => [text, is_truncated && dim(` … (${size(bytes)} in total)`)];
/** The same without indentation. A line break in JSON is never part of a string. */
const compactValue = value =>
  valueText(['json', 'protobuf'].includes(value.format) ? { ...value, text: value.text.replace(/\n */g, ' ') } : value);

const noDataAccess = consequence => tag('p.notice', mark('unchecked'), consequence,
  ' You have no data access, which no role includes. To grant it, add ',
  tag('code', `.data_access(${JSON.stringify(latest.session?.user)})`), ' to the node’s ', tag('code', 'Admin'),
  ', or ', tag('code', '.with_data_access()'), ' to the ', tag('code', 'User'), ' of a custom login.');

function loadNames(target) {
  const names = target.names ??= { all: null, next: null };
  loadInto(names, async () => {
    const page = await request(`grains/${encodeURIComponent(target.kind)}?${queryOf({ after: names.next })}`);
    Object.assign(names, { all: [...names.all ?? [], ...page.names], next: page.next });
  });
}

function namesView() {
  if (!latest.session?.has_data_access) return noDataAccess('The names are hidden.');
  const { all, next, isLoading, error } = pane.names ?? {};
  const label = isLoading ? 'Loading…' : all ? 'Show more' : 'Browse the grains';
  return [
    all && tag('ul.names', { id: 'names' }, all.map(name => tag('li', link({ kind: pane.kind, name }, name)))),
    all?.length === 0 && !next && tag('p.dim', 'None is stored.'),
    error && warning(sentence(error.message)),
    (!all || next) && button(all ? '.more' : '.action', label, () => loadNames(pane), { isReady: !isLoading }),
  ];
}

function loadData(target) {
  const data = target.data ??= { stored: null };
  return loadInto(data, async () => { data.stored = await request(`${grainPath(target)}/data`); });
}

function loadRows(target, collection) {
  loadInto(collection, async () => {
    const query = queryOf({ collection: collection.name, after: collection.next, limit: 100 });
    const [page] = (await request(`${grainPath(target)}/data?${query}`)).collections;
    Object.assign(collection, { rows: [...collection.rows, ...page?.rows ?? []], next: page?.next });
  });
}

function stateView(state) {
  if (!state) return tag('p.dim', 'No state is stored.');
  const schema = state.schema ? `, schema version ${state.schema}` : '';
  return [
    tag('p', tag('span.strong', 'State'), dim(` ${state.format}, ${size(state.bytes)}${schema}`)),
    tag('blockquote.tall', valueText(state)),
    state.format === 'protobuf' && tag('p.dim', 'The keys are field numbers. No schema is stored: types are guessed.'),
  ];
}

function collectionView(collection) {
  const { name, rows, next, isLoading, error } = collection;
  const row = ({ key, key_hex, value }) => tag('li.row', { key: key_hex },
    tag('bdi.code.strong', { title: key_hex }, key), tag('bdi.code', compactValue(value)));
  return tag('div.collection', { key: name },
    tag('p', tag('bdi.strong', name), dim(' collection, ', count(collection.count, 'row'))),
    tag('ul', rows.map(row)),
    error && warning(sentence(error.message)),
    next && button('.more', 'Show more rows', () => loadRows(pane, collection), { isReady: !isLoading }));
}

const STORED_ITEMS = {
  waiting: 'Waiting calls', scheduled: 'Scheduled calls', refused: 'Dead letters', jobs: 'Jobs',
  replies: 'Stored replies', reminders: 'Reminders',
};

/** The counts that are not zero, by their labels. */
const storedCounts = counts => Object.fromEntries(
  Object.entries(STORED_ITEMS).map(([field, label]) => [label, counts?.[field] > 0 && integer(counts[field])]));

function dataView() {
  if (!latest.session?.has_data_access) return noDataAccess('Its state and collections are hidden.');
  const { stored, isLoading, error } = pane.data ?? {};
  return tag('div', { id: 'data' },
    tag('p.above', button('.action', stored ? 'Reload the data' : 'Show the data', () => loadData(pane),
      { isReady: !isLoading }), stored && dim('\u2002as of ', timeTag(stored.at), ' UTC')),
    error && warning(sentence(error.message)),
    stored && [stateView(stored.state), stored.collections.map(collectionView), facts(storedCounts(stored.counts))]);
}

