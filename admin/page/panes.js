// The pane of one member, kind or grain. The fragment of the URL names it, so it can be linked, and Back closes it.

/** The open one: its subject (`member`, `kind`, `name`), and the `grain`, `error` and `plan` loaded for it. */
let pane = null;
/** The last order for each pane, by its key. An order goes on when its pane is closed. */
const orders = new Map();

const nodeNamed = name => [...news.cluster.members, ...news.cluster.clients].find(node => node.name === name);
const grainPath = ({ kind, name }) => `grains/${encodeURIComponent(kind)}/${encodeURIComponent(name)}`;
const part = (title, ...content) => [tag('h3', title), content];
const list = items => (items.length > 0 ? tag('ul', items) : tag('p.dim', 'None.'));
const warning = text => tag('p.notice', mark('warn'), isolated(text));

function drawPane() {
  if (!pane) return patch(byId('pane'));
  const { key, member, kind, name } = pane;
  const isClient = news.cluster?.clients.some(client => client.name === member);
  const [type, title, view] = member ? [isClient ? 'Client' : 'Member', member, memberPane]
    : name ? ['Grain', `${kind}/${name}`, grainPane]
    : ['Kind', kind, kindPane];
  patch(byId('pane'), tag('div', { key },
    tag('div.heading', dim(type), tag('button.more', { onclick: closePane }, 'Close')),
    tag('h2', { id: 'pane-title', tabindex: -1 }, isolated(title)),
    (news.isStale || !news.cluster) && warning(headline()[1]),
    news.cluster && view(pane)));
}

function memberPane({ member: name }) {
  const member = nodeNamed(name);
  const events = news.cluster.events.filter(event => event.who === name).slice(0, 8);
  return [
    member ? memberFacts(member) : tag('p', 'No member has this address now.'),
    (news.cluster.members.includes(member) || orders.has(pane.key)) && orderView(),
    events.length > 0 && part('What changed', tag('ul.events', events.map(eventItem))),
  ];
}

const memberFacts = member => [
  tag('p', mark(member.state), stateWord(member), member.since && dim(' for ', age(member.since))),
  member.why && tag('p.dim', sentence(member.why)),
  facts({
    'Version': isolated(member.version || '–'),
    'Grains': whole(member.grains),
    'Load': loadBar(member),
    'Calls made': member.calls == null ? '–' : [rounded(member.calls), '/s; ', errorShare(member.errors), ' fail'],
    'Last pause': lastPause(member),
    'Hosts': member.kinds.length > 0 ? member.kinds.map((kind, index) => [index > 0 && ', ', kindLink(kind)]) : '–',
    'Id': member.id,
  }),
];

function kindPane({ kind: name }) {
  const kind = news.cluster.kinds.find(kind => kind.name === name);
  if (!kind) return tag('p', 'No member hosts this kind. To find a grain, type kind/name.');
  const outcomes = Object.entries(kind.outcomes).map(([outcome, share]) => [capital(spaced(outcome)), percent(share)]);
  return [
    kindFacts(kind),
    part('How its calls end', outcomes.length > 0 ? facts(Object.fromEntries(outcomes)) : tag('p.dim', 'No calls.')),
    failuresView(kind.failures),
  ];
}

function failuresView(failures) {
  const keyOf = it => JSON.stringify([it.kind, it.name, it.method, it.outcome, it.seen_by, it.since]);
  const items = steady('#failures', failures, keyOf).map(failure => tag('li', { key: keyOf(failure) },
    !pane.name && tag('p', grainLink(failure)),
    tag('p', dim(timeTag(failure.at)), ' ', tag('bdi.strong', failure.method), ' ', spaced(failure.outcome),
      failure.times > 1 && dim(`, ${whole(failure.times)} times since `, timeTag(failure.since))),
    tag('blockquote', { dir: 'auto' }, failure.text),
    tag('p', failure.advice, dim(' Seen by ', memberLink(failure.seen_by), '.'))));
  return part('Last errors', tag('div', { id: 'failures' }, list(items)));
}

const dueText = time => timeTag(time, `due ${elapsed(time) > 0 ? 'for' : 'in'} ${duration(Math.abs(elapsed(time)))}`);

const reminderItem = ({ method, due, every_ms }) =>
  tag('li', tag('bdi.strong', method), dim(every_ms ? ` every ${duration(every_ms)}, ` : ' once, ', dueText(due)));

const storedCallItem = call => tag('li',
  tag('bdi.strong', call.method), ' to ', grainLink(call),
  dim(', ', dueText(call.due), call.failures > 0 && `, after ${count(call.failures, 'failure')}`),
  call.refusal && tag('blockquote', { dir: 'auto' }, call.refusal));

function grainPane({ grain, error }) {
  if (!grain) return error ? warning(sentence(error.message)) : tag('p.dim', 'Asking its owner…');
  const { member, activation, before, unanswered, storage_error } = grain;
  const where = unanswered ? 'It belongs to ' : activation ? 'Active on ' : 'Not active. Its next call starts it on ';
  return [
    error && warning(`No news since ${clock(grain.at)} UTC: ${error.message}`),
    member && tag('p', where, memberLink(member), activation && dim(' for ', age(activation.since))),
    unanswered && warning(sentence(unanswered)),
    activation && facts({
      'Mailbox': `${whole(activation.waiting)} of ${whole(activation.mailbox)}`,
      'Now': activation.busy ? 'handles a message' : 'idle',
      'Epoch': activation.epoch,
    }),
    part('Why there', tag('p', grain.why,
      before && [' It belonged to ', memberLink(before.member), ' until ', timeTag(before.until), `: ${before.why}.`])),
    failuresView(grain.failures),
    storage_error && warning(`Its reminders and stored calls could not be read: ${storage_error}`),
    !unanswered && !storage_error && [
      part('Reminders', list(grain.reminders.map(reminderItem))),
      part('Stored calls', list(grain.stored_calls.map(storedCallItem))),
    ],
    orderView(),
  ];
}

/** The order that a pane offers, with an `obstacle` if asking for its plan is pointless. */
function offer({ member, grain }) {
  if (grain) {
    const obstacle = grain.unanswered ? 'Its owner does not answer.' : !grain.activation && 'It is not active.';
    return { title: 'End it', label: 'End activation', path: `${grainPath(grain)}/end`, obstacle };
  }
  const state = news.cluster?.members.find(({ name }) => name === member)?.state ?? 'not a member';
  const path = `members/${encodeURIComponent(member)}`;
  if (state === 'drained') return { title: 'Put it back', label: 'Host again', path: `${path}/host` };
  const obstacle = state !== 'up' && `Not possible while it is ${state}.`;
  return { title: 'Take it out', label: 'Drain', path: `${path}/drain`, obstacle };
}

function orderView() {
  const last = orders.get(pane.key);
  const order = last?.isRunning ? last : offer(pane);
  const plan = !order.obstacle && pane.plan?.path === order.path ? pane.plan : null;
  const mayOperate = news.session?.may_operate;
  const isReady = mayOperate && plan?.isPossible && !order.isRunning && !news.isStale;
  const onclick = () => isReady && carryOut(pane.key, order, byId('reason'));
  // A key that is held down would give the opposite order next.
  const onkeydown = event => { if (event.repeat && event.key === 'Enter') event.preventDefault(); };
  return part(order.title, tag('div.order',
    mayOperate && tag('input.field', {
      id: 'reason', 'aria-label': 'Reason', placeholder: 'Reason, for the others on call', autocomplete: 'off',
    }),
    // With `disabled` the button would lose the focus.
    tag('button', { onclick, onkeydown, 'aria-disabled': !isReady, 'aria-describedby': 'plan' }, order.label),
    tag('p.dim', { id: 'plan' }, order.obstacle || plan?.text || 'Asking what would happen…'),
    tag('p', { id: 'result', role: 'status' }, last && [mark(last.mark), last.text],
      mayOperate === false && 'You may look, but not operate.')));
}

