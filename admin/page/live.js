// Polling, and the events of the page. All times are in milliseconds.

const STALE_AFTER = 5000;

function draw() {
  drawOverview();
  drawPane();
  drawConfirmation();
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
  if (history) latest.history = { from: history.from, kinds: new Map(Object.entries(history.work ?? history.kinds)) };
  draw();
});

const pollEvents = poll(2000, async () => {
  if (!wantsAllEvents() && !latest.events) return;
  const log = wantsAllEvents() ? await request('events?fold=true').catch(() => null) : null;
  latest.events = log?.events ?? null;
  draw();
});

const pollPane = poll(1500, async () => {
  // A late response must not update a pane that was opened in the meantime.
  const target = pane;
  if (!target || target.view) return;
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
  if (event.key === 'Escape' && pane) {
    // Otherwise the browser would also close the dialog below.
    event.preventDefault();
    if (confirmation) closeConfirmation();
    else closePane();
  }
  if (event.key === '/' && !event.ctrlKey && !event.metaKey && !event.target.matches('input')) {
    event.preventDefault();
    byId('query').focus();
    byId('query').select();
  }
});
addEventListener('hashchange', navigate);
byId('pane').addEventListener('cancel', closePane);
byId('confirm').addEventListener('cancel', closeConfirmation);
narrow.addEventListener('change', () => {
  const focused = document.activeElement;
  if (pane) showDialog();
  focused.focus({ preventScroll: true });
  draw();
});

draw();
navigate();
