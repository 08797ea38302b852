// The pane of a grain.

/** The number of its durable calls that a grain's pane lists at first. */
const CALLS_OF_A_GRAIN = 5;

const searchCallsOf = target => searchCalls(target, { kind: target.kind, name: target.name }, CALLS_OF_A_GRAIN);

const dueText = time =>
  timeTag(time, `${elapsed(time) > 0 ? 'overdue by' : 'due in'} ${duration(Math.abs(elapsed(time)))}`);

const reminderItem = ({ method, due, every_ms }) =>
  tag('li', tag('bdi.strong', method), dim(every_ms ? ` every ${duration(every_ms)}, ` : ' once, ', dueText(due)));

const outgoingItem = call => tag('li', callTarget(call), dim(', ', dueText(call.due)), ' ',
  tag('a.more', { href: callsUrl({ kind: call.kind, name: call.name, method: call.method }) }, 'Review'));

/** The grain document may be missing, as when no member hosts the kind. What is stored is available without it. */
function grainPane(target) {
  const { kind, name, grain, error } = target;
  const outgoing = grain?.stored_calls?.filter(call => !call.refusal && grainKey(call) !== grainKey(target)) ?? [];
  const hasStorage = latest.cluster.storage !== null;
  // The list of calls links to topics, whose data can be neither shown nor erased.
  const hasData = hasStorage && kind !== 'gristmill/topic';
  const reload = () => searchCallsOf(target);
  return [
    grain ? activationView(grain, error) : error ? warning(sentence(error.message)) : tag('p.dim', 'Loading…'),
    grain?.failures.length > 0 && failuresView(grain.failures),
    hasStorage && [
      hasData && part('Stored data', dataView()),
      hasData && target.queues && queuesView(target),
      part(['Durable calls and jobs', button('.more.end', 'Refresh', reload),
        tag('a.more', { href: callsUrl({ kind, name }) }, 'Open the list')], searchResults(target)),
    ],
    grain?.storage_error && warning(`Cannot read its reminders: ${grain.storage_error}`),
    outgoing.length > 0 && part('Scheduled for other grains', list(outgoing.map(outgoingItem))),
    grain?.reminders?.length > 0 && part('Reminders', list(grain.reminders.map(reminderItem))),
    grain && part('Placement', placement(grain)),
    grain ? commandView() : tag('h3', 'Actions'),
    hasData && tag('div.command',
      button('.action', 'Erase…', () => confirmErase(target)),
      tag('p.dim', 'Deletes everything that is stored for this grain, after a preview.')),
    outcomeView(),
  ];
}

function activationView({ at, member, activation, unanswered }, error) {
  const where = unanswered ? 'Owned by ' : activation ? 'Active on ' : 'Not active. The next call activates it on ';
  const running = activation?.running;
  return [
    error && warning(`No data since ${clock(at)} UTC: ${error.message}`),
    member && tag('p', where, memberLink(member), activation && dim(' for ', age(activation.since))),
    unanswered && warning(sentence(unanswered)),
    activation && facts({
      'Status': running ? ['running ', tag('bdi.strong', running.method), ' for ', duration(running.ms, integer)]
        : activation.busy ? 'processing a message' : 'idle',
      'Mailbox': `${integer(activation.waiting)} of ${integer(activation.mailbox)}`,
      'Epoch': activation.epoch,
    }),
  ];
}

const placement = ({ why, before }) => tag('p', why,
  before && [' It belonged to ', memberLink(before.member), ' until ', timeTag(before.until), `: ${before.why}.`]);

