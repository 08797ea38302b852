const ui = Object.fromEntries([...document.querySelectorAll('[id]')].map(node => [node.id, node]));
const element = (tag, properties) => Object.assign(document.createElement(tag), properties);
const sleep = milliseconds => new Promise(resolve => setTimeout(resolve, milliseconds));
const number = value => value.toLocaleString('en');
const money = cents => (cents / 100).toLocaleString('en', { style: 'currency', currency: 'USD' });
/** Assistive technology would announce unchanged text again. */
const setText = (node, text) => { if (node.textContent !== text) node.textContent = text; };

const ENDS = { Stopped: 'Stopped.', OverBudget: 'The token budget is used up.', ModelFailed: 'The model has failed.' };
const PAYMENTS = { Paid: 'was paid', Declined: 'was declined by the provider', NotApproved: 'was not approved' };

const tenant = document.cookie.match(/(?:^|; )tenant=(\w+)/)?.[1] ?? ui.tenant.value;
const tenantPath = `/api/tenant/${tenant}`;
/** Stands in for a login. */
const signIn = name => { document.cookie = `tenant=${name}; SameSite=Strict`; };

let chat; // the open conversation
let chatPages = 1, listed;
let connection; // an AbortController for both streams

/** Repeats the request until it has a final answer, so it outlasts the restart of a replica. */
async function request(path, options) {
  for (; ; await sleep(1000)) {
    const response = await fetch(path, options).catch(() => null);
    const body = response && response.status < 502 ? await response.json().catch(() => undefined) : undefined;
    if (body === undefined) continue;
    if (response.ok) return body;
    throw new Error(body.message);
  }
}

const read = (path, parameters) => request(`${path}?${new URLSearchParams(parameters)}`);

/** The idempotency key makes a repeated request take effect once. */
function change(path, parameters) {
  const headers = { 'content-type': 'application/json', 'idempotency-key': crypto.randomUUID() };
  ui.problem.textContent = '';
  return request(path, { method: 'POST', headers, body: JSON.stringify(parameters) });
}

/** Passes each item of a stream to `onItem`. The browser reopens the stream when a grain moves or a replica dies. */
function watch(path, signal, onItem, onInterruption = () => {}) {
  if (signal.aborted) return;
  const events = new EventSource(`${path}/watch`);
  signal.addEventListener('abort', () => events.close());
  events.onmessage = event => onItem(JSON.parse(event.data));
  events.onerror = () => {
    onInterruption();
    // It gives up after an HTTP error, such as the 502 of a load balancer.
    if (events.readyState === EventSource.CLOSED) setTimeout(watch, 1000, path, signal, onItem, onInterruption);
  };
}

/** Returns a function that runs `load` after the current run, if any, so that responses cannot overtake each other. */
function serialized(load) {
  let isRunning, isWanted;
  return async () => {
    isWanted = true;
    if (isRunning) return;
    for (isRunning = true; isWanted;) {
      isWanted = false;
      await load().catch(showProblem);
    }
    isRunning = false;
  };
}

function showProblem(error) {
  ui.problem.textContent = `That did not work: ${error.message}.`;
}

function renderMessage([, { type, text, end, cents, payment }]) {
  const node = element('p', { className: type, textContent: text });
  if (ENDS[end]) node.append(element('small', { textContent: ENDS[end] }));
  if (type === 'refund') {
    node.textContent = `The refund of ${money(cents)} ${PAYMENTS[payment]}.`;
    node.classList.add(payment);
  }
  return node;
}

/** `live` is an item of `Chat::watch`, or null before the first. */
function showLive(live) {
  const { length, answering = null, partial = '', approval } = live ?? {};
  const hadFocus = [ui.stop, ui.approve, ui.reject].includes(document.activeElement);
  ui.hint.hidden = length !== 0;
  ui.partial.hidden = ui.stop.hidden = answering === null;
  ui.partial.textContent = partial;
  ui.send.hidden = answering !== null;
  ui.send.disabled = !live || answering !== null || Boolean(approval);
  ui.approval.hidden = !approval || approval.approved === false;
  ui.approve.hidden = ui.reject.hidden = approval?.approved !== null;
  const verb = approval?.approved ? 'Paying' : 'The assistant proposes';
  setText(ui.proposal, approval ? `${verb} a refund of ${money(approval.cents)}.` : '');
  if (hadFocus && !document.activeElement.closest('button:not([hidden])')) ui.question.focus();
}

/** Loads the messages that the stream has announced, and only then replaces the partial answer. */
const loadMessages = serialized(async () => {
  const current = chat, { path, live } = chat;
  if (!live) return;
  const added = [];
  for (let before = live.length; before > current.end; before = added.at(-1)[0]) {
    added.push(...(await read(`${path}/history`, { before })).filter(([index]) => index >= current.end));
    if (current.end === 0) break; // Earlier pages are loaded on request.
  }
  if (current !== chat) return;
  if (added.length > 0) {
    if (chat.end === 0) chat.start = added.at(-1)[0];
    chat.end = live.length;
    ui.messages.append(...added.reverse().map(renderMessage));
    ui.earlier.hidden = chat.start === 0;
    loadChats();
  }
  chat.shown = live;
  showLive(live);
});

const loadEarlier = serialized(async () => {
  const current = chat;
  const page = await read(`${chat.path}/history`, { before: chat.start });
  if (current !== chat || page.length === 0) return;
  chat.start = page.at(-1)[0];
  ui.messages.prepend(...page.reverse().map(renderMessage));
  ui.earlier.hidden = chat.start === 0;
});

const loadChats = serialized(async () => {
  const titles = [];
  let next = '';
  for (let count = 0; count < chatPages && next !== null; count++) {
    const page = await read(`${tenantPath}/chats`, next ? { after: next } : {});
    titles.push(...page.titles);
    next = page.next;
  }
  ui.more.hidden = next === null;
  // Replacing a link during a click would lose the click.
  if (listed === JSON.stringify([chat.id, titles])) return;
  listed = JSON.stringify([chat.id, titles]);
  const focused = document.activeElement.href;
  const links = titles.map(([id, textContent]) =>
    element('a', { href: `#${id}`, textContent, ariaCurrent: id === chat.id ? 'page' : null }));
  ui.chats.replaceChildren();
  links.forEach(link => ui.chats.appendChild(element('li')).append(link));
  links.find(link => link.href === focused)?.focus();
});

function connect() {
  connection?.abort();
  // A browser allows few connections to a server, so a hidden page gives up its streams.
  if (document.hidden) return;
  const { signal } = connection = new AbortController();
  watch(chat.path, signal, live => {
    setText(ui.connection, '');
    chat.live = live;
    loadMessages();
  }, () => setText(ui.connection, 'Reconnecting…'));
  // Each answer changes the budget, so this stream also signals activity in other conversations.
  watch(tenantPath, signal, ({ limit, used, reserved }) => {
    Object.assign(ui.meter, { max: limit, value: used + reserved });
    const suffix = reserved ? `, ${number(reserved)} reserved` : '';
    ui.budget.textContent = `${number(used)} of ${number(limit)} tokens used${suffix}`;
    loadChats();
  });
}

/** Opens the conversation in the URL, or a new one. */
function openChat() {
  const id = location.hash.match(/^#([\da-f]{8}(-[\da-f]{4}){3}-[\da-f]{12})$/)?.[1] ?? crypto.randomUUID();
  history.replaceState(null, '', `#${id}`);
  // The messages from `start` up to `end` are on the page. `live` is the newest item, and `shown` the one on the page.
  chat = { id, path: `/api/chat/${tenant}/${id}`, start: 0, end: 0, live: null, shown: null };
  ui.messages.replaceChildren();
  ui.earlier.hidden = true;
  ui.problem.textContent = '';
  showLive(null);
  connect();
}

ui.composer.onsubmit = event => {
  event.preventDefault();
  const text = ui.question.value;
  ui.question.value = '';
  ui.scroller.scrollTop = 0;
  change(`${chat.path}/ask`, { text }).catch(error => {
    ui.question.value ||= text;
    showProblem(error);
  });
};
const decide = approved => change(`${chat.path}/decide`, { question: chat.shown.approval.question, approved });
ui.approve.onclick = () => decide(true).catch(showProblem);
ui.reject.onclick = () => decide(false).catch(showProblem);
ui.stop.onclick = () => change(`${chat.path}/stop`, { question: chat.shown.answering }).catch(showProblem);
ui.earlier.onclick = loadEarlier;
ui.more.onclick = () => { chatPages++; loadChats(); };
ui.create.onclick = () => { location.hash = crypto.randomUUID(); ui.question.focus(); };
ui.tenant.onchange = () => { signIn(ui.tenant.value); location.assign('/'); };
window.onhashchange = openChat;
document.onvisibilitychange = connect;

ui.tenant.value = tenant;
signIn(tenant);
openChat();
ui.question.focus();
