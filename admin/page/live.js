// Requests, polling and navigation. All times are in milliseconds.

const STALE_AFTER = 5000;
const READ_TIMEOUT = 8000;
const ORDER_TIMEOUT = 300_000;

/** Absolute: a relative URL would inherit `user:password@`, which `fetch` refuses. */
const API = `${location.origin}${location.pathname.replace(/\/$/, '')}/api/`;

/** Throws an error for the user to read. It has a `status` if the node has refused. */
async function request(path, options = {}, timeout = READ_TIMEOUT) {
  if (/\/\.\.?(\/|$)/.test(path)) throw new Error('a browser cannot ask for the names "." and ".."');
  const response = await fetch(API + path, { ...options, signal: AbortSignal.timeout(timeout) }).catch(error => {
    throw new Error(error.name === 'TimeoutError' ? 'this node does not answer' : 'this node cannot be reached');
  });
  const body = await response.json().catch(() => null);
  if (response.ok && body) return body;
  if (body?.error) throw Object.assign(new Error(body.error), { status: response.status });
  throw new Error(`the answer cannot be read (HTTP ${response.status})`);
}

function draw() {
  drawOverview();
  drawPane();
}

/** Repeats `load` with a pause, one at a time, while the tab is visible. The returned function skips the pause. */
function poll(pause, load) {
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
    timer = setTimeout(run, isDue ? 0 : pause);
  }
  document.addEventListener('visibilitychange', run);
  return run;
}

const expectNews = () => setTimeout(() => {
  news.isStale = true;
  draw();
}, STALE_AFTER);
let staleTimer = expectNews();

const pollCluster = poll(700, async () => {
  const [hadNews, offered] = [news.cluster && !news.isStale, pane && offer(pane)];
  try {
    news.session ??= await request('session');
    Object.assign(news, { cluster: await request('cluster'), error: null, isStale: false });
    clearTimeout(staleTimer);
    staleTimer = expectNews();
    if (!hadNews) pollHistory();
    if (pane && JSON.stringify(offer(pane)) !== JSON.stringify(offered)) pollPane();
  } catch (error) {
    news.error = error;
  }
  draw();
});

const pollHistory = poll(15_000, async () => {
  if (!news.cluster) return;
  const history = await request('history').catch(() => null);
  // A map, since a kind may be named `constructor`.
  if (history) news.history = { from: history.from, kinds: new Map(Object.entries(history.kinds)) };
  draw();
});

const pollEvents = poll(2000, async () => {
  if (!wantsAllEvents() && !news.events) return;
  news.events = wantsAllEvents() ? await request('events').then(({ events }) => events, () => null) : null;
  draw();
});

const pollPane = poll(1500, async () => {
  // A late answer must not reach a pane that was opened meanwhile.
  const asked = pane;
  if (!asked) return;
  if (asked.name) {
    Object.assign(asked, await request(grainPath(asked)).then(grain => ({ grain, error: null }), error => ({ error })));
    drawPane();
  }
  const { path, obstacle } = offer(asked);
  if (obstacle || orders.get(asked.key)?.isRunning) return;
  asked.plan = await request(path).then(
    ({ text }) => ({ path, text, isPossible: true }),
    ({ message }) => ({ path, text: `Not possible now: ${message}` }));
  drawPane();
});

async function carryOut(key, order, reason) {
  const why = reason.value;
  orders.set(key, { ...order, isRunning: true, mark: 'draining', text: 'Under way…' });
  drawPane();
  try {
    news.session = await request('session');
    const headers = { 'content-type': 'application/json', 'gristmill-token': news.session.token };
    const done = await request(order.path, { method: 'POST', headers, body: JSON.stringify({ why }) }, ORDER_TIMEOUT);
    orders.set(key, { mark: 'well', text: done.text });
    if (reason.value === why) reason.value = '';
  } catch ({ status, message }) {
    orders.set(key, { mark: 'bad', text: `${status < 500 ? 'Refused' : 'It may still happen'}: ${message}` });
  }
  if (pane?.key === key) pane.plan = null;
  drawPane();
  await pollCluster();
  pollPane();
}

function navigate() {
  const { member, kind, name } = Object.fromEntries(new URLSearchParams(location.hash.slice(1)));
  const dialog = byId('pane');
  if (!orders.get(pane?.key)?.isRunning) orders.delete(pane?.key);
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

/** It is modal where it covers the overview. */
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
  if (!query || !news.cluster) return;
  // Both a kind and a name may contain slashes.
  const known = news.cluster.kinds.findLast(kind => `${query}/`.startsWith(`${kind.name}/`));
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
