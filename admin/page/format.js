// Formatting of numbers and times, and small components.

/** The error rate at which a value is highlighted. */
const HIGH_ERROR_RATE = 0.01;

const orDash = format => value => (value == null ? '–' : format(value));
const integer = orDash(new Intl.NumberFormat('en', { maximumFractionDigits: 0 }).format);
const rounded = orDash(value => (value < 10 ? String(Number(value.toPrecision(2))) : integer(value)));
const percent = orDash(share => (share > 0 && share < 0.0001 ? '<0.01\xa0%' : `${rounded(share * 100)}\xa0%`));
const count = (number, thing) => `${integer(number)} ${thing}${number === 1 ? '' : 's'}`;
const size = bytes => (bytes < 1024 ? count(bytes, 'byte')
  : bytes < 2 ** 20 ? `${rounded(bytes / 1024)}\xa0KiB` : `${rounded(bytes / 2 ** 20)}\xa0MiB`);
const clock = time => time.slice(11, 19);
const spaced = name => name.replaceAll('_', ' ');
/** Capitalizes the first word, unless it is an address. */
const capital = text => text.replace(/^[a-z](?=[a-z]*( |$))/, letter => letter.toUpperCase());
const sentence = text => (text.endsWith('.') ? capital(text) : `${capital(text)}.`);

/** Each unit with its length in milliseconds, and the smallest amount for which it is used. */
const UNITS = [['d', 86_400_000, 2], ['h', 3_600_000, 1.5], ['min', 60_000, 1.5], ['s', 1000, 1]];

function duration(milliseconds, format = rounded) {
  if (milliseconds == null) return '–';
  if (milliseconds > 0 && milliseconds < 0.1) return `${format(milliseconds * 1000)}\xa0µs`;
  const [unit, length] = UNITS.find(([, length, min]) => milliseconds >= length * min) ?? ['ms', 1];
  return `${format(milliseconds / length)}\xa0${unit}`;
}

// Small components

const timeTag = (time, text = clock(time)) =>
  tag('time', { datetime: time, title: `${time.slice(0, 10)} ${clock(time)} UTC` }, text);

/** Isolates the text direction of user-supplied text from the surrounding sentence. */
const isolated = text => tag('bdi', text);
/** A name that wraps between its parts if it is too long, and never inside a port. */
function breakable(name) {
  const [, start, port] = name.match(/^(.*?)(:\d{1,5})?$/s);
  const parts = start.split(/(?<=[._])(?=\p{L})|(?<=:)(?!:)/u);
  return tag('bdi', parts.map((part, index) => [index > 0 && tag('wbr'), part]), port && tag('span.port', port));
}
/** The same for each address in a text. */
const withAddresses = text => text.split(/(\S+:\d+)/).map((part, index) => (index % 2 ? breakable(part) : part));
const dim = (...children) => tag('span.dim', children);

const TRIANGLE = 'M6 2l4.6 8H1.4z';
const DOT = 'M6 4a2 2 0 1 0 .01 0z';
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
  up: ['well solid', DOT],
  unchecked: ['dim', 'M6 1.5a4.5 4.5 0 1 0 .01 0zM4 6h4'],
  // The storage backend
  ok: ['well solid', DOT],
  slow: ['warn', TRIANGLE],
  down: ['bad solid', TRIANGLE],
  // Durable calls
  refused: ['bad solid', TRIANGLE],
  failing: ['warn', TRIANGLE],
  waiting: ['dim', DOT],
  scheduled: ['dim', DOT],
  running: ['planned', ARROW],
  sleeping: ['dim', DOT],
};

function mark(name) {
  const [colour, d] = MARKS[name] ?? ['dim', 'M3 6h6'];
  return tag('svg.mark', { class: colour, viewBox: '0 0 12 12', 'aria-hidden': true }, tag('path', { d }));
}

const badge = (state, colour = MARKS[state]?.[0]) => tag('span.state', { class: colour }, state);

/** Encodes the parameters that have a value. */
const queryOf = parameters =>
  String(new URLSearchParams(Object.entries(parameters).filter(([, value]) => value != null && value !== '')));

/** Links to the pane of `{ member }`, `{ kind }`, `{ kind, name }` or `{ view }`. Long names are truncated. */
const link = (subject, text) =>
  tag('a', { href: `#${queryOf(subject)}` }, breakable(text.replace(/^(.{60}).{2,}/su, '$1…')));
const memberLink = member => link({ member }, member);
const kindLink = kind => link({ kind }, kind);
const grainLink = ({ kind, name }) => link({ kind, name }, `${kind}/${name}`);
const callsUrl = filter => `#${queryOf({ view: 'calls', ...filter })}`;

/** A button. While `isReady` is false it stays focusable, unlike a `disabled` one, which would lose the focus. */
function button(selector, label, action, options = {}) {
  const { isReady, ...attributes } = { isReady: true, ...options };
  // Ignore key repeat: holding Enter would also trigger whatever gets the focus next.
  const onkeydown = event => { if (event.repeat && event.key === 'Enter') event.preventDefault(); };
  const onclick = () => { if (isReady) action(); };
  const all = { type: 'button', onclick, onkeydown, 'aria-disabled': !isReady, ...attributes };
  return tag(`button${selector}`, all, label);
}

const facts = pairs =>
  tag('dl', Object.entries(pairs).map(([name, value]) => value && tag('div', tag('dt', name), tag('dd', value))));
const heading = (title, ...rest) => tag('div.heading', tag('h2', title), rest);
const part = (title, ...content) => [tag('h3', title), content];
const list = items => (items.length > 0 ? tag('ul', items) : tag('p.dim', 'None.'));
const quote = text => tag('blockquote', { dir: 'auto' }, text);
const warning = text => tag('p.notice', mark('warn'), isolated(text));
const errorShare = share => tag('span', { class: share >= HIGH_ERROR_RATE && 'bad strong' }, percent(share));

