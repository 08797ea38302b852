// The overview: health and problems, and the frame of the other sections.

function drawOverview() {
  const { cluster, session, error, isStale } = latest;
  const [level, text] = headline();
  const name = cluster?.cluster ?? session?.cluster ?? 'Gristmill';
  const title = `${text} · ${name}`;
  if (document.title !== title) document.title = title;
  document.body.classList.toggle('stale', isStale);
  patch(byId('cluster'), isolated(name));
  patch(byId('headline'), mark(level), tag('span', text));
  announce(text);
  patch(byId('poll-error'), error && (isStale || !cluster) && `${sentence(error.message)} Retrying…`);
  if (!cluster) return;
  byId('columns').hidden = false;
  patch(byId('source'), `${clock(cluster.at)} UTC`, ', as seen by ', isolated(cluster.seen_by),
    session && [' · ', isolated(session.user), !session.may_operate && ' (viewer)']);
  patch(byId('suggestions'), cluster.kinds.map(kind => tag('option', { value: `${kind.name}/` })));
  patch(byId('problems'), problemsView(cluster.problems.filter(it => !it.is_consequence)));
  patch(byId('unchecked'), cluster.unchecked?.map(text => tag('li', mark('unchecked'), isolated(text))));
  patch(byId('totals'), kindFacts(cluster.all));
  patch(byId('members'), membersView('members', cluster.members, MEMBER_COLUMNS));
  patch(byId('clients'), cluster.clients.length > 0 && membersView('clients', cluster.clients, CLIENT_COLUMNS));
  patch(byId('versions'), versionsView(cluster.versions));
  patch(byId('durable'), durableView(cluster.durable_calls));
  patch(byId('activity'), activityView(cluster));
  patch(byId('storage'), storageView(cluster.storage));
  patch(byId('kinds'), kindsView(cluster.kinds));
  patch(byId('events'), eventsView());
}

let announced = null;

/** Tells screen readers the headline, unless only a count or a duration in it has changed. */
function announce(text) {
  const gist = text.replace(/(?<= )[\d.,]+(?= )/g, '');
  if (gist !== announced) patch(byId('announcement'), text);
  announced = gist;
}

/** Returns the level and the text. */
function headline() {
  const { cluster, error, isStale } = latest;
  if (cluster && isStale) return ['warn', `No data since ${clock(cluster.at)} UTC. Last status: ${cluster.headline}`];
  if (cluster?.level === 'well' && cluster.unchecked?.length > 0) return ['unchecked', cluster.headline];
  if (cluster) return [cluster.level, cluster.headline];
  if (error?.status === 503) return ['joining', 'This node has not joined the cluster.'];
  return error || isStale ? ['warn', 'No data from this node.'] : ['info', 'Loading…'];
}

const problemKey = ({ about, who, condition, text }) => `${about} ${who} ${condition} ${text.replace(/[\d.,]/g, '')}`;

const subjectOfProblem = ({ about, who, see }) =>
  (about === 'storage' ? { view: about } : about === 'grain' ? see : { [about]: who });

function subjectLink(problem) {
  const subject = subjectOfProblem(problem);
  return subject ? link(subject, problem.who) : isolated(problem.who);
}

const callsAction = ({ filter }) => tag('a.action', { href: callsUrl(filter) }, 'Review the calls');

/** Links to the place that has the evidence for a problem, and the commands that resolve it. */
function problemAction(problem) {
  const { about, filter } = problem;
  if (filter) return callsAction(problem);
  const subject = subjectOfProblem(problem);
  const hasErrors = about === 'kind' && !['ticks_missed', 'unhosted_kind'].includes(problem.condition);
  const label = hasErrors ? 'See the errors' : `Inspect the ${about}`;
  return subject && tag('a.action', { href: `#${queryOf(subject)}` }, label);
}

function consequencesView({ consequences = [] }) {
  const item = (it, index) => [index > 0 && '; ', subjectLink(it), ' ',
    it.filter ? tag('a', { href: callsUrl(it.filter) }, isolated(it.text)) : isolated(it.text)];
  return consequences.length > 0 && tag('p.dim.clamped', 'Also: ', consequences.map(item), '.');
}

function problemsView(problems) {
  const [shown, more] = fold('problems', stableOrder('#problems', problems, problemKey), 6);
  const items = shown.map(problem => tag('li.problem', { key: problemKey(problem) },
    mark(problem.level),
    tag('div',
      tag('p', subjectLink(problem), ' ', tag('bdi.strong', problem.text),
        problem.since && dim(' since\xa0', timeTag(problem.since)),
        problem.see && problem.about !== 'grain' && dim(', for example in ', grainLink(problem.see))),
      tag('p.dim.clamped', isolated(problem.effect)),
      consequencesView(problem)),
    problemAction(problem)));
  return [items, more && tag('li', more)];
}

