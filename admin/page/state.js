// What the page knows, and how it asks the server. All times are in milliseconds.

const READ_TIMEOUT = 8000;
const COMMAND_TIMEOUT = 300_000;

/** The index of the current minute in a history. */
const NOW = 59;

/** The latest data from the server. `error` is set if the last request for the cluster document failed. */
const latest = { cluster: null, history: null, events: null, session: null, error: null, isStale: false };
/** The user's view settings. `sorted` and `unfolded` are keyed by section. */
const choice = { sorted: {}, unfolded: {}, filter: '', topic: 'all', olderEvents: 0, minute: NOW, chart: null };
/** The open pane: its subject (`member`, `kind` and `name`, or `view` and `filter`), and what was loaded for it. */
let pane = null;
const narrow = matchMedia('(width < 80rem)');

function choose(change, within = choice) {
  Object.assign(within, change);
  draw();
}

/** Uses the server's clock, because the browser's may be wrong. */
const elapsed = time => Date.parse(latest.cluster.at) - Date.parse(time);
const age = time => timeTag(time, duration(Math.max(1000, elapsed(time)), integer));
const hasProblem = (about, { name }) => latest.cluster.problems.some(it => it.about === about && it.who === name);
const nodeNamed = name => [...latest.cluster.members, ...latest.cluster.clients].find(node => node.name === name);
const grainPath = ({ kind, name }) => `grains/${encodeURIComponent(kind)}/${encodeURIComponent(name)}`;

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

/** Sends a command that should take `seconds`. Returns the `text` of its outcome, and a `mark` for it. */
async function post(path, why, seconds = 0) {
  try {
    latest.session = await request('session');
    const headers = { 'content-type': 'application/json', 'gristmill-token': latest.session.token };
    const options = { method: 'POST', headers, body: JSON.stringify({ why }) };
    const done = await request(path, options, COMMAND_TIMEOUT + 1000 * seconds);
    return { isDone: true, mark: done.skipped > 0 ? 'warn' : 'well', text: done.text };
  } catch ({ status, message }) {
    return { isDone: false, mark: 'bad', text: `${status < 500 ? 'Rejected' : 'Outcome unknown'}: ${message}` };
  }
}

/** Runs `load`, and records in `target` whether it is running and why it has failed. Only one runs at a time. */
async function loadInto(target, load) {
  if (target.isLoading) return;
  Object.assign(target, { isLoading: true, error: null });
  draw();
  await load().catch(error => { target.error = error; });
  target.isLoading = false;
  draw();
}

