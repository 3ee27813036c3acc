// The data of the run, the visible part of it, and what all drawings need.

const run = JSON.parse(document.getElementById("data").textContent);
const operations = run.operations;
const operationCount = operations.start.length;
const OUTCOMES = ["ok", "failed", "unknown outcome"];
const OK = 0;

// The axis ends a little after the last event, so that the event stays visible.
const END = run.end * 1.02 || 1;
// The visible part of the axis.
const view = { from: 0, to: END };
// 1 for each operation that the filters let through.
const isShown = new Uint8Array(operationCount).fill(1);

// The operations of each lane, by their start.
const operationsOf = run.clients.map(() => []);
for (let index = 0; index < operationCount; index++) {
  operationsOf[operations.client[index]].push(index);
}

function textOf(index) {
  const name = run.texts[operations.function[index]];
  const key = run.texts[operations.key[index]];
  const value = operations.value[index];
  if (key === "") return `${name} ${value}`;
  return value === "" ? `${name} ${key}` : `${name} ${key} = ${value}`;
}

// Text of a bar, whose colour shows the kind of the operation.
function labelOf(index) {
  const key = run.texts[operations.key[index]];
  const value = operations.value[index];
  const name = run.texts[operations.function[index]];
  if (key === "" || !["read", "write", "delete"].includes(name)) return textOf(index);
  return value === "" ? key : `${key} = ${value}`;
}

function describe(index) {
  const start = operations.start[index];
  const length = operations.length[index];
  const duration = run.clock.is_time ? ` (${durationText(length)})` : "";
  const lines = [
    textOf(index),
    `${run.clients[operations.client[index]]}: ${OUTCOMES[operations.outcome[index]]}`,
    `${timeText(start)} to ${timeText(start + length)}${duration}`,
  ];

  const detail = run.texts[operations.detail[index]];
  if (detail) lines.push(detail);
  if (operations.entry[index]) lines.push(`log entry ${operations.entry[index]}`);
  return lines.join("\n");
}

function timeText(at, digits = 3) {
  const { unit, unit_length: length, is_time: isTime } = run.clock;
  if (!isTime) return `event ${Math.round(at)}`;
  return `${(at / length).toFixed(length === 1 ? 0 : digits)} ${unit}`;
}

function durationText(length) {
  for (const [unit, size] of [["s", 1e9], ["ms", 1e6], ["µs", 1e3]]) {
    if (length >= size) return `${Number((length / size).toPrecision(3))} ${unit}`;
  }
  return `${length} ns`;
}

// A canvas cannot use the variables of colours.css, so each is looked up on its first use.
let colours = {};
function readColours() {
  const style = getComputedStyle(document.documentElement);
  colours = new Proxy({}, {
    get: (known, name) => (known[name] ??= style.getPropertyValue(`--${name}`).trim()),
  });
}
readColours();

// Width of the names on the left of all drawings. It grows with the longest name of a client.
const GUTTER = run.clients.reduce((width, name) => Math.max(width, 12 + 7 * name.length), 84);

// Prepares a canvas of the given height for its resolution. Returns its context and its width.
function prepare(canvas, height) {
  const scale = window.devicePixelRatio || 1;
  const width = canvas.parentElement.clientWidth;
  const pixelWidth = Math.round(width * scale);
  const pixelHeight = Math.round(height * scale);
  if (canvas.width !== pixelWidth || canvas.height !== pixelHeight) {
    canvas.width = pixelWidth;
    canvas.height = pixelHeight;
    canvas.style.height = `${height}px`;
  }

  const context = canvas.getContext("2d");
  context.setTransform(scale, 0, 0, scale, 0, 0);
  context.clearRect(0, 0, width, height);
  context.font = "12px system-ui, sans-serif";
  context.textBaseline = "middle";
  return { context, width };
}

// Horizontal position of a time.
function xOf(at, width) {
  return GUTTER + ((at - view.from) / (view.to - view.from)) * (width - GUTTER);
}

// Horizontal extent of a period within the view. For one outside of it, `right` is below `left`.
function extentOf(from, to, width) {
  return { left: Math.max(GUTTER, xOf(from, width)), right: Math.min(width, xOf(to, width)) };
}

// Faults as bands behind everything else.
function drawFaultBands(context, width, top, height) {
  context.fillStyle = colours.fault;
  for (const fault of run.faults) {
    const { left, right } = extentOf(fault.from, fault.to, width);
    if (right >= GUTTER && left <= width) {
      context.fillRect(left, top, Math.max(2, right - left), height);
    }
  }
}

// Times on the axis, with about 110 pixels between them.
function ticks(width) {
  const wanted = ((view.to - view.from) * 110) / (width - GUTTER);
  const power = 10 ** Math.floor(Math.log10(wanted));
  const step = [1, 2, 5, 10].map((factor) => factor * power).find((size) => size >= wanted);
  const size = run.clock.is_time ? step : Math.max(1, step);
  const digits = Math.max(0, -Math.floor(Math.log10(size / run.clock.unit_length) + 1e-9));

  const marks = [];
  for (let at = Math.ceil(view.from / size) * size; at <= view.to; at += size) {
    marks.push({ x: xOf(at, width), text: timeText(at, digits) });
  }
  return marks;
}

// Labels the grid lines, as far as the labels fit.
function drawTimes(context, width, y) {
  context.fillStyle = colours.muted;
  context.textAlign = "left";
  let free = 0;
  for (const { x, text } of ticks(width)) {
    const end = x + 8 + context.measureText(text).width;
    if (x < free || end >= width) continue;
    context.fillText(text, x + 4, y);
    free = end;
  }
}

function drawGrid(context, width, top, height) {
  context.fillStyle = colours.line;
  for (const { x } of ticks(width)) context.fillRect(Math.round(x), top, 1, height);
}

// Shortens a text to a width in pixels.
function fitted(context, text, width) {
  const full = context.measureText(text).width;
  if (full <= width) return text;

  for (let count = Math.floor((text.length * width) / full); count >= 2; count--) {
    const short = `${text.slice(0, count)}…`;
    if (context.measureText(short).width <= width) return short;
  }
  return "";
}
