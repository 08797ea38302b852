// The waits and the steps of a job in the list of calls. The steps are loaded on demand and not polled.

const jobPath = job => `${grainPath(job)}/jobs/${job.id}`;

const statusBadge = call => badge(call.is_sleeping ? 'sleeping' : call.status);

const deadlineText = time => (time ? ['until ', timeTag(time, `${time.slice(0, 10)} ${clock(time)} UTC`)]
  : 'without a timeout');

function waitView(job, wait) {
  const { step, until, has_condition: hasCondition } = wait;
  const label = hasCondition === false ? 'End the sleep' : 'End the wait';
  return tag('p.wait', hasCondition ? 'Waits for the condition ' : hasCondition === false ? 'Sleeps in ' : 'Waits in ',
    tag('bdi.strong', step), ' ', deadlineText(until),
    until && elapsed(until) < 0 && dim(' (', fromNow(until), ')'), ' ',
    until && button('.action', label, () => confirmWake(job, wait, label),
      { 'aria-label': `${label} ${step}: ${job.method} to ${job.kind}/${job.name}` }));
}

function confirmWake(job, { index }, label) {
  const path = `${jobPath(job)}/wake?${queryOf({ index })}`;
  openConfirmation({
    title: `${label}?`, path, pathFor: () => path, isEmpty: () => false, label: () => label, details: () => null,
  });
}

function loadSteps(job) {
  const journal = job.journal ??= { steps: [], next: null };
  loadInto(journal, async () => {
    const page = await request(`${jobPath(job)}?${queryOf({ after: journal.next })}`);
    Object.assign(journal, { steps: [...journal.steps, ...page.steps], next: page.next });
    Object.assign(job, page.job);
  });
}

const stepsButton = job => button('.action', 'Steps',
  () => (job.journal ? choose({ journal: null }, job) : loadSteps(job)),
  { 'aria-expanded': Boolean(job.journal), 'aria-label': `Steps: ${job.method} to ${job.kind}/${job.name}` });

const stepItem = ({ index, step, number, event, until, result }) => tag('li.step', { key: index },
  dim(index), tag('p', tag('bdi.strong', step), number > 1 && dim(` #${number}`)),
  tag('p', tag('span', { class: event === 'refused' ? 'bad' : 'dim' }, spaced(event)),
    event === 'wait_began' && dim(', ', deadlineText(until)),
    result && result.text !== 'null' && [' ', tag('bdi.code', compactValue(result))]));

function journalView(job) {
  const { steps, next, isLoading, error } = job.journal;
  return tag('div.journal',
    tag('ul', { 'aria-label': 'Recorded steps' }, steps.map(stepItem)),
    error && warning(`Cannot list the steps: ${error.message}`),
    isLoading && tag('p.dim', 'Loading…'),
    next && button('.more', 'Show more steps', () => loadSteps(job), { isReady: !isLoading }));
}
