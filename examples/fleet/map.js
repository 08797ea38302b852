// Draws the city and its vehicles on a canvas, in metres.

const REPORT_INTERVAL = 1000;
const MARGIN = 30, STREET = 22;
const reducedMotion = matchMedia('(prefers-reduced-motion)');

/** A vehicle glides to its latest position, and stops there: the map never shows movement that was not reported. */
export function shownPosition({ from, to, received }, now) {
  const part = Math.min((now - received) / REPORT_INTERVAL, 1);
  return { x: from.x + (to.x - from.x) * part, y: from.y + (to.y - from.y) * part };
}

export function animate(canvas, city, vehicles) {
  const pen = canvas.getContext('2d');
  const style = getComputedStyle(canvas);
  const colour = name => style.getPropertyValue(`--${name}`);
  const width = city.columns * city.block, height = city.rows * city.block;

  function draw() {
    const pixel = fit();
    drawBlocks();
    for (const fence of city.fences) drawFence(fence, pixel);
    for (const vehicle of vehicles.values()) drawVehicle(vehicle, pixel);
    for (const fence of city.fences) drawLabel(fence, pixel);
  }

  function keepDrawing() {
    draw();
    if (reducedMotion.matches) setTimeout(keepDrawing, REPORT_INTERVAL / 2);
    else requestAnimationFrame(keepDrawing);
  }

  /** Clears the canvas and centres the city. Returns the size of a CSS pixel. */
  function fit() {
    canvas.width = canvas.clientWidth * devicePixelRatio;
    canvas.height = canvas.clientHeight * devicePixelRatio;
    const scale = Math.min(canvas.width / (width + 2 * MARGIN), canvas.height / (height + 2 * MARGIN));
    pen.setTransform(scale, 0, 0, scale, (canvas.width - width * scale) / 2, (canvas.height - height * scale) / 2);
    pen.lineCap = pen.lineJoin = 'round';
    return devicePixelRatio / scale;
  }

  function drawBlocks() {
    const side = city.block - STREET;
    for (let column = 0; column < city.columns; column++) {
      for (let row = 0; row < city.rows; row++) {
        pen.fillStyle = colour((column * column + 7 * row) % 13 === 3 ? 'park' : 'block');
        pen.beginPath();
        pen.roundRect(column * city.block + STREET / 2, row * city.block + STREET / 2, side, side, 8);
        pen.fill();
      }
    }
    // The river covers only the blocks, so the streets look like bridges.
    pen.globalCompositeOperation = 'source-atop';
    pen.strokeStyle = colour('water');
    pen.lineWidth = 75;
    pen.stroke(new Path2D('M0 640 C300 560 420 820 720 720 S1100 760 1400 930'));
    pen.globalCompositeOperation = 'source-over';
  }

  function drawFence({ centre, radius }, pixel) {
    pen.save();
    pen.fillStyle = pen.strokeStyle = colour('muted');
    pen.lineWidth = 1.5 * pixel;
    pen.setLineDash([4 * pixel, 5 * pixel]);
    pen.beginPath();
    pen.arc(centre.x, centre.y, radius, 0, 2 * Math.PI);
    pen.stroke();
    pen.globalAlpha = 0.12;
    pen.fill();
    pen.restore();
  }

  function drawLabel({ name, centre }, pixel) {
    pen.font = `600 ${Math.max(15, 10 * pixel)}px system-ui, sans-serif`;
    pen.textAlign = 'center';
    pen.textBaseline = 'middle';
    pen.lineWidth = 3 * pixel;
    pen.strokeStyle = colour('block');
    pen.strokeText(name, centre.x, centre.y);
    pen.fillStyle = colour('text');
    pen.fillText(name, centre.x, centre.y);
  }

  function drawVehicle(vehicle, pixel) {
    const { x, y } = shownPosition(vehicle, performance.now());
    const heading = Math.atan2(vehicle.to.y - vehicle.from.y, vehicle.to.x - vehicle.from.x);
    pen.strokeStyle = colour(`member-${vehicle.member}`);
    pen.lineWidth = Math.max(8, 3 * pixel);
    pen.beginPath();
    pen.moveTo(x, y);
    pen.lineTo(x - 9 * Math.cos(heading), y - 9 * Math.sin(heading));
    pen.stroke();
  }

  addEventListener('resize', draw);
  matchMedia('(prefers-color-scheme: dark)').addEventListener('change', draw);
  keepDrawing();
}
