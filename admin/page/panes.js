// The frame of the detail pane. The URL fragment identifies its subject, so links work and Back closes it.

function drawPane() {
  if (!pane) return patch(byId('pane'));
  const { key, view, member, kind, name } = pane;
  const isClient = latest.cluster?.clients.some(client => client.name === member);
  const [type, title, content] = view === 'calls' ? ['Cluster', 'Durable calls and jobs', callsPane]
    : view === 'storage' ? ['Cluster', 'Storage', storagePane]
    : member ? [isClient ? 'Client' : 'Member', member, memberPane]
    : name ? ['Grain', `${kind}/${name}`, grainPane]
    : ['Kind', kind, kindPane];
  const isAbout = ({ about, who }) =>
    (view ? about === view : about === (member ? 'member' : name ? 'grain' : 'kind') && who === title);
  const notice = problem => tag('div.notice', { key: problemKey(problem) },
    tag('p.strong', mark(problem.level), isolated(problem.who), ' ', isolated(problem.text)),
    tag('p.dim', isolated(problem.effect)), problem.filter && tag('p', callsAction(problem)));
  // A new filter keeps the elements of the list, and with them the focus.
  patch(byId('pane'), tag('div', { key: view ?? key },
    tag('div.heading', dim(type), tag('button.more', { onclick: closePane }, 'Close')),
    tag('h2', { id: 'pane-title', tabindex: -1 }, breakable(title)),
    (latest.isStale || !latest.cluster) && warning(headline()[1]),
    latest.cluster && [latest.cluster.problems.filter(isAbout).map(notice), content(pane)]));
}

/** Loads again what the pane does not poll. */
function reloadPane() {
  if (pane.view === 'calls') searchCalls(pane, pane.filter);
  if (pane.name) searchCallsOf(pane);
  if (pane.name) loadQueues(pane);
  if (pane.data) loadData(pane);
  pollPane();
}

function subjectOf(fragment) {
  const { view, member, kind, name, ...rest } = Object.fromEntries(new URLSearchParams(fragment));
  if (view === 'calls') return { view, filter: filterOf({ kind, name, ...rest }) };
  if (view === 'storage') return { view };
  return member ? { member } : kind ? { kind, name } : null;
}

function navigate() {
  const [dialog, before] = [byId('pane'), pane];
  if (!commands.get(pane?.key)?.isRunning) commands.delete(pane?.key);
  closeConfirmation();
  pane = subjectOf(location.hash.slice(1));
  if (!pane) {
    // This returns the focus to where it was before the dialog opened.
    dialog.close();
    return drawPane();
  }
  pane.key = JSON.stringify(pane);
  reloadPane();
  drawPane();
  if (pane.view === 'calls' && before?.view === 'calls') return;
  showDialog();
  dialog.scrollTop = 0;
  byId('pane-title').focus();
}

/** The dialog is modal when it covers the overview. */
function showDialog() {
  const [dialog, isWide] = [byId('pane'), pane.view === 'calls'];
  const isModal = narrow.matches || isWide;
  dialog.classList.toggle('broad', isWide);
  if (dialog.open && dialog.matches(':modal') === isModal) return;
  dialog.close();
  if (isModal) dialog.showModal();
  else dialog.show();
  if (!confirmation) return;
  // The dialog that was opened last is on top.
  byId('confirm').close();
  byId('confirm').showModal();
}

/** An empty fragment would scroll to the top. */
function closePane() {
  location.hash = 'overview';
}

