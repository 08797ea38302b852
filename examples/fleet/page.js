import { animate, shownPosition } from './map.js';

const MEMBERS = [1, 2, 3, 4, 5];
const SHOWN_CROSSINGS = 10;

const viewer = new URLSearchParams(location.search).get('viewer') || `Guest ${Math.ceil(Math.random() * 999)}`;
const city = await (await fetch('city')).json();
const vehicles = new Map();
const fences = new Map();
const byId = id => document.getElementById(id);
let arrivals = [];

byId('members').append(...MEMBERS.map(memberRow));
animate(byId('map'), city, vehicles);
connect();
setInterval(() => {
  showStatus();
  MEMBERS.forEach(showMember);
  showFences();
}, 250);

function connect() {
  const events = new EventSource(`events?${new URLSearchParams({ viewer })}`);
  const on = (name, handle) => events.addEventListener(name, event => handle(JSON.parse(event.data)));
  on('marker', move);
  on('fence', ([name, state]) => fences.set(name, state));
  on('viewers', showViewers);
  // An EventSource would not retry after an error status.
  events.onerror = () => {
    events.close();
    setTimeout(connect, 1000);
  };
}

function move({ vehicle, position, member }) {
  const received = performance.now();
  const from = vehicles.has(vehicle) ? shownPosition(vehicles.get(vehicle), received) : position;
  vehicles.set(vehicle, { from, to: position, member, received });
  arrivals.push(received);
}

function showStatus() {
  arrivals = arrivals.filter(time => time > performance.now() - 1000);
  const isLive = byId('status').classList.toggle('live', arrivals.length > 0);
  setText(byId('status'), isLive ? 'Live' : 'Connecting');
  setText(byId('rate'), `${vehicles.size} vehicles, ${arrivals.length} reports/s`);
}

function showViewers(names) {
  byId('viewers').replaceChildren(...names.map(name => element('li', name === viewer ? `${name} (you)` : name)));
}

function memberRow(number) {
  const start = element('button', 'Start');
  const stop = element('button', 'Stop');
  const row = element('li', element('span', `Member ${number}`), element('output'), start, stop);
  row.id = `member-${number}`;
  row.style.setProperty('--colour', `var(--member-${number})`);
  start.onclick = () => operate(row, number, 'PUT');
  stop.onclick = () => operate(row, number, 'DELETE');
  return row;
}

function showMember(number) {
  const row = byId(`member-${number}`);
  const [, count, start, stop] = row.children;
  const hosted = [...vehicles.values()].filter(vehicle => vehicle.member === number).length;
  const isRunning = row.classList.toggle('running', hosted > 0);
  setText(count, isRunning ? `${hosted}` : 'stopped');
  setText(start, isRunning ? 'Restart' : 'Start');
  stop.disabled = !isRunning;
}

async function operate(row, number, method) {
  if (row.ariaBusy) return;
  row.ariaBusy = true;
  setText(byId('error'), '');
  const error = await fetch(`members/${number}`, { method }).then(response => response.text(), () => 'no connection');
  // Operations overlap, so a success must not remove the error of another.
  if (error) setText(byId('error'), `Member ${number}: ${error}`);
  row.ariaBusy = null;
}

function showFences() {
  const rows = [...fences.keys()].sort().map(name => {
    const { entries, exits } = fences.get(name);
    return element('tr', ...[name, entries - exits, entries, exits].map(cell => element('td', cell.toLocaleString())));
  });
  byId('fences').replaceChildren(...rows);

  const date = ({ time }) => new Date(time.secs_since_epoch * 1e3 + time.nanos_since_epoch / 1e6);
  const crossings = [...fences.values()].flatMap(fence => fence.recent).sort((a, b) => date(b) - date(a));
  byId('crossings').replaceChildren(...crossings.slice(0, SHOWN_CROSSINGS).map(crossing => element(
    'li',
    `Vehicle ${crossing.vehicle} ${crossing.direction.toLowerCase()} ${crossing.fence}`,
    element('time', date(crossing).toLocaleTimeString('en-GB')),
  )));
}

function element(tag, ...children) {
  const node = document.createElement(tag);
  node.append(...children);
  return node;
}

/** Leaves an equal text alone, so that a screen reader does not repeat it. */
function setText(node, text) {
  if (node.textContent !== text) node.textContent = text;
}
