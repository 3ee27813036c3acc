// The parts of the timeline that show a split brain: who claims to lead, and who serves.

// Draws each answer to the probe of the role as a diamond, filled if the node claims to lead.
function drawAnswers(context, width, node, y) {
  context.lineWidth = 1;
  let last = null;
  for (const { time, leads } of node.answers) {
    const x = xOf(time, width);
    if (last?.leads === leads && x - last.x < 10) continue;
    last = { x, leads };

    const radius = leads ? 7 : 4;
    context.fillStyle = leads ? roleColour(node, 0) : colours.background;
    context.strokeStyle = leads ? colours.background : colours.muted;
    context.beginPath();
    context.moveTo(x - radius, y);
    context.lineTo(x, y - radius);
    context.lineTo(x + radius, y);
    context.lineTo(x, y + radius);
    context.closePath();
    context.fill();
    context.stroke();
  }
}

function answerText({ time, leads, source }) {
  const how = source === "replay" ? "asked in a replay" : "asked";
  return `${timeText(time)}  ${how}: ${leads ? "claims" : "does not claim"} to lead`;
}

// Draws a tick for each successful operation in the lane of the node that has served it.
function drawServed(context, width) {
  const lanes = new Map(run.nodes.map(({ node }, lane) => [node, lane]));
  const lastTicks = run.nodes.map(() => []);

  for (let index = 0; index < operationCount; index++) {
    const lane = lanes.get(operations.node[index]);
    if (lane === undefined || !isShown[index] || operations.outcome[index] !== OK) continue;

    const kind = kindOf[index];
    const x = Math.round(xOf(operations.start[index] + operations.length[index], width));
    if (x < GUTTER || x > width || lastTicks[lane][kind] === x) continue;
    lastTicks[lane][kind] = x;

    context.fillStyle = colours[KINDS[kind]];
    context.fillRect(x, NODES_TOP + lane * NODE_HEIGHT + ROLE_HEIGHT - 1, 1.5, SERVED_HEIGHT - 2);
  }
}

// Frames the lanes of the nodes while two of them claim to lead.
function drawOverlaps(context, width) {
  const top = NODES_TOP - OVERLAP_HEIGHT;
  const colour = run.findings.length ? colours.violated : colours.muted;
  context.strokeStyle = colour;
  context.lineWidth = 2;

  for (const overlap of run.overlaps) {
    const { left, right } = extentOf(overlap.from, overlap.to, width);
    if (right < left) continue;
    context.setLineDash(overlap.answers ? [5, 4] : []);
    context.strokeRect(left, top + 1, right - left, CLIENTS_TOP - LANE_GAP - top);
    context.fillStyle = colour;
    context.fillRect(left - 1, top, right - left + 2, OVERLAP_HEIGHT - 2);

    // The name of a short overlap stands beside it.
    const names = [`two leaders: n${overlap.old} and n${overlap.new}`, "two leaders"];
    const name = names.find((text) => context.measureText(text).width < right - left - 8);
    context.fillStyle = name ? colours.background : colour;
    context.fillText(name ?? names[1], (name ? left : right) + 5, top + OVERLAP_HEIGHT / 2 - 0.5);
  }
  context.setLineDash([]);
}
