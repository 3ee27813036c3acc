// Drawing of the page: each function replaces the content of one part. Texts from the server are
// never parsed as HTML.

export const find = (id) => document.getElementById(id);

/** Creates an element. Children are elements or texts; null is left out. */
function element(name, properties, ...children) {
  const created = Object.assign(document.createElement(name), properties);
  created.append(...children.flat().filter((child) => child !== null && child !== undefined));
  return created;
}

/** The class for the colour of an epoch, which is the same as in the diagram. */
const colour = (epoch) => (epoch ? `epoch${(epoch - 1) % 5 + 1}` : "");

/** Draws a play. `player` has the functions that the buttons call. */
export function draw(view, player) {
  const focused = document.activeElement?.title;
  drawProtocol(view.protocol);
  drawLast(view, player);
  drawRecord(view.record, view.clients);
  const moves = view.moves.map((move, index) => ({ ...move, index })).sort((one, other) => one.is_variant - other.is_variant);
  find("cluster").style.setProperty("--members", view.nodes.length);
  const at = ({ name }) => moves.filter(({ node, kind }) => node === name && kind !== "message");
  find("nodes").replaceChildren(...view.nodes.map((node) => drawNode(node, drawEvents(at(node), player))));
  for (const log of document.querySelectorAll(".log")) log.scrollLeft = log.scrollWidth;
  drawNetwork(view, moves, player);
  find("others").replaceChildren(...view.nodes.map((node) => drawOthers(at(node), player)));
  drawHistory(view, player);
  drawDiagram(view);
  find("undo").disabled = view.position === 0;
  find("redo").disabled = view.position === view.history.length;
  if (focused) [...document.querySelectorAll("#cluster button")].find(({ title }) => title === focused)?.focus({ preventScroll: true });
}

function drawProtocol({ fencing, voters, quorum, election_quorum: election, bad_clocks: bad }) {
  const name = fencing === "none" ? "Unfenced protocol" : "Fenced protocol";
  const elections = fencing === "none" ? "any" : election;
  const clocks = bad ? ", bad clocks" : "";
  find("protocol").replaceChildren(
    element("b", {}, name),
    `: ${voters} voters, ${quorum} for a write, ${elections} for an election${clocks}`,
  );
}

function drawLast({ last, position, protocol }, player) {
  if (!last) {
    find("last").replaceChildren(element("p", {},
      "n1 is the writer of a shard. Choose what happens next: a client writes, a message arrives or is lost, a process crashes. " +
      "The replicas run the same code as the real server."));
    return;
  }
  const facts = last.facts.map(({ text, rule, is_omitted: omitted, title }, index) => [
    index > 0 ? "; " : null,
    `${text} `,
    element("a", { className: omitted ? "rule omitted" : "rule", href: `/protocol#R${rule}`, target: "_blank", title },
      omitted ? `without R${rule}` : `R${rule}`),
  ]);
  const number = last.number ? `${last.number}. ` : "";
  const parts = [element("p", {}, element("b", {}, `${number}${last.title}`), facts.length > 0 ? ": " : null, ...facts.flat())];
  if (last.followed.length > 0) parts.push(element("p", { className: "quiet" }, `At once: ${last.followed.join("; ")}`));
  parts.push(...player.solved.map(({ title }) => element("p", { className: "success" }, `✓ Challenge solved: ${title}`)));
  // Under the fenced protocol with good clocks, a violation is a bug, and no challenge asks for it.
  const isWanted = player.solved.length > 0 && (protocol.fencing === "none" || protocol.bad_clocks);
  document.body.classList.toggle("wanted", isWanted);
  if (last.broken.length > 0) {
    const lines = last.broken.map(({ name, meaning, how }) =>
      element("li", { title: `Expected: ${meaning}.` }, element("b", {}, name), `: ${how}.`));
    parts.push(element("div", { className: "violation" },
      element("p", {}, isWanted ? "You made the protocol violate:" : "This step violates:"),
      element("ul", {}, lines),
      element("button", { onclick: () => player.goTo(position - 1) }, "Undo this step"),
      player.isStopped ? element("button", { onclick: player.goOn }, "Continue anyway") : null));
  }
  find("last").replaceChildren(...parts);
}

function drawRecord({ epoch, writer, lock, sessions }, clients) {
  const held = writer ? [element("b", {}, `writer ${writer.node}`), ` in session ${writer.session}`, writer.lives ? null : element("span", { className: "bad" }, ", which has ended")] : ["no writer"];
  const chips = sessions.map(({ node, session, is_known: known }) =>
    element("span", { className: known ? "chip" : "chip bad", title: known ? "" : `${node} does not know it yet` },
      `${node}: ${session ?? "ended"}${known ? "" : " (unknown to it)"}`));
  const list = (name, values) => (values.length > 0 ? element("span", { className: `chip ${name}` }, `${name}: ${values.join(", ")}`) : null);
  const replies = [list("ok", clients.ok), list("fail", clients.fail), list("reading at", clients.reads)].filter(Boolean);
  find("record").replaceChildren(
    element("div", {}, element("h2", {}, "Shard record"), element("p", {}, element("span", { className: `dot ${colour(epoch)}` }), `epoch ${epoch}, `, ...held, lock ? `, election lock at ${lock}` : null)),
    element("div", {}, element("h2", {}, "Sessions"), element("p", {}, chips)),
    element("div", {}, element("h2", {}, "Replies to writes"), element("p", {}, replies.length > 0 ? replies : "none yet")),
  );
}

/** The events that have a fixed place at each member, whether they are possible or not. */
const EVENTS = [
  ["Client", ["write", "quorum read"]],
  ["Process", ["crash and restart"]],
  ["Session", ["lose the session", "see the session of the writer end", "read the shard record"]],
  ["Timeout", ["roll back", "step down", "end the wait for voters", "try an election again"]],
];

/** The move that belongs at a place of `EVENTS`, if it is possible. */
const moveAt = (place, moves) => moves.find(({ label }) => label.replace(/of n\d+ end$/, "of the writer end") === place);

function drawNode(node, events) {
  const state = [
    `committed ${node.committed}`,
    node.promised ? `promised ${node.promised}` : null,
    node.lease === null ? null : node.lease ? "lease valid" : "lease ended",
    node.restarts > 0 ? `restarted ${node.restarts}×` : null,
  ];
  return element("article", { className: `${node.is_writer ? "writer" : ""} ${colour(node.epoch)}` },
    element("header", {}, element("h2", {}, node.name), element("span", { className: "role" }, node.role)),
    drawLog(node),
    element("p", { className: "quiet state" }, state.filter(Boolean).join(", ")),
    events);
}

function drawEvents(moves, player) {
  const place = (label) => {
    const move = moveAt(label, moves);
    return move ? button({ ...move, label }, player) : element("button", { disabled: true }, label);
  };
  return EVENTS.map(([title, labels]) => element("div", { className: "group" }, element("h3", {}, title), labels.map(place)));
}

/** Draws the rare events at a member, which have no fixed place. */
function drawOthers(moves, player) {
  const placed = EVENTS.flatMap(([, labels]) => labels.map((label) => moveAt(label, moves)));
  const others = moves.filter((move) => !placed.includes(move));
  return element("div", { className: "group" }, others.map((move) => button({ ...move, label: `${move.node}: ${move.label}` }, player)));
}

/** The messages in flight by their rows; null is a free row. */
let rows = [];

/** Gives each message a row, which it keeps while it is in flight. */
function arrange(messages) {
  const key = ({ from, to, epoch, text }) => `${from} ${to} ${epoch} ${text}`;
  rows = rows.map((old) => messages.find((message) => old && key(message) === key(old)) ?? null);
  for (const message of messages.filter((message) => !rows.includes(message))) {
    rows[[...rows, null].indexOf(null)] = message;
  }
  while (rows.at(-1) === null) rows.pop();
  return rows;
}

/** Draws the messages as arrows between the columns of the members. */
function drawNetwork(view, moves, player) {
  const names = view.nodes.map(({ name }) => name);
  const messages = view.messages.map((message, index) => ({ ...message, moves: moves.filter((move) => move.message === index) }));
  const draw = (message) => drawMessage(message, names, player);
  const inFlight = messages.filter(({ fate, moves: possible }) => fate === "in flight" && possible.length > 0);
  const again = messages.filter(({ fate, moves: possible }) => fate !== "in flight" && possible.length > 0);
  const without = messages.filter(({ fate, moves: possible }) => fate === "in flight" && possible.length === 0);
  const isSuggested = again.some(({ moves: possible }) => possible.some(({ text }) => text === player.suggested));
  const isOpen = (name) => find("network").querySelector(`details.${name}`)?.open === true;
  find("network").replaceChildren(
    element("h3", {}, inFlight.length > 0 ? "Messages in flight" : "No message in flight would change anything now"),
    ...arrange(inFlight).map((message) => (message ? draw(message) : element("div", { className: "message" }))),
    again.length > 0 ? element("details", { className: "again", open: isSuggested || isOpen("again") },
      element("summary", {}, `${again.length} may arrive again`), ...again.map(draw)) : "",
    without.length > 0 ? element("details", { className: "without", open: isOpen("without") },
      element("summary", {}, `${without.length} would change nothing now`),
      element("p", { className: "quiet" }, without.map(({ from, to, title }) => `${title} from ${from} to ${to}`).join("; "))) : "");
}

function drawLog({ log, disk }) {
  const entries = log.map((entry) => {
    const traits = [entry.is_synced ? "on disk" : "not on disk yet", entry.is_committed ? "committed" : "not committed"];
    const looks = `entry ${colour(entry.epoch)} ${entry.is_synced ? "" : "unsynced"} ${entry.is_committed ? "committed" : ""}`;
    return element("li", { className: looks, title: traits.join(", ") }, element("b", {}, entry.value ?? "start"), element("small", {}, entry.version));
  });
  return element("div", { className: "log" },
    entries.length > 0 ? element("ol", {}, entries) : element("p", { className: "quiet" }, "empty log"),
    disk ? element("p", { className: "quiet" }, disk) : null);
}

function drawMessage({ from, to, epoch, title, text, fate, moves }, names, player) {
  const [start, end] = [names.indexOf(from), names.indexOf(to)];
  const isRight = start < end;
  const note = fate === "in flight" ? "" : fate === "lost" ? " (was lost)" : " (has arrived)";
  const arrow = element("div", { className: `arrow ${isRight ? "right" : "left"} ${colour(epoch)}`, title: `${text}, in epoch ${epoch}` }, element("span", {}, `${title}${note}`));
  const buttons = element("div", { className: `buttons ${isRight ? "" : "end"}` }, moves.map((move) => button(move, player)));
  // The arrow begins in the column of the sender, and ends at that of the receiver.
  arrow.style.gridColumn = isRight ? `${start + 1} / ${end + 1}` : `${end + 2} / ${start + 2}`;
  arrow.style[isRight ? "marginLeft" : "marginRight"] = `${20 / Math.abs(end - start)}%`;
  buttons.style.gridColumn = `${end + 1}`;
  return element("div", { className: "columns message" }, arrow, buttons);
}

function button({ label, text, index, is_variant: variant }, player) {
  const isSuggested = text === player.suggested;
  return element("button", {
    className: `${variant && !isSuggested ? "variant" : ""} ${isSuggested ? "suggested" : ""}`,
    title: text,
    disabled: player.isStopped,
    onclick: () => player.move(index),
  }, label);
}

function drawHistory({ history, position }, player) {
  const entry = ({ number, title, is_broken: broken }, index) => element("li", {
    className: `${index >= position ? "undone" : ""} ${index === position - 1 ? "present" : ""} ${broken ? "bad" : ""}`,
  }, element("button", { title: "Go to the state after this move", onclick: () => player.goTo(index + 1) }, `${number ?? "–"} ${title}`));
  const first = element("li", { className: position === 0 ? "present" : "" }, element("button", { onclick: () => player.goTo(0) }, "first state"));
  find("history").replaceChildren(first, ...history.map(entry));
  const list = find("history");
  const present = list.querySelector(".present");
  list.scrollTop = present.offsetTop - list.offsetTop - list.clientHeight / 2;
}

function drawDiagram({ revision }) {
  const image = find("diagram").querySelector("img");
  image.onload = () => { image.parentElement.scrollTop = image.height; };
  image.src = `${location.pathname}/diagram.svg?revision=${revision}`;
}

export function drawChallenges(challenges, solved, start) {
  find("challenges").replaceChildren(...challenges.map(({ id, title, hint }) =>
    element("li", { className: solved.has(id) ? "solved" : "" },
      element("button", { title: "Start a new run with the settings of this challenge", onclick: () => start({ challenge: id }) }, title),
      element("p", { className: "quiet" }, hint))));
}

/** Draws a message, or the path to a violation. */
export function drawSuggestion(suggestion) {
  const place = find("suggestion");
  place.hidden = suggestion === null;
  if (suggestion === null) return;
  if (!suggestion.steps?.length) return place.replaceChildren(suggestion.message);
  place.replaceChildren(
    element("p", {}, `Steps that lead to a violation:`),
    element("ol", {}, suggestion.steps.map((step) => element("li", {}, step))),
    suggestion.canPlay ? element("button", { onclick: suggestion.play }, "Play them") : "");
}
