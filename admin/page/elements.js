// The server concatenates elements.js, overview.js, panes.js and live.js, in this order, into one module.
//
// Views return a virtual DOM. `patch` applies only the differences, which preserves focus, input and selections.
// Strings become text nodes and are never parsed as HTML.

const byId = id => document.getElementById(id);

/** Describes an element, as in `tag('p.dim', { title }, 'text')`. The attribute `key` identifies it among siblings. */
function tag(selector, ...children) {
  const [name, ...classes] = selector.split('.');
  const hasAttributes = children[0]?.constructor === Object && !children[0].tagName;
  const { key, ...attributes } = hasAttributes ? children.shift() : {};
  attributes.class = [...classes, attributes.class].filter(Boolean).join(' ') || null;
  return { tagName: name, key, attributes, children };
}

/** Flattens nested children. Absent ones still occupy an index, so that their siblings keep their keys. */
function keyed(children, path = '', all = new Map()) {
  children.forEach((child, index) => {
    if (Array.isArray(child)) keyed(child, `${path}${index}.`, all);
    else if (child || child === 0) all.set(`${path}${child.key ?? index} ${child.tagName}`, child);
  });
  return all;
}

const drawnChildren = new WeakMap();
const drawnAttributes = new WeakMap();

/** The nodes at both ends of the selection. Cached on each change, because reading them forces a layout. */
let selectionEnds = [];
document.addEventListener('selectionchange', () => {
  const { isCollapsed, anchorNode, focusNode } = getSelection();
  selectionEnds = isCollapsed ? [] : [anchorNode, focusNode];
});
const holdsSelection = node => selectionEnds.some(end => node.contains(end));

function patch(parent, ...children) {
  if (!drawnChildren.has(parent)) {
    drawnChildren.set(parent, new Map());
    parent.replaceChildren();
  }
  const [nodes, wanted] = [drawnChildren.get(parent), keyed(children)];
  for (const [key, node] of nodes) {
    if (wanted.has(key)) continue;
    node.remove();
    nodes.delete(key);
  }
  let next = parent.firstChild;
  for (const [key, child] of wanted) {
    if (!nodes.has(key)) nodes.set(key, create(child));
    const node = nodes.get(key);
    if (child.tagName) updateElement(node, child);
    else updateText(node, String(child));
    // Moving a node would lose its focus and selection, so move its siblings instead.
    if (node === next || node.contains(document.activeElement) || holdsSelection(node)) next = node.nextSibling;
    else parent.insertBefore(node, next);
  }
}

function create({ tagName }) {
  if (tagName === 'svg' || tagName === 'path') return document.createElementNS('http://www.w3.org/2000/svg', tagName);
  return tagName ? document.createElement(tagName) : new Text();
}

/** Selected text is not updated, except where a stale value could mislead an operator. */
function updateText(node, text) {
  const isSelected = selectionEnds.includes(node) || selectionEnds.includes(node.parentNode);
  const isHeld = isSelected && !node.parentNode.closest('[role=status], .command, .state');
  if (node.data !== text && !isHeld) node.data = text;
}

function updateElement(node, { attributes, children }) {
  const before = drawnAttributes.get(node) ?? {};
  for (const name in { ...before, ...attributes }) {
    const value = attributes[name];
    if (value === before[name]) continue;
    if (name.startsWith('on')) node[name] = value;
    else if (value == null) node.removeAttribute(name);
    else node.setAttribute(name, value);
  }
  drawnAttributes.set(node, attributes);
  patch(node, ...children);
}

const canHover = matchMedia('not (pointer: coarse)');

/** Returns true if the element is hovered, or contains the keyboard focus or a selection. */
function isInUse(selector) {
  const node = document.querySelector(selector);
  if (!node) return false;
  return (canHover.matches && node.matches(':hover')) || node.matches(':has(:focus-visible)') || holdsSelection(node);
}

const rowOrders = new Map();

/** Freezes the order of the rows while their element is in use. New rows are appended. */
function stableOrder(selector, rows, keyOf = row => row.name) {
  const order = isInUse(selector) && rowOrders.get(selector);
  const place = row => order.get(keyOf(row)) ?? order.size;
  const ordered = order ? rows.toSorted((a, b) => place(a) - place(b)) : rows;
  rowOrders.set(selector, new Map(ordered.map((row, index) => [keyOf(row), index])));
  return ordered;
}

// Number and time formatting

const orDash = format => value => (value == null ? '–' : format(value));
const integer = orDash(new Intl.NumberFormat('en', { maximumFractionDigits: 0 }).format);
const rounded = orDash(value => (value < 10 ? String(Number(value.toPrecision(2))) : integer(value)));
const percent = orDash(share => (share > 0 && share < 0.0001 ? '<0.01\xa0%' : `${rounded(share * 100)}\xa0%`));
const count = (number, thing) => `${integer(number)} ${thing}${number === 1 ? '' : 's'}`;
const clock = time => time.slice(11, 19);
const spaced = name => name.replaceAll('_', ' ');
/** Capitalizes the first word, unless it is an address. */
const capital = text => text.replace(/^[a-z](?=[a-z]*( |$))/, letter => letter.toUpperCase());
const sentence = text => (text.endsWith('.') ? capital(text) : `${capital(text)}.`);

/** Each unit with its length in milliseconds, and the smallest amount for which it is used. */
const UNITS = [['d', 86_400_000, 2], ['h', 3_600_000, 1.5], ['min', 60_000, 1.5], ['s', 1000, 1]];

function duration(milliseconds, format = rounded) {
  if (milliseconds == null) return '–';
  const [unit, size] = UNITS.find(([, size, min]) => milliseconds >= size * min) ?? ['ms', 1];
  return `${format(milliseconds / size)}\xa0${unit}`;
}

// Small components

const timeTag = (time, text = clock(time)) =>
  tag('time', { datetime: time, title: `${time.slice(0, 10)} ${clock(time)} UTC` }, text);

/** Isolates the text direction of user-supplied text from the surrounding sentence. */
const isolated = text => tag('bdi', text);
const dim = (...children) => tag('span.dim', children);

const TRIANGLE = 'M6 2l4.6 8H1.4z';
const ARROW = 'M1.5 6H10M6.5 2.5L10 6 6.5 9.5';

/** The colour and the shape of each level and state. */
const MARKS = {
  well: ['well', 'M2 6.5l3 3L10 3'],
  warn: ['warn', TRIANGLE],
  bad: ['bad solid', TRIANGLE],
  suspect: ['bad solid', TRIANGLE],
  silent: ['bad', TRIANGLE],
  dead: ['bad', 'M2.5 2.5l7 7m0-7l-7 7'],
  draining: ['planned', ARROW],
  leaving: ['planned', ARROW],
  joining: ['planned', 'M6 2v8M2 6h8'],
  drained: ['planned', 'M4 2.5v7m4-7v7'],
  up: ['well solid', 'M6 4a2 2 0 1 0 .01 0z'],
};

function mark(name) {
  const [colour, d] = MARKS[name] ?? ['dim', 'M3 6h6'];
  return tag('svg.mark', { class: colour, viewBox: '0 0 12 12', 'aria-hidden': true }, tag('path', { d }));
}

/** Links to the pane of `{ member }`, `{ kind }` or `{ kind, name }`. Long names are truncated. */
const link = (subject, text) =>
  tag('a', { href: `#${new URLSearchParams(subject)}` }, isolated(text.replace(/^(.{60}).{2,}/su, '$1…')));
const memberLink = member => link({ member }, member);
const kindLink = kind => link({ kind }, kind);
const grainLink = ({ kind, name }) => link({ kind, name }, `${kind}/${name}`);

const facts = pairs =>
  tag('dl', Object.entries(pairs).map(([name, value]) => value && tag('div', tag('dt', name), tag('dd', value))));

