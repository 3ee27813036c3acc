// Rates and latencies over time, for the visible part and the chosen operations.

const ratesCanvas = document.getElementById("rates");
const RATE_HEIGHT = 110;
const LATENCY_TOP = 150;
const LATENCY_HEIGHT = 130;
const DOT_RADIUS = 1.5;
const BUCKET_WIDTH = 8;

function quantile(sorted, share) {
  return sorted[Math.min(sorted.length - 1, Math.floor(sorted.length * share))];
}

// Counts the operations that ended in each part of the view.
function buckets(count) {
  const all = Array.from({ length: count }, () => ({ outcomes: [0, 0, 0], latencies: [] }));
  const size = (view.to - view.from) / count;

  for (let index = 0; index < operationCount; index++) {
    const end = operations.start[index] + operations.length[index];
    if (!isShown[index] || end < view.from || end > view.to) continue;
    const bucket = all[Math.min(count - 1, Math.floor((end - view.from) / size))];
    bucket.outcomes[operations.outcome[index]]++;
    if (operations.outcome[index] === OK) bucket.latencies.push(operations.length[index]);
  }

  // Typed arrays sort numbers many times faster.
  for (const bucket of all) bucket.latencies = Float64Array.from(bucket.latencies).sort();
  return all;
}

function drawCharts() {
  if (!ratesCanvas) return;
  const height = LATENCY_TOP + LATENCY_HEIGHT + 22;
  const { context, width } = prepare(ratesCanvas, height);
  drawGrid(context, width, 0, height - 20);
  drawFaultBands(context, width, 0, height - 20);

  const count = Math.max(10, Math.floor((width - GUTTER) / BUCKET_WIDTH));
  const all = buckets(count);
  drawRates(context, width, all);
  drawLatencies(context, width, all);
  drawTimes(context, width, height - 10);
}

function drawRates(context, width, all) {
  const most = Math.max(1, ...all.map(({ outcomes }) => outcomes[0] + outcomes[1] + outcomes[2]));
  const step = (width - GUTTER) / all.length;
  const scale = (RATE_HEIGHT - 14) / most;

  all.forEach(({ outcomes }, place) => {
    let bottom = RATE_HEIGHT;
    ["write", "failed", "unknown"].forEach((colour, outcome) => {
      const height = outcomes[outcome] * scale;
      context.fillStyle = colours[colour];
      context.fillRect(GUTTER + place * step, bottom - height, step - 1, height);
      bottom -= height;
    });
  });

  const perSecond = (most * all.length * 1e9) / (view.to - view.from);
  context.fillStyle = colours.text;
  context.fillText("operations", 8, 14);
  context.fillText("per second", 8, 29);
  context.fillStyle = colours.muted;
  const peak = Number(perSecond.toPrecision(2)).toLocaleString("en", { notation: "compact" });
  context.fillText(`max ${peak}`, 8, 46);
}

function drawLatencies(context, width, all) {
  const filled = all.map(({ latencies }) => latencies).filter((sorted) => sorted.length > 0);
  context.fillStyle = colours.text;
  context.fillText("latency", 8, LATENCY_TOP - 18);
  if (filled.length === 0) return;

  // The scale is logarithmic, from one power of ten to another.
  const low = Math.max(1, Math.min(...filled.map((sorted) => quantile(sorted, 0.5))));
  const high = Math.max(low * 1.01, ...filled.map((sorted) => quantile(sorted, 0.99)));
  const bottom = 10 ** Math.floor(Math.log10(low));
  const top = 10 ** Math.ceil(Math.log10(high));
  const yOf = (latency) => {
    const share = Math.log(Math.max(latency, bottom) / bottom) / Math.log(top / bottom);
    return LATENCY_TOP + LATENCY_HEIGHT - share * LATENCY_HEIGHT;
  };

  for (let line = bottom; line <= top * 1.01; line *= 10) {
    context.fillStyle = colours.line;
    context.fillRect(GUTTER, Math.round(yOf(line)), width - GUTTER, 1);
    context.fillStyle = colours.muted;
    context.textAlign = "right";
    if (line > bottom || top / bottom < 1e4) {
      context.fillText(durationText(line), GUTTER - 6, yOf(line));
    }
    context.textAlign = "left";
  }

  const step = (width - GUTTER) / all.length;
  const curve = (share) => all.map(({ latencies }, place) => {
    if (latencies.length === 0) return null;
    return { x: GUTTER + (place + 0.5) * step, y: yOf(quantile(latencies, share)) };
  });
  drawCurve(context, curve(0.99), colours["epoch-2"]);
  drawCurve(context, curve(0.5), colours.write);
}

// Connects the points. A null interrupts the line.
function drawCurve(context, points, colour) {
  context.strokeStyle = colour;
  context.fillStyle = colour;
  context.lineWidth = 1.5;

  context.beginPath();
  for (const [place, point] of points.entries()) {
    if (!point) continue;
    if (points[place - 1]) context.lineTo(point.x, point.y);
    else context.moveTo(point.x, point.y);
  }
  context.stroke();

  // A point without neighbours is on no line.
  for (const { x, y } of points.filter(Boolean)) {
    context.fillRect(x - DOT_RADIUS, y - DOT_RADIUS, 2 * DOT_RADIUS, 2 * DOT_RADIUS);
  }
}
