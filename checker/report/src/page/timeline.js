// The timeline: faults, nodes with their roles, and clients with their operations.

const lanesCanvas = document.getElementById("lanes");
const AXIS_HEIGHT = 24;
const FAULT_HEIGHT = 18;
const ROLE_HEIGHT = 24;
// Below its roles, a node whose protocol is unknown has the operations that it has served.
const SERVED_HEIGHT = run.nodes.some((node) => node.is_program) ? 10 : 0;
const NODE_HEIGHT = ROLE_HEIGHT + SERVED_HEIGHT;
const OVERLAP_HEIGHT = run.overlaps.length ? 20 : 0;
const CLIENT_HEIGHT = run.clients.length <= 16 ? 24 : run.clients.length <= 40 ? 16 : 10;
const LANE_GAP = 8;

// Faults that overlap get rows of their own, so that their names do not.
const faultRows = [];
for (const fault of run.faults) {
  let row = faultRows.findIndex((end) => end < fault.from);
  if (row < 0) row = Math.min(faultRows.length, 11);
  faultRows[row] = Math.max(fault.to, fault.from + run.end / 12);
  fault.row = row;
}
const FAULTS_HEIGHT = faultRows.length * FAULT_HEIGHT + (run.faults.length ? 4 : 0);
const NODES_TOP = AXIS_HEIGHT + FAULTS_HEIGHT + OVERLAP_HEIGHT;
const CLIENTS_TOP = NODES_TOP + run.nodes.length * NODE_HEIGHT + (run.nodes.length ? LANE_GAP : 0);
const TIMELINE_HEIGHT = CLIENTS_TOP + run.clients.length * CLIENT_HEIGHT + LANE_GAP;

// The violation whose evidence is marked, and the selected operation.
const marked = { finding: null, operation: null };

function clientTop(lane) {
  return CLIENTS_TOP + lane * CLIENT_HEIGHT;
}

function drawTimeline() {
  const { context, width } = prepare(lanesCanvas, TIMELINE_HEIGHT);

  context.save();
  context.beginPath();
  context.rect(GUTTER, 0, width - GUTTER, TIMELINE_HEIGHT);
  context.clip();

  drawGrid(context, width, AXIS_HEIGHT, TIMELINE_HEIGHT);
  drawFaultBands(context, width, AXIS_HEIGHT, TIMELINE_HEIGHT);
  drawTimes(context, width, AXIS_HEIGHT / 2);
  drawFaultNames(context, width);
  run.nodes.forEach((node, lane) => drawNode(context, width, node, NODES_TOP + lane * NODE_HEIGHT));
  if (SERVED_HEIGHT) drawServed(context, width);
  drawOverlaps(context, width);
  const visible = drawOperations(context, width);
  drawSelection(context, width);
  drawMarks(context, width);

  context.restore();
  drawNames(context);
  Object.assign(lanesCanvas.dataset, { from: view.from, to: view.to, visible });
}

// Whether the open violation has a mark at this time in the lane of a node, or of the faults.
function hasMark(at, node) {
  const steps = marked.finding?.steps ?? [];
  return steps.some((step) => step.operation === null && step.node === node && step.to === at);
}

function drawFaultNames(context, width) {
  context.fillStyle = colours["fault-text"];
  for (const [index, fault] of run.faults.entries()) {
    const left = xOf(fault.from, width);
    const right = xOf(fault.to, width);
    if (right < GUTTER || left > width) continue;

    // A name has room up to the next fault of its row, or up to the mark of its own end.
    const next = run.faults.slice(index + 1).filter((other) => other.row === fault.row);
    const end = hasMark(fault.to, null) && fault.to > fault.from ? right - 8 : width;
    const free = Math.min(end, ...next.map((other) => xOf(other.from, width)));
    const x = Math.max(GUTTER, left) + (hasMark(fault.from, null) ? 13 : 5);
    const y = AXIS_HEIGHT + (fault.row + 0.5) * FAULT_HEIGHT;
    context.fillText(fitted(context, fault.text, free - x - 4), x, y);
  }
}

function leaderText(span) {
  return span.epoch ? `leader, term ${span.epoch}` : "leader";
}

function drawNode(context, width, node, top) {
  const middle = top + ROLE_HEIGHT / 2;
  context.fillStyle = colours.line;
  context.fillRect(GUTTER, middle - 1, width - GUTTER, 2);

  drawRoles(context, width, node, top);
  drawDowntimes(context, width, node, top);
  drawAnswers(context, width, node, middle);
  drawNodeEvents(context, width, node, top);
}

// Without epochs, each node has a colour of its own.
function roleColour(node, epoch) {
  return colours[`epoch-${((Math.max(1, epoch || node.node) - 1) % 5) + 1}`];
}

function drawRoles(context, width, node, top) {
  const isSampled = node.answers.length > 0;
  for (const span of node.writer) {
    const end = span.to === run.end && !isSampled ? END : span.to;
    const { left, right } = extentOf(span.from, end, width);
    if (right < left) continue;
    context.fillStyle = roleColour(node, span.epoch);
    context.globalAlpha = isSampled ? 0.4 : 1;
    context.fillRect(left, top + 4, Math.max(2, right - left), ROLE_HEIGHT - 8);
    context.globalAlpha = 1;

    // A name has room up to the next answer.
    const next = node.answers.find(({ time }) => xOf(time, width) > left + 4);
    const free = Math.min(right, next ? xOf(next.time, width) - 8 : right) - left - 12;
    context.fillStyle = isSampled ? colours.text : colours.background;
    const role = node.is_program ? leaderText(span) : `writer, epoch ${span.epoch}`;
    const x = left + (isSampled || hasMark(span.from, node.node) ? 13 : 5);
    context.fillText(fitted(context, role, free), x, top + ROLE_HEIGHT / 2 + 0.5);
  }
}

// Hatches the periods in which a node is down or paused.
function drawDowntimes(context, width, node, top) {
  context.strokeStyle = colours.down;
  context.lineWidth = 1;
  for (const [from, to] of node.down) {
    const { left, right } = extentOf(from, to, width);
    if (right <= left) continue;

    context.save();
    context.beginPath();
    context.rect(left, top + 2, right - left, ROLE_HEIGHT - 4);
    context.stroke();
    context.clip();
    context.beginPath();
    for (let x = left - ROLE_HEIGHT; x < right; x += 6) {
      context.moveTo(x, top + ROLE_HEIGHT);
      context.lineTo(x + ROLE_HEIGHT, top);
    }
    context.stroke();
    context.restore();
  }
}

function drawNodeEvents(context, width, node, top) {
  context.fillStyle = colours.text;
  let last = -10;
  for (const [at] of node.events) {
    const x = xOf(at, width);
    if (x < GUTTER || x > width || x - last < 3) continue;
    last = x;
    context.beginPath();
    context.arc(x, top + ROLE_HEIGHT - 4, 2, 0, 7);
    context.fill();
  }
}

// Kinds of bars, in the order in which they are drawn: the rarer ones stay visible.
const KINDS = ["read", "write", "failed", "unknown"];
const LABEL_COLOURS = ["on-read", "on-write", "background", "on-unknown"];

const kindOf = Uint8Array.from(operations.outcome, (outcome, index) => {
  if (outcome !== OK) return outcome + 1;
  return ["read", "get"].includes(run.texts[operations.function[index]]) ? 0 : 1;
});

// Operations that are narrower than this are drawn together, as strips without a text.
const NARROW = 2;

// Places the visible operations, as bars and strips of each kind, and counts them.
function placeOperations(width) {
  const bars = KINDS.map(() => []);
  const strips = KINDS.map(() => []);
  // The last strip of each lane and kind.
  const lastStrips = run.clients.map(() => []);
  const scale = (width - GUTTER) / (view.to - view.from);
  let visible = 0;

  for (let index = 0; index < operationCount; index++) {
    const start = operations.start[index];
    if (start > view.to) continue;
    const length = operations.length[index];
    if (!isShown[index] || start + length < view.from) continue;
    visible++;

    const kind = kindOf[index];
    const lane = operations.client[index];
    const left = GUTTER + (start - view.from) * scale;
    const right = left + length * scale;
    if (right - left >= NARROW) {
      bars[kind].push({
        index,
        lane,
        left: Math.max(left, GUTTER - 5),
        right: Math.min(right, width + 5),
      });
      continue;
    }

    const last = lastStrips[lane][kind];
    if (last && left < last.right + 1) {
      last.right = Math.max(last.right, right);
    } else {
      const strip = { lane, left, right };
      strips[kind].push(strip);
      lastStrips[lane][kind] = strip;
    }
  }
  return { bars, strips, visible };
}

// Draws the operations, and returns their number.
function drawOperations(context, width) {
  const { bars, strips, visible } = placeOperations(width);
  const height = Math.max(2, CLIENT_HEIGHT - (CLIENT_HEIGHT > 12 ? 6 : 2));
  const topOf = (lane) => clientTop(lane) + (CLIENT_HEIGHT - height) / 2;

  KINDS.forEach((name, kind) => {
    context.fillStyle = colours[name];
    for (const { lane, left, right } of strips[kind]) {
      context.fillRect(left, topOf(lane), Math.max(1.5, right - left), height);
    }
    for (const { lane, left, right } of bars[kind]) {
      context.fillRect(left, topOf(lane), right - left, height);
    }
    if (CLIENT_HEIGHT >= 16) drawLabels(context, bars[kind], colours[LABEL_COLOURS[kind]]);
  });
  return visible;
}

function drawLabels(context, bars, colour) {
  context.fillStyle = colour;

  // Bars of one lane can overlap. Their labels must not.
  const labelEnds = run.clients.map(() => 0);
  for (const { index, lane, left, right } of bars) {
    const x = Math.max(left, GUTTER) + 4;
    const free = right - x - 4;
    if (free < 19 || x < labelEnds[lane]) continue;

    const text = fitted(context, labelOf(index), free);
    context.fillText(text, x, clientTop(lane) + CLIENT_HEIGHT / 2 + 0.5);
    labelEnds[lane] = x + context.measureText(text).width + 6;
  }
}

function drawSelection(context, width) {
  if (marked.operation === null) return;
  outline(context, width, marked.operation, colours.text);
}

function outline(context, width, index, colour) {
  const left = xOf(operations.start[index], width);
  const length = xOf(operations.start[index] + operations.length[index], width) - left;
  const top = clientTop(operations.client[index]);

  context.strokeStyle = colour;
  context.lineWidth = 2;
  context.strokeRect(left - 1, top + 1, Math.max(3, length + 2), CLIENT_HEIGHT - 2);
}

// Marks the steps of the open violation with their numbers.
function drawMarks(context, width) {
  const taken = [];
  (marked.finding?.steps ?? []).forEach((step, number) => {
    const { operation, node, is_evidence: isEvidence } = step;
    const colour = isEvidence && marked.finding.is_violation ? colours.violated : colours.muted;
    const lane = run.nodes.findIndex((known) => known.node === node);
    const fault = run.faults.find(({ from, to }) => from === step.to || to === step.to);
    let y = AXIS_HEIGHT + ((fault?.row ?? 0) + 0.5) * FAULT_HEIGHT;
    if (operation !== null) {
      outline(context, width, operation, colour);
      y = clientTop(operations.client[operation]) + CLIENT_HEIGHT / 2;
    } else if (lane >= 0) {
      y = NODES_TOP + lane * NODE_HEIGHT + ROLE_HEIGHT / 2;
    }

    let x = xOf(step.to, width) + (operation === null ? 0 : 9);
    if (step.to <= view.to) x = Math.min(x, width - 10);
    const overlaps = (other) => Math.abs(other.x - x) < 17 && Math.abs(other.y - y) < 17;
    const aside = step.to <= view.to && x > width - 44 ? -17 : 17;
    while (taken.some(overlaps)) x += aside;
    taken.push({ x, y });

    context.fillStyle = colour;
    context.beginPath();
    context.arc(x, y, 8, 0, 7);
    context.fill();
    context.fillStyle = isEvidence ? colours["on-violated"] : colours.background;
    context.textAlign = "center";
    context.fillText(String(number + 1), x, y + 0.5);
    context.textAlign = "left";
  });
}

function drawNames(context) {
  context.fillStyle = colours.text;
  context.textAlign = "left";
  if (run.faults.length) context.fillText("faults", 8, AXIS_HEIGHT + FAULT_HEIGHT / 2);
  run.nodes.forEach((node, lane) => {
    const shard = node.shard === null ? "" : ` shard ${node.shard}`;
    const kind = node.kind ? ` ${node.kind}` : "";
    const name = fitted(context, `n${node.node}${kind}${shard}`, GUTTER - 10);
    context.fillText(name, 8, NODES_TOP + lane * NODE_HEIGHT + ROLE_HEIGHT / 2);
  });

  // Narrow lanes have no room for a name each.
  const every = Math.ceil(14 / CLIENT_HEIGHT);
  run.clients.forEach((name, lane) => {
    if (lane % every !== 0) return;
    context.fillText(fitted(context, name, GUTTER - 10), 8, clientTop(lane) + CLIENT_HEIGHT / 2);
  });
}
