// Page of the playground: sends the choices of the player to the server, and draws its replies.
import { draw, drawChallenges, drawSuggestion, find } from "/page/draw.js";

const play = location.pathname;
/** Time between two moves that the page makes on its own, in milliseconds. */
const PAUSE = 700;

let view;
let challenges = [];
/** The actions of the suggested way that are still to come. */
let suggested = [];
/** Revision in which the player went on after a violation. */
let accepted = -1;
/** The present series of automatic moves; null if there is none. */
let series = null;

async function request(path, body) {
  const options = body === undefined ? {} : {
    method: "POST",
    headers: { "content-type": "application/json" },
    body: typeof body === "string" ? body : JSON.stringify(body),
  };
  let reply;
  try {
    reply = await fetch(path, options);
  } catch {
    throw new Error("The playground is not responding. Restart it in the terminal.");
  }
  const content = await reply.json().catch(() => ({ error: `The request was refused (${reply.status}).` }));
  if (!reply.ok) throw new Error(content.error);
  return content;
}

/** Sends a request that changes the play, and draws the result. Returns whether it succeeded. */
async function change(path, body) {
  try {
    show(await request(`${play}/${path}`, body));
    report("");
    return true;
  } catch (error) {
    stop();
    report(error.message);
    const present = await request(`${play}/state`).catch(() => null);
    if (present) show(present);
    return false;
  }
}

function report(message) {
  find("error").textContent = message;
  find("error").hidden = message === "";
}

function isStopped() {
  return view.last?.broken.length > 0 && accepted !== view.revision;
}

function show(next) {
  view = next;
  const solved = new Set(JSON.parse(localStorage.getItem("solved") ?? "[]"));
  view.solved.forEach((id) => solved.add(id));
  localStorage.setItem("solved", JSON.stringify([...solved]));
  if (isStopped()) stop();
  draw(view, {
    isStopped: isStopped(),
    suggested: suggested[0],
    solved: challenges.filter(({ id }) => view.solved.includes(id)),
    move,
    goTo,
    goOn: () => { accepted = view.revision; show(view); },
  });
  drawChallenges(challenges, solved, start);
  drawSuggestion(suggested.length > 0 ? { steps: suggested, canPlay: series === null, play: playSuggestion } : null);
  find("run").textContent = series === null ? "Run" : "Stop";
}

async function move(index) {
  const { text } = view.moves[index];
  suggested = text === suggested[0] ? suggested.slice(1) : [];
  return change("move", { revision: view.revision, index });
}

function goTo(position) {
  stop();
  suggested = [];
  return change("go", { position });
}

function start(wanted) {
  stop();
  suggested = [];
  return change("start", wanted);
}

function stop() {
  series = null;
  find("run").textContent = "Run";
}

/** Repeats a move until it fails, or the player stops it. */
async function repeat(step) {
  const own = {};
  series = own;
  while (series === own && await step() && series === own) {
    await new Promise((resolve) => setTimeout(resolve, PAUSE));
  }
  if (series === own) stop();
  show(view);
}

function run() {
  if (series !== null) return stop();
  suggested = [];
  return repeat(() => change("run", { revision: view.revision, seed: Number(find("seed").value) || 0 }));
}

function playSuggestion() {
  return repeat(async () => {
    const index = view.moves.findIndex(({ text }) => text === suggested[0]);
    return index >= 0 && move(index);
  });
}

async function suggest() {
  stop();
  const { revision } = view;
  find("suggest").disabled = true;
  drawSuggestion({ message: "Searching; this takes a few seconds at most ..." });
  try {
    const found = await request(`${play}/suggest`, {});
    if (view.revision !== revision) {
      drawSuggestion({ message: "The run has changed since the search began. Search again." });
    } else {
      suggested = found.steps;
      show(view);
      if (suggested.length === 0) drawSuggestion(found);
    }
  } catch (error) {
    drawSuggestion(null);
    report(error.message);
  }
  find("suggest").disabled = false;
}

async function open(event) {
  const [file] = event.target.files;
  event.target.value = "";
  if (!file) return;
  try {
    const { id } = await request("/open", await file.text());
    location.pathname = `/play/${id}`;
  } catch (error) {
    report(`${file.name}: ${error.message}`);
  }
}

function listen() {
  find("undo").onclick = () => goTo(view.position - 1);
  find("redo").onclick = () => goTo(view.position + 1);
  find("run").onclick = run;
  find("suggest").onclick = suggest;
  find("none").onclick = () => start({ fencing: "none" });
  find("epoch").onclick = () => start({ fencing: "epoch" });
  find("file").onchange = open;
  find("variants").onchange = (event) => document.body.classList.toggle("variants", event.target.checked);
  find("trace").href = `${play}/trace.json`;
  find("scenario").href = `${play}/scenario.toml`;
  find("drawing").href = `${play}/diagram.svg`;
  document.onkeydown = (event) => {
    if (!event.ctrlKey && !event.metaKey || event.target.tagName === "INPUT") return;
    const button = { z: "undo", y: "redo" }[event.key];
    if (!button) return;
    event.preventDefault();
    find(button).click();
  };
}

challenges = await request("/challenges");
if (await change("state")) listen();
