// Tables, and lists that fold.

/** Returns the visible rows, and a button that shows or hides the rest. */
function fold(section, rows, limit) {
  if (rows.length <= limit) return [rows];
  const isOpen = Boolean(choice.unfolded[section]);
  const onclick = () => choose({ [section]: !isOpen }, choice.unfolded);
  const label = isOpen ? `Show fewer ${section}` : `Show all ${rows.length} ${section}`;
  return [isOpen ? rows : rows.slice(0, limit), tag('button.more', { onclick, 'aria-expanded': isOpen }, label)];
}

/** Each column has a `label`, a `cell` renderer and a `rank`, its key for sorting in descending order. */
function table(section, rows, columns, limit) {
  const body = `#${section} tbody`;
  const sorted = choice.sorted[section] ?? columns[0];
  const rank = row => sorted.rank(row) ?? -1;
  const ranked = rows.toSorted((a, b) => (rank(a) < rank(b)) - (rank(a) > rank(b)));
  const [shown, more] = fold(section, stableOrder(body, ranked), limit);
  const header = column => {
    const onclick = () => {
      rowOrders.delete(body);
      choose({ [section]: column }, choice.sorted);
    };
    return tag('th', { class: column.class, 'aria-sort': column === sorted ? 'descending' : null },
      tag('button', { onclick, title: column.hint }, column.label));
  };
  const cells = row => columns.map(column => tag('td', { class: column.class }, column.cell(row)));
  const lines = shown.map(row => tag('tr', { key: row.name }, cells(row)));
  return [tag('table', tag('thead', tag('tr', columns.map(header))), tag('tbody', lines)), more];
}

/**
 * A table in the order of its rows, which is frozen while it is in use. Each column has a `label`, a `cell` renderer
 * and optionally a `class`.
 */
function plainTable(id, rows, columns, keyOf, limit = Infinity) {
  const [shown, more] = fold(id, stableOrder(`#${id} tbody`, rows, keyOf), limit);
  const headers = columns.map(column => tag('th', { class: column.class }, column.label));
  const cells = row => columns.map(column => tag('td', { class: column.class }, column.cell(row)));
  const lines = shown.map(row => tag('tr', { key: keyOf(row) }, cells(row)));
  return [tag('table', { id }, tag('thead', tag('tr', headers)), tag('tbody', lines)), more];
}

/** The columns for anything that has `calls`, `errors`, `p50` and `p99`. */
const RATE_COLUMNS = [
  { label: 'Calls/s', class: 'rate', cell: it => rounded(it.calls) },
  { label: 'Errors', class: 'rate', cell: it => errorShare(it.errors) },
  { label: 'p50', class: 'rate', cell: it => duration(it.p50) },
  { label: 'p99', class: 'rate', cell: it => duration(it.p99) },
];

