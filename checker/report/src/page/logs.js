// The list of all log lines. Only the visible rows are elements. The list and the timeline tell
// each other a time through the events `timeline-moved` and `show-time`.
{
  const ROW_HEIGHT = 20; // As in style.css.
  const ROWS_DRAWN = 60;

  const rows = JSON.parse(document.getElementById("log-data").textContent);
  const list = document.getElementById("log");
  const drawn = document.getElementById("log-rows");
  const originFilter = document.getElementById("log-origin");
  const textFilter = document.getElementById("log-text");
  const messageFilter = document.getElementById("log-messages");
  const isMessage = (row) => row.mark === "message" || row.mark === "lost";
  const isLandmark = (row) => row.mark && !isMessage(row);
  const countLines = (some) => some.filter((row) => !isLandmark(row)).length;

  let shown = rows;
  let firstDrawn = null;
  let isMovingTimeline = false;

  const element = (tag, textContent) => Object.assign(document.createElement(tag), { textContent });

  const elementOf = (row) => {
    const time = element("button", `${(row.time / 1e9).toFixed(4)} s`);
    time.addEventListener("click", () => {
      isMovingTimeline = true;
      dispatchEvent(new CustomEvent("show-time", { detail: row.time }));
      isMovingTimeline = false;
    });

    const line = element("div", "");
    line.className = row.mark ?? "";
    line.append(time, element("b", row.origin), element("span", row.text));
    return line;
  };

  // The rows are replaced in steps, so that a little scrolling keeps selected text.
  const draw = () => {
    const step = ROWS_DRAWN / 4;
    const first = Math.max(0, Math.floor(list.scrollTop / ROW_HEIGHT / step) - 1) * step;
    if (first === firstDrawn) return;
    firstDrawn = first;
    drawn.style.top = `${first * ROW_HEIGHT}px`;
    drawn.replaceChildren(...shown.slice(first, first + ROWS_DRAWN).map(elementOf));
  };

  const scrollToTime = (time) => {
    const index = shown.findIndex((row) => row.time >= time);
    list.scrollTop = (index < 0 ? shown.length : index) * ROW_HEIGHT - list.clientHeight / 2;
    draw();
  };

  const filter = () => {
    const middle = shown[Math.floor((list.scrollTop + list.clientHeight / 2) / ROW_HEIGHT)];
    const words = textFilter.value.toLowerCase().split("|").filter(Boolean);
    const hasText = (row) =>
      !words.length || words.some((word) => row.text.toLowerCase().includes(word));
    const hasOrigin = (row) =>
      !originFilter.value || `${row.origin} `.startsWith(`${originFilter.value} `);
    const listed = messageFilter?.checked ? rows : rows.filter((row) => !isMessage(row));
    shown = listed.filter((row) => isLandmark(row) || (hasOrigin(row) && hasText(row)));

    const count = `${countLines(shown)} of ${countLines(listed)} lines`;
    document.getElementById("log-count").textContent = count;
    drawn.parentElement.style.height = `${shown.length * ROW_HEIGHT}px`;
    drawn.replaceChildren();
    firstDrawn = null;
    scrollToTime(middle?.time ?? 0);
  };

  list.addEventListener("scroll", draw);
  originFilter.addEventListener("input", filter);
  messageFilter?.addEventListener("input", filter);
  textFilter.addEventListener("input", filter);
  addEventListener("timeline-moved", ({ detail: time }) => {
    if (!isMovingTimeline) scrollToTime(time);
  });

  // Without evidence, the end is where a crash shows.
  filter();
  scrollToTime(rows.find((row) => row.mark === "evidence")?.time ?? Infinity);
}
