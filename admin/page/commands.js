// Commands. Those that change stored data have a dialog with a preview; the others are part of their pane.

/** The last command of each pane, by pane key. A command continues after its pane is closed. */
const commands = new Map();

/** The command that a pane offers. If it is unavailable, `obstacle` gives the reason and no plan is requested. */
function offer({ member, grain }) {
  if (grain) {
    const obstacle = grain.unanswered ? 'Its owner is not responding.' : !grain.activation && 'It is not active.';
    return { label: 'Deactivate', path: `${grainPath(grain)}/end`, obstacle };
  }
  const state = latest.cluster?.members.find(({ name }) => name === member)?.state ?? 'not a member';
  const path = `members/${encodeURIComponent(member)}`;
  if (state === 'drained') return { label: 'Resume hosting', path: `${path}/host` };
  const obstacle = state !== 'up' && `Not available while it is ${state}.`;
  return { label: 'Drain', path: `${path}/drain`, obstacle };
}

function commandView() {
  const last = commands.get(pane.key);
  const command = last?.isRunning ? last : offer(pane);
  const plan = !command.obstacle && pane.plan?.path === command.path ? pane.plan : null;
  const mayOperate = latest.session?.may_operate;
  const isReady = mayOperate && plan?.isPossible && !command.isRunning && !latest.isStale;
  const run = () => runCommand(pane.key, command, byId('reason'));
  return part('Actions', tag('div.command',
    mayOperate && tag('input.field', {
      id: 'reason', 'aria-label': 'Reason', placeholder: 'Reason, for the event log', autocomplete: 'off',
    }),
    button('.action.primary', command.label, run, { isReady, 'aria-describedby': 'plan' }),
    tag('p.dim', { id: 'plan' }, withAddresses(command.obstacle || plan?.text || 'Loading the plan…')),
    tag('p', { id: 'result', role: 'status' }, last && [mark(last.mark), last.text],
      mayOperate === false && 'You have read-only access.')));
}

async function runCommand(key, command, reason) {
  const why = reason.value;
  commands.set(key, { ...command, isRunning: true, mark: 'draining', text: 'In progress…' });
  drawPane();
  const outcome = await post(command.path, why);
  commands.set(key, outcome);
  if (outcome.isDone && reason.value === why) reason.value = '';
  if (pane?.key === key) pane.plan = null;
  drawPane();
  await pollCluster();
  pollPane();
}

// Confirmations

/**
 * The command that is being confirmed. `path` has its dry run, and `pathFor` turns that `preview` into the path of the
 * command. If it has a `name`, the user has to type that.
 */
let confirmation = null;

function confirmCalls(command, filter) {
  const [isRetry, isOne] = [command === 'retry', Boolean(filter.id)];
  const verb = isRetry ? 'Retry' : 'Discard';
  openConfirmation({
    title: `${verb} ${isOne ? 'this call' : 'all matching calls'}?`,
    path: `calls/${command}?${queryOf(filter)}`,
    // Calls that arrive after the preview are left alone, since nobody has seen them.
    pathFor: ({ until }) => `calls/${command}?${queryOf({ ...filter, until })}`,
    isDestructive: !isRetry,
    isEmpty: preview => preview.count === 0 && !preview.is_partial,
    label: preview => (preview && !preview.is_partial ? `${verb} ${count(preview.count, 'call')}` : verb),
    details: ({ calls, count: matches }) => [
      tag('ul', calls.map(call => tag('li', callTarget(call), ' ', statusBadge(call),
        call.message && tag('p.code.dim.clamped', { dir: 'auto' }, compactValue(call.message))))),
      matches > calls.length && tag('p.dim', `and ${integer(matches - calls.length)} more`),
    ],
  });
}

function confirmErase(grain) {
  const path = `${grainPath(grain)}/erase`;
  openConfirmation({
    title: ['Erase ', isolated(`${grain.kind}/${grain.name}`), '?'],
    path,
    pathFor: () => path,
    name: escaped(grain.name).replaceAll('\n', '\\n'),
    isDestructive: true,
    isEmpty: preview => preview.is_empty,
    label: () => 'Erase permanently',
    details: ({ state_bytes, collections, counts }) => facts({
      'State': state_bytes != null && size(state_bytes),
      'Collections': collections.length > 0
        && collections.map(it => tag('p', isolated(it.name), ': ', count(it.count, 'row'))),
      ...storedCounts(counts),
    }),
  });
}

function openConfirmation(command) {
  const opened = confirmation = { ...command, origin: pane, typed: '', preview: null, outcome: null };
  loadInto(opened, async () => { opened.preview = await request(opened.path); });
  byId('confirm').showModal();
  byId('confirm-title').focus();
}

function closeConfirmation() {
  confirmation = null;
  byId('confirm').close();
  drawConfirmation();
}

async function runConfirmed(command) {
  const { origin, preview } = command;
  command.isRunning = true;
  origin.outcome = command.outcome = { mark: 'draining', text: 'In progress…' };
  draw();
  const why = byId('confirm-reason').value;
  origin.outcome = command.outcome = await post(command.pathFor(preview), why, preview.seconds);
  command.isRunning = false;
  if (command === confirmation && command.outcome.isDone) {
    closeConfirmation();
    // The button that had the focus is about to disappear with its call.
    byId('outcome')?.focus();
  }
  draw();
  if (origin === pane) reloadPane();
  pollCluster();
}

/** The outcome of the last command that was confirmed in this pane. */
const outcomeView = () => tag('p', { id: 'outcome', role: 'status', tabindex: -1, class: pane.outcome && 'notice' },
  pane.outcome && [mark(pane.outcome.mark), isolated(pane.outcome.text)]);

function drawConfirmation() {
  const command = confirmation;
  if (!command) return patch(byId('confirm'));
  const { preview, error, outcome, name, isDestructive } = command;
  const obstacle = !latest.session?.may_operate ? warning('You have read-only access.')
    : isDestructive && !latest.session.has_data_access && noDataAccess('This deletes stored data.');
  const isPossible = preview && !obstacle && !command.isEmpty(preview);
  const isReady = Boolean(isPossible) && !command.isRunning && (name == null || command.typed === name);
  const field = (label, attributes) => tag('label', label,
    tag('input.field', { autocomplete: 'off', autocapitalize: 'off', spellcheck: false, ...attributes }));
  patch(byId('confirm'),
    tag('h2', { id: 'confirm-title', tabindex: -1 }, command.title),
    tag('div', { id: 'preview', role: 'status' },
      preview ? tag('p', isolated(preview.text))
        : error ? warning(`Not available: ${error.message}`) : tag('p.dim', 'Loading the preview…')),
    preview && tag('div', command.details(preview)),
    obstacle,
    isPossible && field('Reason, for the event log', { id: 'confirm-reason' }),
    isPossible && name != null && field(['To confirm, type ', tag('bdi.code.strong', name)],
      { id: 'confirm-name', oninput: event => choose({ typed: event.target.value }, command) }),
    tag('p', { role: 'status' }, outcome && [mark(outcome.mark), isolated(outcome.text)]),
    tag('div.actions', button('.action', command.isRunning ? 'Close' : 'Cancel', closeConfirmation),
      button(isDestructive ? '.action.danger' : '.action.primary', command.label(preview), () => runConfirmed(command),
        { isReady, id: 'confirm-run' })));
}

