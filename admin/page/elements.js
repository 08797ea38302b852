// The server concatenates the scripts into one module, in the order that `dashboard` in routes.rs lists them.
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
    else updateText(node, escaped(String(child)));
    // Moving a node would lose its focus and selection, so move its siblings instead.
    if (node === next || node.contains(document.activeElement) || holdsSelection(node)) next = node.nextSibling;
    else parent.insertBefore(node, next);
  }
}

/** Makes visible what would otherwise be invisible, or would reverse the text around it. */
const escaped = text => text.replace(/(?!\n)[\p{Cc}\p{Bidi_Control}]/gu,
  letter => `\\u${letter.charCodeAt(0).toString(16).padStart(4, '0')}`);

function create({ tagName }) {
  if (tagName === 'svg' || tagName === 'path') return document.createElementNS('http://www.w3.org/2000/svg', tagName);
  return tagName ? document.createElement(tagName) : new Text();
}

/** Selected text is not updated, except where a stale value could mislead an operator. */
function updateText(node, text) {
  const isSelected = selectionEnds.includes(node) || selectionEnds.includes(node.parentNode);
  const isHeld = isSelected && !node.parentNode.closest('#headline, [role=status], .command, .state');
  if (node.data !== text && !isHeld) node.data = text;
}

function updateElement(node, { attributes, children }) {
  const before = drawnAttributes.get(node) ?? {};
  for (const name in { ...before, ...attributes }) {
    const value = attributes[name];
    if (value === before[name]) continue;
    // The attribute `value` has no effect once the user has typed.
    if (name.startsWith('on') || (name === 'value' && node.tagName === 'INPUT')) node[name] = value;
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

