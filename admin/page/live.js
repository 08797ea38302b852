// Requests, polling and navigation. All times are in milliseconds.

const STALE_AFTER = 5000;
const READ_TIMEOUT = 8000;
const COMMAND_TIMEOUT = 300_000;

/** An absolute URL: a relative one would inherit `user:password@`, which `fetch` rejects. */
const API = `${location.origin}${location.pathname.replace(/\/$/, '')}/api/`;

/** Fetches a JSON document. Errors have a user-facing message, and a `status` if the node rejected the request. */
async function request(path, options = {}, timeout = READ_TIMEOUT) {
  if (/\/\.\.?(\/|$)/.test(path)) throw new Error('a browser cannot request the names "." and ".."');
  const response = await fetch(API + path, { ...options, signal: AbortSignal.timeout(timeout) }).catch(error => {
    throw new Error(error.name === 'TimeoutError' ? 'this node is not responding' : 'this node cannot be reached');
  });
  const body = await response.json().catch(() => null);
  if (response.ok && body) return body;
  if (body?.error) throw Object.assign(new Error(body.error), { status: response.status });
  throw new Error(`invalid response (HTTP ${response.status})`);
}

function draw() {
  drawOverview();
  drawPane();
}

/** Calls `load` repeatedly, never concurrently, while the tab is visible. The returned function polls immediately. */
function poll(interval, load) {
  let timer = setTimeout(run);
  let isRunning = false;
  let isDue = false;
  async function run() {
    clearTimeout(timer);
    isDue = isRunning;
    if (isRunning || document.hidden) return;
    isRunning = true;
    await load().catch(reportError);
    isRunning = false;
    timer = setTimeout(run, isDue ? 0 : interval);
  }
  document.addEventListener('visibilitychange', run);
  return run;
}

const startStaleTimer = () => setTimeout(() => {
  latest.isStale = true;
  draw();
}, STALE_AFTER);
let staleTimer = startStaleTimer();

const pollCluster = poll(700, async () => {
  const [hadData, offered] = [latest.cluster && !latest.isStale, pane && offer(pane)];
  try {
    latest.session ??= await request('session');
    Object.assign(latest, { cluster: await request('cluster'), error: null, isStale: false });
    clearTimeout(staleTimer);
    staleTimer = startStaleTimer();
    if (!hadData) pollHistory();
    if (pane && JSON.stringify(offer(pane)) !== JSON.stringify(offered)) pollPane();
  } catch (error) {
    latest.error = error;
  }
  draw();
});

const pollHistory = poll(15_000, async () => {
  if (!latest.cluster) return;
  const history = await request('history').catch(() => null);
  // A Map, because a kind may be named `constructor`.
  if (history) latest.history = { from: history.from, kinds: new Map(Object.entries(history.kinds)) };
  draw();
});

const pollEvents = poll(2000, async () => {
  if (!wantsAllEvents() && !latest.events) return;
  latest.events = wantsAllEvents() ? await request('events').then(({ events }) => events, () => null) : null;
  draw();
});

const pollPane = poll(1500, async () => {
  // A late response must not update a pane that was opened in the meantime.
  const target = pane;
  if (!target) return;
  if (target.name) {
    const result = await request(grainPath(target)).then(grain => ({ grain, error: null }), error => ({ error }));
    Object.assign(target, result);
    drawPane();
  }
  const { path, obstacle } = offer(target);
  if (obstacle || commands.get(target.key)?.isRunning) return;
  target.plan = await request(path).then(
    ({ text }) => ({ path, text, isPossible: true }),
    ({ message }) => ({ path, text: `Not available: ${message}` }));
  drawPane();
});

async function runCommand(key, command, reason) {
  const why = reason.value;
  commands.set(key, { ...command, isRunning: true, mark: 'draining', text: 'In progress…' });
  drawPane();
  try {
    latest.session = await request('session');
    const headers = { 'content-type': 'application/json', 'gristmill-token': latest.session.token };
    const options = { method: 'POST', headers, body: JSON.stringify({ why }) };
    const done = await request(command.path, options, COMMAND_TIMEOUT);
    commands.set(key, { mark: 'well', text: done.text });
    if (reason.value === why) reason.value = '';
  } catch ({ status, message }) {
    commands.set(key, { mark: 'bad', text: `${status < 500 ? 'Rejected' : 'Outcome unknown'}: ${message}` });
  }
  if (pane?.key === key) pane.plan = null;
  drawPane();
  await pollCluster();
  pollPane();
}

function navigate() {
  const { member, kind, name } = Object.fromEntries(new URLSearchParams(location.hash.slice(1)));
  const dialog = byId('pane');
  if (!commands.get(pane?.key)?.isRunning) commands.delete(pane?.key);
  pane = member ? { member } : kind ? { kind, name } : null;
  // This returns the focus to where it was before the dialog opened.
  if (!pane) dialog.close();
  else pane.key = JSON.stringify(pane);
  drawPane();
  if (!pane) return;
  if (!dialog.open) showDialog();
  dialog.scrollTop = 0;
  byId('pane-title').focus();
  pollPane();
}

/** The dialog is modal on narrow screens, where it covers the overview. */
function showDialog() {
  byId('pane').close();
  if (narrow.matches) byId('pane').showModal();
  else byId('pane').show();
}

/** An empty fragment would scroll to the top. */
function closePane() {
  location.hash = 'overview';
}

byId('search').addEventListener('submit', event => {
  event.preventDefault();
  const query = byId('query').value.trim();
  if (!query || !latest.cluster) return;
  // Both a kind and a name may contain slashes.
  const known = latest.cluster.kinds.findLast(kind => `${query}/`.startsWith(`${kind.name}/`));
  const kind = known?.name ?? (query.split('/')[0] || query);
  const subject = nodeNamed(query) ? { member: query } : { kind, name: query.slice(kind.length + 1) };
  location.hash = new URLSearchParams(subject);
});

addEventListener('keydown', event => {
  if (event.key === 'Escape' && pane) closePane();
  if (event.key === '/' && !event.ctrlKey && !event.metaKey && !event.target.matches('input')) {
    event.preventDefault();
    byId('query').focus();
    byId('query').select();
  }
});
addEventListener('hashchange', navigate);
byId('pane').addEventListener('cancel', closePane);
narrow.addEventListener('change', () => {
  const focused = document.activeElement;
  if (pane) showDialog();
  focused.focus({ preventScroll: true });
  draw();
});

draw();
navigate();
