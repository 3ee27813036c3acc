// The probability of the failure by the time of a fork, for the visible part of the run.

const chancesCanvas = document.getElementById("chances");
const bisection = JSON.parse(document.getElementById("bisection-data")?.textContent ?? "null");
const CHANCES_TOP = 22;
const CHANCES_HEIGHT = 130;
// Distance of the forks' dots from the plot.
const FORK_OFFSET = 11;

const yOfChance = (chance) => CHANCES_TOP + (1 - chance) * CHANCES_HEIGHT;

function drawChances() {
  if (!chancesCanvas) return;
  const bottom = CHANCES_HEIGHT + 2 * CHANCES_TOP;
  const { context, width } = prepare(chancesCanvas, bottom + 20);
  drawGrid(context, width, 0, bottom);
  drawFaultBands(context, width, 0, bottom);
  drawPlateaus(context, width, bottom);

  context.fillStyle = colours.text;
  for (const { at, failed } of bisection.forks) {
    const y = failed ? yOfChance(1) - FORK_OFFSET : yOfChance(0) + FORK_OFFSET;
    context.beginPath();
    context.arc(xOf(at, width), y, 2.5, 0, 2 * Math.PI);
    context.fill();
  }

  // What lies before the view has been drawn where the labels belong.
  context.clearRect(0, 0, GUTTER - 3, bottom);
  context.fillStyle = colours.muted;
  context.textAlign = "right";
  for (const chance of [0, 0.5, 1]) {
    context.fillText(`${100 * chance}%`, GUTTER - 8, yOfChance(chance));
  }
  drawTimes(context, width, bottom + 10);
}

// Draws each plateau with its interval, and the rises between them.
function drawPlateaus(context, width, height) {
  const fill = (from, to, top, bottom, colour) => {
    const { left, right } = extentOf(from, to, width);
    context.fillStyle = colour;
    if (left <= right) context.fillRect(left, top, Math.max(3, right - left), bottom - top);
  };

  const points = [];
  for (const [index, { from, to, share, low, high }] of bisection.plateaus.entries()) {
    fill(from, to, yOfChance(high), yOfChance(low), colours.read);
    if (index > 0) fill(bisection.plateaus[index - 1].to, from, 0, height, colours.rise);
    points.push(...[from, to].map((at) => ({ x: xOf(at, width), y: yOfChance(share) })));
  }
  drawCurve(context, points, colours.write);
}

for (const button of document.querySelectorAll("#bisection button")) {
  const { from, to } = button.dataset;
  button.addEventListener("click", () => showAround(Number(from), Number(to)));
}
for (const list of document.querySelectorAll(".rise-events")) {
  list.scrollTop = (list.querySelector(".within")?.offsetTop ?? 0) - list.clientHeight / 3;
}
