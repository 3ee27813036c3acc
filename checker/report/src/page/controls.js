// Zoom, movement, filters, details, and the way from a verdict to its evidence.

const tip = document.getElementById("tip");
const SHORTEST_VIEW = run.clock.is_time ? 100 : 5;
// A shorter run is always shown whole at first, in nanoseconds.
const LONG_RUN = 60e9;

// The charts of a long run follow when the view rests.
const CHART_DELAY = operationCount > 20000 ? 150 : 0;

let isDrawing = false;
let charts = null;

// Draws at most once for each frame, however many events ask for it.
function redraw() {
  if (isDrawing) return;

  isDrawing = true;
  requestAnimationFrame(() => {
    isDrawing = false;
    drawTimeline();
    drawChances();
    clearTimeout(charts);
    if (CHART_DELAY) charts = setTimeout(drawCharts, CHART_DELAY);
    else drawCharts();
  });
}

function show(from, to) {
  const length = Math.min(END, Math.max(SHORTEST_VIEW, to - from));
  const middle = (from + to) / 2;
  view.from = Math.max(0, Math.min(middle - length / 2, END - length));
  view.to = view.from + length;

  redraw();
  dispatchEvent(new CustomEvent("timeline-moved", { detail: middle }));
}

function zoom(factor, at = (view.from + view.to) / 2) {
  show(at - (at - view.from) * factor, at + (view.to - at) * factor);
}

function move(share) {
  const distance = (view.to - view.from) * share;
  show(view.from + distance, view.to + distance);
}

function timeAt(x) {
  return view.from + ((x - GUTTER) / (lanesCanvas.clientWidth - GUTTER)) * (view.to - view.from);
}

// Shows a time with some room around it.
function showAround(from, to) {
  const room = Math.max((to - from) * 0.12, run.end / 400, SHORTEST_VIEW);
  show(from - room, to + room);
}

// Marks the evidence in the timeline, and shows its messages.
function markFinding(finding) {
  marked.finding = finding;
  for (const figure of document.querySelectorAll("[data-diagram]")) {
    figure.hidden = run.findings[figure.dataset.diagram] !== finding;
  }
}

function showFinding(finding) {
  markFinding(finding);
  const from = Math.min(...finding.steps.map((step) => step.from));
  const to = Math.max(...finding.steps.map((step) => step.to));
  showAround(from, to);
}

function select(index) {
  marked.operation = index;
  const start = operations.start[index];
  const end = start + operations.length[index];
  if (start < view.from || end > view.to) {
    const half = Math.max((view.to - view.from) / 2, end - start);
    show(start - half, start + half);
  }

  redraw();
  const x = Math.max(GUTTER, xOf(start, lanesCanvas.clientWidth));
  showTip(describe(index), x, clientTop(operations.client[index]) + CLIENT_HEIGHT);
}

function showTip(text, x, y) {
  tip.textContent = text;
  tip.hidden = false;

  const leftMax = lanesCanvas.clientWidth - tip.offsetWidth - 4;
  tip.style.left = `${Math.max(0, Math.min(x + 12, leftMax))}px`;
  tip.style.top = `${y + 12}px`;
}

function scrollToTimeline() {
  const { top, bottom } = lanesCanvas.getBoundingClientRect();
  if (top < 0 || bottom > innerHeight) lanesCanvas.scrollIntoView({ block: "nearest" });
}

// The operation at a point: the last one that began there, with a tolerance of a few pixels.
function operationAt(x, y) {
  const lane = Math.floor((y - CLIENTS_TOP) / CLIENT_HEIGHT);
  if (x < GUTTER || !operationsOf[lane]) return null;

  const at = timeAt(x);
  const tolerance = timeAt(x + 3) - at;
  const isThere = (index) =>
    isShown[index] && operations.start[index] - tolerance <= at &&
    at <= operations.start[index] + operations.length[index] + tolerance;
  return operationsOf[lane].findLast(isThere) ?? null;
}

function textAt(x, y) {
  const operation = operationAt(x, y);
  if (operation !== null) return describe(operation);

  const at = timeAt(x);
  const tolerance = timeAt(x + 4) - at;
  const isIn = ({ from, to }) => from - tolerance <= at && at <= to + tolerance;
  const node = run.nodes[Math.floor((y - NODES_TOP) / NODE_HEIGHT)];
  if (node && y >= NODES_TOP) {
    const near = node.events.filter(([time]) => Math.abs(time - at) <= tolerance);
    const events = near.slice(0, 4).map(([time, text]) => `${timeText(time)}  ${text}`);
    const writerText = (span) => `writer of shard ${span.shard} in epoch ${span.epoch}`;
    const answers = node.answers.filter(({ time }) => Math.abs(time - at) <= 2 * tolerance);
    const roles = node.answers.length
      ? answers.slice(0, 4).map(answerText)
      : node.writer.filter(isIn).map(node.is_program ? leaderText : writerText);
    const isDown = node.down.some(([from, to]) => isIn({ from, to }));
    const states = isDown ? [...roles, "down or paused"] : roles;
    return [`n${node.node} at ${timeText(at)}`, ...states, ...events].join("\n");
  }

  return run.faults
    .filter(isIn)
    .map((fault) => `${fault.text}\n${timeText(fault.from)} to ${timeText(fault.to)}`)
    .join("\n");
}

// Pointer: details while it moves, movement of the view while a button is pressed.
let dragged = null;
lanesCanvas.addEventListener("pointerdown", (event) => {
  dragged = { x: event.offsetX, from: view.from, to: view.to };
  lanesCanvas.setPointerCapture(event.pointerId);
});
lanesCanvas.addEventListener("pointerup", () => (dragged = null));
lanesCanvas.addEventListener("pointercancel", () => (dragged = null));
lanesCanvas.addEventListener("pointermove", (event) => {
  if (dragged) {
    const distance = timeAt(dragged.x) - timeAt(event.offsetX);
    show(dragged.from + distance, dragged.to + distance);
    tip.hidden = true;
    return;
  }

  const text = event.offsetX < GUTTER ? "" : textAt(event.offsetX, event.offsetY);
  if (text) showTip(text, event.offsetX, event.offsetY);
  else tip.hidden = true;
});
lanesCanvas.addEventListener("pointerleave", () => (tip.hidden = true));
lanesCanvas.addEventListener("dblclick", (event) => zoom(0.5, timeAt(event.offsetX)));
lanesCanvas.addEventListener("wheel", (event) => {
  if (event.ctrlKey || event.metaKey) {
    zoom(Math.exp(event.deltaY / 300), timeAt(event.offsetX));
  } else if (Math.abs(event.deltaX) > Math.abs(event.deltaY)) {
    move(event.deltaX / lanesCanvas.clientWidth);
  } else {
    return; // The page scrolls as usual.
  }
  event.preventDefault();
}, { passive: false });

function selectNext(direction) {
  let index = marked.operation;
  if (index === null) {
    const firstInView = operations.start.findIndex((start) => start >= view.from);
    index = direction > 0 ? firstInView - 1 : firstInView;
  }

  do {
    index += direction;
  } while (index >= 0 && index < operationCount && !isShown[index]);
  if (index >= 0 && index < operationCount) select(index);
}

const KEYS = {
  ArrowLeft: () => move(-0.1),
  ArrowRight: () => move(0.1),
  "+": () => zoom(0.5),
  "=": () => zoom(0.5),
  "-": () => zoom(2),
  0: () => show(0, END),
  n: () => selectNext(1),
  p: () => selectNext(-1),
  Escape: () => {
    marked.operation = null;
    tip.hidden = true;
    redraw();
  },
};
lanesCanvas.addEventListener("keydown", (event) => {
  const action = KEYS[event.key] ?? KEYS[event.key.toLowerCase()];
  if (!action || event.ctrlKey || event.metaKey || event.altKey) return;
  event.preventDefault();
  action();
});
for (const button of document.querySelectorAll("[data-zoom]")) {
  const { zoom: factor } = button.dataset;
  button.addEventListener("click", () => (factor === "all" ? show(0, END) : zoom(Number(factor))));
}

// Filters.
const filters = document.getElementById("filters");
const keyNames = [...new Set(operations.key)].slice(0, 1000).map((key) => run.texts[key]);
document.getElementById("keys").append(...keyNames.map((key) => new Option(key, key)));
const clientOptions = run.clients.map((name, lane) => new Option(name, lane));
document.getElementById("client").append(...clientOptions);

filters.addEventListener("submit", (event) => event.preventDefault());
filters.addEventListener("input", () => {
  const key = filters.querySelector("#key").value.trim();
  const client = filters.querySelector("#client").value;
  const outcomes = [...filters.querySelectorAll("[name=outcome]")].map((box) => box.checked);
  // The full name of a key selects only that key, and not all that contain it.
  const isKnown = keyNames.includes(key);

  for (let index = 0; index < operationCount; index++) {
    const name = run.texts[operations.key[index]];
    const hasKey = isKnown ? name === key : name.includes(key);
    const hasClient = client === "" || operations.client[index] === Number(client);
    isShown[index] = hasKey && hasClient && outcomes[operations.outcome[index]];
  }
  redraw();
});

function showOnly(key) {
  filters.querySelector("#key").value = key;
  filters.dispatchEvent(new Event("input"));
}

// From the texts to the timeline.
addEventListener("show-time", ({ detail: time }) => {
  show(time - run.end / 60, time + run.end / 60);
  scrollToTimeline();
});
for (const details of document.querySelectorAll("[data-finding]")) {
  const finding = run.findings[details.dataset.finding];
  if (details.open) marked.finding = finding;
  details.addEventListener("toggle", () => {
    if (details.open && marked.finding !== finding) showFinding(finding);
    else if (!details.open && marked.finding === finding) marked.finding = null;
    redraw();
  });

  for (const button of details.querySelectorAll("[data-step]")) {
    button.addEventListener("click", () => {
      const { from, to, operation } = finding.steps[button.dataset.step];
      const room = Math.max(run.end / 60, (to - from) * 2);
      show(from - room, to + room);
      if (operation !== null) select(operation);
      scrollToTimeline();
    });
  }
}
for (const button of document.querySelectorAll("[data-operation]")) {
  button.addEventListener("click", () => {
    select(Number(button.dataset.operation));
    scrollToTimeline();
  });
}
for (const button of document.querySelectorAll("[data-key]")) {
  button.addEventListener("click", () => {
    showOnly(button.dataset.key);
    scrollToTimeline();
  });
}

matchMedia("(prefers-color-scheme: dark)").addEventListener("change", () => {
  readColours();
  redraw();
});
new ResizeObserver(redraw).observe(lanesCanvas.parentElement);

// Without nodes and faults, the whole of a long run shows little.
if (marked.finding && operationCount > 100 && run.nodes.length + run.faults.length === 0) {
  showFinding(marked.finding);
} else if (run.healed && run.end > Math.max(4 * run.healed, LONG_RUN)) {
  // The wait for missing data would squeeze all else into a corner.
  show(0, 1.5 * run.healed);
} else {
  show(0, END);
}
