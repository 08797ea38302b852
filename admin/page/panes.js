// The detail pane of a member, kind or grain. The URL fragment identifies it, so links work and Back closes it.

/** The open pane: its subject (`member`, `kind`, `name`), and the `grain`, `error` and `plan` loaded for it. */
let pane = null;
/** The last command of each pane, by pane key. A command continues after its pane is closed. */
const commands = new Map();

const nodeNamed = name => [...latest.cluster.members, ...latest.cluster.clients].find(node => node.name === name);
const grainPath = ({ kind, name }) => `grains/${encodeURIComponent(kind)}/${encodeURIComponent(name)}`;
const part = (title, ...content) => [tag('h3', title), content];
const list = items => (items.length > 0 ? tag('ul', items) : tag('p.dim', 'None.'));
const warning = text => tag('p.notice', mark('warn'), isolated(text));

function drawPane() {
  if (!pane) return patch(byId('pane'));
  const { key, member, kind, name } = pane;
  const isClient = latest.cluster?.clients.some(client => client.name === member);
  const [type, title, view] = member ? [isClient ? 'Client' : 'Member', member, memberPane]
    : name ? ['Grain', `${kind}/${name}`, grainPane]
    : ['Kind', kind, kindPane];
  patch(byId('pane'), tag('div', { key },
    tag('div.heading', dim(type), tag('button.more', { onclick: closePane }, 'Close')),
    tag('h2', { id: 'pane-title', tabindex: -1 }, isolated(title)),
    (latest.isStale || !latest.cluster) && warning(headline()[1]),
    latest.cluster && view(pane)));
}

function memberPane({ member: name }) {
  const member = nodeNamed(name);
  const events = latest.cluster.events.filter(event => event.who === name).slice(0, 8);
  return [
    member ? memberFacts(member) : tag('p', 'No current member has this address.'),
    (latest.cluster.members.includes(member) || commands.has(pane.key)) && commandView(),
    events.length > 0 && part('Events', tag('ul.events', events.map(eventItem))),
  ];
}

const memberFacts = member => [
  tag('p', mark(member.state), stateWord(member), member.since && dim(' for ', age(member.since))),
  member.why && tag('p.dim', sentence(member.why)),
  facts({
    'Version': isolated(member.version || '–'),
    'Grains': integer(member.grains),
    'Load': loadBar(member),
    'Calls made': member.calls == null ? '–' : [rounded(member.calls), '/s; ', errorShare(member.errors), ' fail'],
    'Last stall': lastPause(member),
    'Hosts': member.kinds.length > 0 ? member.kinds.map((kind, index) => [index > 0 && ', ', kindLink(kind)]) : '–',
    'Id': member.id,
  }),
];

function kindPane({ kind: name }) {
  const kind = latest.cluster.kinds.find(kind => kind.name === name);
  if (!kind) return tag('p', 'No member hosts this kind. To find a grain, type kind/name.');
  const outcomes = Object.entries(kind.outcomes).map(([outcome, share]) => [capital(spaced(outcome)), percent(share)]);
  return [
    kindFacts(kind),
    part('Call outcomes', outcomes.length > 0 ? facts(Object.fromEntries(outcomes)) : tag('p.dim', 'No calls.')),
    failuresView(kind.failures),
  ];
}

function failuresView(failures) {
  const keyOf = it => JSON.stringify([it.kind, it.name, it.method, it.outcome, it.seen_by, it.since]);
  const items = stableOrder('#failures', failures, keyOf).map(failure => tag('li', { key: keyOf(failure) },
    !pane.name && tag('p', grainLink(failure)),
    tag('p', dim(timeTag(failure.at)), ' ', tag('bdi.strong', failure.method), ' ', spaced(failure.outcome),
      failure.times > 1 && dim(`, ${integer(failure.times)} times since `, timeTag(failure.since))),
    tag('blockquote', { dir: 'auto' }, failure.text),
    tag('p', failure.advice, dim(' Seen by ', memberLink(failure.seen_by), '.'))));
  return part('Recent errors', tag('div', { id: 'failures' }, list(items)));
}

const dueText = time =>
  timeTag(time, `${elapsed(time) > 0 ? 'overdue by' : 'due in'} ${duration(Math.abs(elapsed(time)))}`);

const reminderItem = ({ method, due, every_ms }) =>
  tag('li', tag('bdi.strong', method), dim(every_ms ? ` every ${duration(every_ms)}, ` : ' once, ', dueText(due)));

const storedCallItem = call => tag('li',
  tag('bdi.strong', call.method), ' to ', grainLink(call),
  dim(', ', dueText(call.due), call.failures > 0 && `, after ${count(call.failures, 'failure')}`),
  call.refusal && tag('blockquote', { dir: 'auto' }, call.refusal));

function grainPane({ grain, error }) {
  if (!grain) return error ? warning(sentence(error.message)) : tag('p.dim', 'Loading…');
  const { member, activation, before, unanswered, storage_error } = grain;
  const where = unanswered ? 'Owned by ' : activation ? 'Active on ' : 'Not active. The next call activates it on ';
  return [
    error && warning(`No data since ${clock(grain.at)} UTC: ${error.message}`),
    member && tag('p', where, memberLink(member), activation && dim(' for ', age(activation.since))),
    unanswered && warning(sentence(unanswered)),
    activation && facts({
      'Mailbox': `${integer(activation.waiting)} of ${integer(activation.mailbox)}`,
      'Status': activation.busy ? 'processing a message' : 'idle',
      'Epoch': activation.epoch,
    }),
    part('Placement', tag('p', grain.why,
      before && [' It belonged to ', memberLink(before.member), ' until ', timeTag(before.until), `: ${before.why}.`])),
    failuresView(grain.failures),
    storage_error && warning(`Cannot read its reminders and durable calls: ${storage_error}`),
    !unanswered && !storage_error && [
      part('Reminders', list(grain.reminders.map(reminderItem))),
      part('Durable calls', list(grain.stored_calls.map(storedCallItem))),
    ],
    commandView(),
  ];
}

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
  const onclick = () => isReady && runCommand(pane.key, command, byId('reason'));
  // Ignore key repeat: holding Enter would issue the opposite command next.
  const onkeydown = event => { if (event.repeat && event.key === 'Enter') event.preventDefault(); };
  return part('Actions', tag('div.command',
    mayOperate && tag('input.field', {
      id: 'reason', 'aria-label': 'Reason', placeholder: 'Reason, for the event log', autocomplete: 'off',
    }),
    // With `disabled` the button would lose the focus.
    tag('button', { onclick, onkeydown, 'aria-disabled': !isReady, 'aria-describedby': 'plan' }, command.label),
    tag('p.dim', { id: 'plan' }, command.obstacle || plan?.text || 'Loading the plan…'),
    tag('p', { id: 'result', role: 'status' }, last && [mark(last.mark), last.text],
      mayOperate === false && 'You have read-only access.')));
}

