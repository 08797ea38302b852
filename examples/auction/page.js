const ui = Object.fromEntries([...document.querySelectorAll('[id]')].map(node => [node.id, node]));
const element = (tag, properties) => Object.assign(document.createElement(tag), properties);
const number = value => value.toLocaleString('en');
const money = cents => `${number(cents)} ${cents === 1 ? 'cent' : 'cents'}`;
const milliseconds = time => time.secs_since_epoch * 1e3 + time.nanos_since_epoch / 1e6;
const pathOf = lot => `/auctions/${encodeURIComponent(lot)}`;
const linkTo = lot => `?${new URLSearchParams({ lot })}`;
/** Keeps a right-to-left name from reordering the sentence around it. */
const isolated = name => `\u2068${name}\u2069`;
/** Assistive technology would announce unchanged text again. */
const setText = (node, text) => { if (node.textContent !== text) node.textContent = text; };

let lot; // the name in the input, which all requests use; empty if it is not valid
let events, reconnection;
let ends; // by this browser's clock
let pages = 1, listed;

/** Throws an error whose `isFinal` tells whether the gateway has refused the request. */
async function request(path, options) {
  const response = await fetch(path, options).catch(() => { throw new Error('the server does not answer'); });
  if (!response.ok) throw Object.assign(new Error(await response.text()), { isFinal: response.status < 500 });
  return response;
}

/** Returns a function that runs `load` after the current run, if any, so that responses cannot overtake each other. */
function serialized(load) {
  let isRunning, isWanted;
  return async () => {
    isWanted = true;
    if (isRunning) return;
    for (isRunning = true; isWanted;) {
      isWanted = false;
      await load();
    }
    isRunning = false;
  };
}

function showForm(form) {
  const other = [ui.opening, ui.bidding].find(other => other !== form && other.contains(document.activeElement));
  ui.opening.hidden = form !== ui.opening;
  ui.bidding.hidden = form !== ui.bidding;
  if (other) (form?.elements[0] ?? ui.heading).focus();
}

function showAuction({ phase, price = '', summary = '', bids = [] }) {
  ui.phase.dataset.phase = phase;
  ui.phase.hidden = !phase;
  Object.entries({ phase, price, summary }).forEach(([id, text]) => setText(ui[id], text));
  ui.bids.hidden = bids.length === 0;
  ui.rows.replaceChildren();
  for (const [cents, bidder] of bids) {
    ui.rows.insertRow().append(...[bidder, number(cents)].map(textContent => element('td', { textContent })));
  }
  showClock();
}

function showClock() {
  const left = Math.ceil((ends - Date.now()) / 1e3);
  const parts = { h: Math.floor(left / 3600), min: Math.floor(left / 60) % 60, s: left % 60 };
  const text = Object.entries(parts).filter(([, count]) => count).map(([unit, count]) => `${count} ${unit}`).join(' ');
  setText(ui.clock, !ends ? '' : left > 0 ? `Ends in ${text}` : 'Bidding has ended; waiting for the settlement.');
}

function describe(auction, bids) {
  const price = bids[0] && money(bids[0][0]), bidder = bids[0] && isolated(bids[0][1]);
  if (auction.ends) return { phase: 'Open', price, summary: price ? `${bidder} is in the lead.` : 'No bids yet.' };
  if (!auction.is_settled) return { phase: 'Not opened yet', summary: 'Open this auction, or wait for its opening.' };
  return price ? { phase: 'Sold', price, summary: `Sold to ${bidder}.` } : { phase: 'Unsold', summary: 'Nobody bid.' };
}

const loadAuction = serialized(async () => {
  const asked = lot;
  if (!asked) return;
  try {
    const { auction, bids, now } = await (await request(pathOf(asked))).json();
    if (asked !== lot) return;
    ends = auction.ends && Date.now() + milliseconds(auction.ends) - milliseconds(now);
    showAuction({ ...describe(auction, bids), bids });
    showForm(auction.ends ? ui.bidding : auction.is_settled ? null : ui.opening);
    setText(ui.problem, '');
  } catch (error) {
    if (asked === lot) setText(ui.problem, `Cannot update this auction: ${error.message}. Retrying.`);
  }
});

const loadRunning = serialized(async () => {
  const names = [];
  let next = '';
  try {
    for (let page = 0; page < pages && next !== null; page++) {
      const found = await (await request(`/auctions?${next}`)).json();
      names.push(...found.names);
      next = found.next;
    }
  } catch (error) {
    return setText(ui.note, `Cannot update this list: ${error.message}. Retrying.`);
  }
  const focused = document.activeElement;
  setText(ui.note, names.length > 0 ? '' : 'None at the moment.');
  ui.more.hidden = next === null;
  if (listed === JSON.stringify([lot, names])) return;
  listed = JSON.stringify([lot, names]);
  const links = names.map(name =>
    element('a', { href: linkTo(name), textContent: name, ariaCurrent: name === lot ? 'page' : null }));
  const position = ui.running.children.length;
  ui.running.replaceChildren();
  links.forEach(link => ui.running.appendChild(element('li')).append(link));
  (focused === ui.more && ui.more.hidden ? links[position] : links.find(link => link.href === focused.href))?.focus();
});

const refresh = () => { loadAuction(); loadRunning(); };

function disconnect() {
  events?.close();
  clearTimeout(reconnection);
}

function connect() {
  disconnect();
  history.replaceState(null, '', linkTo(lot));
  refresh();
  if (!lot) return;
  events = new EventSource(`${pathOf(lot)}/live`);
  // Reading again after the subscription has begun leaves no gap in which a change is missed.
  events.onopen = events.onmessage = refresh;
  // An EventSource does not reconnect by itself after an HTTP error.
  events.onerror = () => {
    disconnect();
    reconnection = setTimeout(connect, 1000);
  };
}

/** Switches to a lot at once, and connects when the user has stopped typing. */
function choose(name) {
  const isDots = /^\.\.?$/.test(name); // A URL cannot have these as a path segment.
  disconnect();
  lot = isDots ? '' : name;
  ends = null;
  document.title = lot ? `${lot} - Auctions` : 'Auctions';
  ui.heading.textContent = lot || 'No lot';
  ui.problem.textContent = ui.answer.textContent = '';
  showAuction(lot ? { phase: 'Loading' } : { phase: '', summary: `Enter a name${isDots ? ' other than dots' : ''}.` });
  if (!lot) showForm(null);
  reconnection = setTimeout(connect, 300);
}

/** Sends the request that `send` makes for the current lot, one at a time, and shows the answer. */
function onSubmit(form, what, send) {
  form.onsubmit = async event => {
    event.preventDefault();
    if (form.ariaBusy === 'true') return;
    form.ariaBusy = 'true';
    ui.answer.textContent = '';
    const subject = `${what} “${isolated(lot)}”`;
    const error = await send().then(() => null, error => error);
    ui.answer.className = error ? 'refused' : '';
    ui.answer.textContent = !error ? `${subject} was accepted.`
      : error.isFinal ? `${subject} was refused: ${error.message}.`
      : `${subject} is not confirmed: ${error.message}. It is safe to try again.`;
    form.ariaBusy = 'false';
    refresh();
  };
}

const put = (path, body) =>
  request(path, { method: 'PUT', headers: { 'content-type': 'application/json' }, body: JSON.stringify(body) });

onSubmit(ui.opening, 'The opening of', () => put(pathOf(lot), ui.seconds.valueAsNumber));

// A bid keeps its idempotency key until it is answered, so that a retry gets the answer that was lost.
let unanswered;
onSubmit(ui.bidding, 'Your bid on', async () => {
  const bid = { bidder: ui.bidder.value.trim(), cents: ui.cents.valueAsNumber }, id = JSON.stringify([lot, bid]);
  if (unanswered?.id !== id) unanswered = { id, key: crypto.getRandomValues(new Uint32Array(4)).join('-') };
  sessionStorage.bidder = bid.bidder;
  await put(`${pathOf(lot)}/bids/${unanswered.key}`, bid).catch(error => {
    if (error.isFinal) unanswered = null;
    throw error;
  });
  unanswered = null;
});

ui.lot.value = new URLSearchParams(location.search).get('lot') ?? 'vase';
ui.bidder.value = sessionStorage.bidder ?? '';
ui.lot.oninput = () => choose(ui.lot.value.trim());
ui.choice.onsubmit = event => { event.preventDefault(); connect(); };
ui.more.onclick = () => { pages++; loadRunning(); };
// A browser allows few connections to a server, so a hidden page gives up its event stream.
document.onvisibilitychange = () => document.hidden ? disconnect() : connect();
setInterval(showClock, 250);
// The stream covers only this lot, and may be interrupted.
setInterval(() => document.hidden || refresh(), 5000);
choose(ui.lot.value);
connect();
