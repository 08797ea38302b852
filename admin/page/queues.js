// The queues of jobs: their groups on the overview, and those of one grain in its pane, which are loaded on demand.

const LIMIT_TEXTS = new Map([
  ['paused', 'paused'],
  ['paused_by_operator', 'paused (operator)'],
  ['limit_failed', 'job_limit has failed'],
  ['crashed', 'paused (its jobs crash)'],
  ['open_jobs', 'too many open jobs'],
]);

function limitView({ limit, limit_of: limitOf }) {
  if (!limit) return dim('–');
  const tone = ['limit_failed', 'crashed'].includes(limit) ? 'bad' : LIMIT_TEXTS.has(limit) && 'warn';
  return [tag('span', { class: tone }, LIMIT_TEXTS.get(limit) ?? limit), limitOf === 'grain' && dim(' (grain)')];
}

const oldestJob = ({ since }) => (since ? age(since) : '–');

const QUEUE_GROUP_COLUMNS = [{
  label: 'Queued jobs, and the grain with the oldest',
  class: 'member',
  cell: it => (it.kind == null ? dim('other kinds') : it.name == null ? kindLink(it.kind) : grainLink(it)),
},
{ label: 'Waits for', cell: limitView },
{ label: 'Queues', class: 'wide', cell: it => integer(it.queues) },
{ label: 'Oldest', cell: oldestJob },
{ label: 'Count', cell: it => integer(it.queued) }];

const queueGroupsView = groups => groups?.length > 0
  && plainTable('queue-groups', groups, QUEUE_GROUP_COLUMNS, it => JSON.stringify([it.kind, it.limit]));

function loadQueues(target) {
  const listed = target.queues = { rows: target.queues?.rows ?? [], next: null };
  return continueQueues(target, listed, []);
}

function continueQueues({ kind, name }, listed, earlier) {
  return loadInto(listed, async () => {
    const page = await request(`queues?${queryOf({ kind, name, after: listed.next })}`);
    Object.assign(listed, { rows: [...earlier, ...page.queues], next: page.next });
  });
}

function queueButton(row, label, command, options) {
  const query = row.queue == null ? '' : `?queue=${encodeURIComponent(row.queue)}`;
  const path = `${grainPath(row)}/${command}${query}`;
  const confirm = () => openConfirmation({
    title: `${label} these jobs?`,
    path,
    pathFor: () => path,
    isEmpty: () => false,
    label: () => label,
    details: () => null,
    ...options,
  });
  return button('.action', label, confirm, { 'aria-label': `${label} ${row.queue ?? 'all jobs'}` });
}

function queueButtons(row) {
  if (!row.is_whole_grain && row.queue == null) return row.is_paused && queueButton(row, 'Resume', 'resume');
  const isEmpty = ({ queued, open }) => queued + open === 0;
  return [
    row.is_paused ? queueButton(row, 'Resume', 'resume') : queueButton(row, 'Pause', 'pause'),
    !isEmpty(row) && [' ', queueButton(row, 'Discard', 'discard-jobs', { isDestructive: true, isEmpty })],
  ];
}

function queueName(row) {
  if (row.is_whole_grain) return tag('span.strong', 'All jobs');
  return row.queue == null ? dim('default') : breakable(row.queue);
}

const QUEUE_COLUMNS = [{
  label: 'Queue',
  class: 'member',
  cell: it => [queueName(it), it.limit && tag('p', limitView(it))],
},
{ label: 'Queued', cell: it => integer(it.queued) },
{ label: 'Open', cell: it => integer(it.open) },
{ label: 'Oldest', cell: oldestJob },
{ label: 'Action', cell: queueButtons }];

/** Nothing for a grain without jobs or a pause. */
function queuesView(target) {
  const { rows, next, isLoading, error } = target.queues;
  if (rows.length <= 1 && !rows[0]?.is_paused && !error) return null;
  const showMore = () => continueQueues(target, target.queues, rows);
  return part(['Queues and their limits', button('.more.end', 'Refresh', () => loadQueues(target))],
    plainTable('queues', rows, QUEUE_COLUMNS, it => JSON.stringify([it.is_whole_grain, it.queue])),
    error && warning(`Cannot list the queues: ${error.message}`),
    next && button('.more', 'Show more queues', showMore, { isReady: !isLoading }));
}

