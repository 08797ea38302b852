// The event log.

/** The maximum number of events in the cluster document. */
const INCLUDED_EVENTS = 50;

const eventLimit = () => (narrow.matches ? 7 : 12) + choice.olderEvents;
const wantsAllEvents = () => latest.cluster?.events.length >= INCLUDED_EVENTS
  && (choice.filter !== '' || choice.topic !== 'all' || eventLimit() >= INCLUDED_EVENTS);

/** The listed events. New ones are held back while the list is in use, because they would shift its rows. */
let listedEvents = null;

function chooseEvents(change) {
  listedEvents = null;
  choose(change);
  if (!latest.events) pollEvents();
}

const eventItem = ({ id, at, level, who, text, why, times, since }) => tag('li', { key: id },
  dim(timeTag(at)),
  level === 'info' ? tag('span') : tag('span', { role: 'img', 'aria-label': 'Problem' }, mark(level)),
  tag('p', who && memberLink(who), ' ', isolated(text), why && dim(': ', isolated(why)), ' ',
    times > 1 && tag('span.state.dim', `${integer(times)} times since `, timeTag(since))));

function eventsView() {
  const matches = ({ topic, who, text, why }) => ['all', topic].includes(choice.topic)
    && `${who} ${text}: ${why}`.toLowerCase().includes(choice.filter);
  const events = (latest.events ?? latest.cluster.events).filter(matches);
  const newer = isInUse('#events ul') ? Math.max(0, events.findIndex(({ id }) => id === listedEvents?.[0]?.id)) : 0;
  if (newer === 0) listedEvents = events.slice(0, eventLimit());
  const chip = topic =>
    tag('button', { 'aria-pressed': topic === choice.topic, onclick: () => chooseEvents({ topic }) }, capital(topic));
  const hasOlder = events.length > eventLimit();
  const onclick = () => chooseEvents({ olderEvents: hasOlder ? choice.olderEvents + 100 : 0 });
  return [
    heading('Events', newer > 0 && tag('span.planned', `Paused: ${count(newer, 'newer event')}`)),
    tag('input.field', {
      'aria-label': 'Filter the events', placeholder: 'Filter by name, word or reason', spellcheck: false,
      oninput: event => chooseEvents({ filter: event.target.value.trim().toLowerCase() }),
    }),
    tag('div.chips', { role: 'group', 'aria-label': 'Topic' }, ['all', 'members', 'grains', 'operators'].map(chip)),
    tag('ul.events', listedEvents.map(eventItem)),
    events.length === 0 && tag('p.dim', 'No matching events.'),
    (hasOlder || choice.olderEvents > 0) && tag('button.more', { onclick }, hasOlder ? 'Show older' : 'Show fewer'),
  ];
}

