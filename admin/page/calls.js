// The list of durable calls and jobs. It reads the storage backend, so it is loaded on demand and not polled.

/** The parameters of a filter. The form has no field for the last two, which come from links. */
const FILTER_FIELDS = ['status', 'job', 'kind', 'name', 'method', 'error', 'id', 'until'];
const filterOf = parameters =>
  Object.fromEntries(FILTER_FIELDS.filter(field => parameters[field]).map(field => [field, parameters[field]]));

/** Starts a search for the pane, which replaces its previous one. */
function searchCalls(target, filter, limit) {
  target.search = { filter, limit, calls: [], next: null, at: null };
  return continueSearch(target);
}

/**
 * Loads pages until one has a call. Closing the pane ends the search. A grain's pane loads only one: it has the calls
 * that the grain stores, and the rest of the search reads the schedules of all other grains.
 */
function continueSearch(target) {
  const { search } = target;
  return loadInto(search, async () => {
    let page;
    do {
      page = await request(`calls?${queryOf({ ...search.filter, limit: search.limit, after: search.next })}`);
      // A call whose status has changed can appear on two pages.
      const listed = new Set(search.calls.map(callKey));
      search.calls.push(...page.calls.filter(call => !listed.has(callKey(call))));
      Object.assign(search, { next: page.next, at: search.at ?? page.at });
    } while (page.calls.length === 0 && page.next && target.view === 'calls' && pane === target && target.search === search);
  });
}

const callKey = ({ kind, name, id }) => JSON.stringify([kind, name, id]);
const ago = time => [age(time), ' ago'];
const fromNow = time => timeTag(time, `in ${duration(Math.max(1000, -elapsed(time)), integer)}`);

/** What happens to the call next. Nothing happens to a dead letter, whatever its times are. */
function nextAttemptText({ status, since, next_attempt: next }) {
  if (status === 'refused') return since ? ['dead letter for ', age(since)] : 'dead letter';
  if (status === 'waiting') return since && ['queued for ', age(since)];
  if (!next) return null;
  const isDue = elapsed(next) >= 0;
  if (status === 'failing') return isDue ? 'retry is due' : ['retry ', fromNow(next)];
  return isDue ? ['overdue by ', age(next)] : ['due ', fromNow(next)];
}

const callTarget = call => [tag('bdi.strong', call.method), call.job && dim(' job'), dim(' to '), grainLink(call)];

const origin = ({ topic, sender }) => (topic ? ['the topic ', isolated(topic)] : grainLink(sender));

function callItem(call) {
  const { id, kind, name, status, sender, sent, attempts, error, steps, message, metadata } = call;
  const action = (command, label) => button('.action', label, () => confirmCalls(command, { id, kind, name }),
    { 'aria-label': `${label}: ${call.method} to ${kind}/${name}` });
  const notes = [
    attempts > 0 && count(attempts, 'failed attempt'),
    steps > 0 && count(steps, 'recorded step'),
    call.behind > 0 && `${count(call.behind, 'message')} behind it`,
    call.recurrence && `repeats ${call.recurrence}`,
    call.has_fallback && 'has a fallback',
  ].filter(Boolean);
  const pairs = Object.entries(metadata ?? {}).map(([key, value]) => `${key}: ${value}`);
  return tag('li.call', { key: callKey(call) },
    tag('div', tag('p', callTarget(call)),
      tag('p.dim', sender && ['from ', origin(call)], sender && sent && ', ', sent && ago(sent))),
    tag('div', tag('p', statusBadge(call), ' ', dim(nextAttemptText(call))), tag('p.dim', notes.join(', '))),
    tag('div.details', error && tag('p.error', { dir: 'auto' }, error),
      message && tag('p.code', { dir: 'auto' }, compactValue(message)),
      pairs.length > 0 && tag('p.code.dim', { dir: 'auto' }, pairs.join(', '))),
    tag('div.actions', steps > 0 && stepsButton(call),
      status !== 'running' && action('retry', status === 'scheduled' ? 'Run now' : 'Retry now'),
      action('discard', 'Discard')),
    call.journal && journalView(call),
    call.waits?.map(wait => waitView(call, wait)));
}

function searchResults(target) {
  const { calls, next, isLoading, error } = target.search;
  return [
    calls.length > 0 && tag('div.labels.dim', { 'aria-hidden': true },
      ['Call, sender and age', 'Status', 'Last error and message'].map(label => tag('span', label))),
    tag('ul.calls', calls.map(callItem)),
    error && warning(`Cannot list the calls: ${error.message}`),
    calls.length === 0 && !error && tag('p.dim.footnote', isLoading ? 'Searching…' : next ? 'None so far.' : 'None.'),
    next && (calls.length > 0 || !isLoading) && button('.more', isLoading ? 'Searching…' : 'Show more',
      () => continueSearch(target), { isReady: !isLoading }),
  ];
}

/** What the form holds, even if the user has not searched for it yet. */
const typedFilter = () => filterOf({ ...pane.filter, ...Object.fromEntries(new FormData(byId('filter'))) });

/** Shows the calls for what the form holds, with these changes. */
function applyFilter(changes) {
  const filter = { ...typedFilter(), ...changes };
  if (callsUrl(filterOf(filter)) === callsUrl(pane.filter)) searchCalls(pane, pane.filter);
  else location.hash = callsUrl(filterOf(filter));
}

function filterForm(filter) {
  const chip = (field, value, label) =>
    button('', label, () => applyFilter({ [field]: value }), { 'aria-pressed': (filter[field] ?? null) === value });
  const input = (name, label) => tag('label', dim(label), tag('input.field', {
    name, value: filter[name] ?? '', autocomplete: 'off', autocapitalize: 'off', spellcheck: false,
  }));
  const removable = (field, text) => filter[field] && button('', [text, isolated(filter[field]), ' ×'],
    () => applyFilter({ [field]: null }), { 'aria-pressed': true });
  const onsubmit = event => {
    event.preventDefault();
    applyFilter({});
  };
  return tag('form', { id: 'filter', onsubmit },
    tag('div.switches',
      tag('div.chips', { role: 'group', 'aria-label': 'Status' },
        chip('status', null, 'Any status'), STATUSES.map(status => chip('status', status, statusLabel(status)))),
      tag('div.chips', { role: 'group', 'aria-label': 'Type' },
        chip('job', null, 'Both'), chip('job', 'false', 'Calls'), chip('job', 'true', 'Jobs')),
      tag('div.chips', removable('id', 'Id '), removable('until', 'Until '))),
    tag('div.fields', input('kind', 'Kind'), input('name', 'Name'), input('method', 'Method'),
      input('error', 'Error contains'), tag('button.action', 'Search')));
}

function callsPane(target) {
  const { filter, search } = target;
  const isSpecific = Boolean(filter.status || filter.id);
  const all = (command, label) => button('.action', label, () => confirmCalls(command, typedFilter()),
    { isReady: isSpecific && search.calls.length > 0 });
  const listed = `${integer(search.calls.length)} listed${search.next ? ', and more may match' : ''}`;
  return [
    filterForm(filter),
    tag('div.toolbar',
      tag('p', search.at && [tag('span.strong', listed), dim(', as of ', timeTag(search.at), ' UTC. ')],
        button('.more', 'Refresh', () => searchCalls(target, filter))),
      !isSpecific && dim('Select a status to act on all that match.'),
      tag('div.actions', filter.status !== 'running' && all('retry', 'Retry all that match…'),
        all('discard', 'Discard all that match…'))),
    outcomeView(),
    latest.session?.has_data_access === false && search.calls.length > 0 && noDataAccess('Messages are hidden.'),
    searchResults(target),
  ];
}

