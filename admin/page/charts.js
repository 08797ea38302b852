// Charts of the last hour. All of them show the same minute, which the pointer, a touch or a slider selects.

/** Behind a load balancer, an older node may answer, which has only the statistics of the callers. */
const workOf = kind => kind.work ?? kind;
const historyOf = kind => latest.history?.kinds.get(kind.name) ?? { calls: [], errors: [], p50: [], p99: [] };
const minuteText = minute =>
  latest.history && new Date(Date.parse(latest.history.from) + minute * 60_000).toISOString().slice(11, 16);
/** The current value of a field, or its value in the selected minute. */
const metric = (kind, field) => (choice.minute === NOW ? workOf(kind)[field] : historyOf(kind)[field][choice.minute]);

// SVG paths for heights from 0 to 1, one unit wide per minute.
const chartY = height => (30 - height * 30).toFixed(1);
const bars = heights => heights.map((height, x) => (height ? `M${x} 31V${chartY(height)}h.8V31z` : '')).join('');
const line = heights => heights.map((height, x) =>
  (height == null ? '' : `${heights[x - 1] == null ? 'M' : 'L'}${x} ${chartY(height)}h.8`)).join('');

/** The vertical axis extends to at least `minScale`, so that noise looks flat. */
const CHARTS = {
  calls: { fields: ['calls'], shape: bars, format: orDash(value => `${rounded(value)}/s`), minScale: 1 },
  errors: { fields: ['errors'], shape: bars, format: percent, minScale: HIGH_ERROR_RATE },
  latency: { fields: ['p50', 'p99'], shape: line, format: duration, minScale: 5 },
};

/** Rounds up to 1, 2 or 5 times a power of ten. */
function roundUp(value) {
  const power = 10 ** Math.floor(Math.log10(value));
  return power * ([1, 2, 5].find(factor => factor * power >= value) ?? 10);
}

const showNow = () => choose({ minute: NOW, chart: null });

/** `place` distinguishes the charts of a kind in the overview from those in its pane. */
function chart(kind, type, place) {
  const { fields, shape, format, minScale } = CHARTS[type];
  const [series, id] = [historyOf(kind), `${place} ${type} ${kind.name}`];
  const peak = Math.max(0, ...fields.flatMap(field => series[field]));
  const scale = roundUp(Math.max(peak, minScale));
  const heights = field => series[field].map(value => value && value / scale);
  const point = ({ currentTarget, clientX }) => {
    const { left, width } = currentTarget.getBoundingClientRect();
    const minute = Math.max(0, Math.min(NOW, Math.floor((clientX - left) / width * 60)));
    if (minute !== choice.minute || id !== choice.chart) choose({ minute, chart: id });
  };
  const attributes = {
    viewBox: '0 0 60 31', preserveAspectRatio: 'none', role: 'img',
    'aria-label': `Up to ${format(peak)} in the last hour`, onpointermove: point, onpointerdown: point,
    // A finger leaves when it is lifted, which is when the value can be read.
    onpointerleave: event => { if (event.pointerType !== 'touch') showNow(); },
  };
  const [isPointedAt, isPast] = [choice.chart === id, choice.minute !== NOW];
  const reading = () => [minuteText(choice.minute), ': ', format(series[fields.at(-1)][choice.minute])];
  return tag('div.figure',
    tag('svg.chart', attributes, fields.map(field => tag(`path.${field}`, { d: shape(heights(field)) })),
      (isPast || isPointedAt) && tag('path.cursor', { d: `M${choice.minute + 0.4} 0v31` })),
    tag('div.scale', tag('span', format(scale)), tag('span', '0')),
    isPointedAt || (isPast && choice.chart === null) ? tag('div.times.reading', reading())
      : tag('div.times', tag('span', minuteText(0)), tag('span.midpoint', minuteText(30)), tag('span', 'now')));
}

/** Says which minute the values are of. Its slider selects one by keyboard, and is visible only with the focus. */
function minutePicker() {
  const when = latest.history && choice.minute !== NOW ? `at ${minuteText(choice.minute)} UTC`
    : 'now, and in the last hour (UTC)';
  const pick = event => choose({ minute: event.target.valueAsNumber, chart: null });
  return [dim(when), tag('input.minute', {
    type: 'range', max: NOW, value: NOW, 'aria-label': 'Minute to show', 'aria-valuetext': when,
    oninput: pick, onfocus: pick, onblur: showNow,
  })];
}

addEventListener('pointerdown', ({ target }) => {
  if (choice.chart && !target.closest('.chart')) showNow();
});

