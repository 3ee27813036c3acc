"""Draws selected events of a run as a space-time diagram in SVG.

Time runs downwards, with one row for each step. A row has its time on the left, its arrows in the
middle, and a note on the right.
"""
import textwrap
from dataclasses import dataclass, field
from html import escape

from labels import label, reply_label, request_label
from records import CLIENTS, PRECISION, need

WIDTH, FIRST_LANE, LAST_LANE, NOTES = 760, 84, 452, 496  # Pixels from the left.
LINE, CHARACTER = 15, 6.4  # The height of a line and the mean width of a character, in pixels.
SPACING = 6  # Pixels between the arrows of a row.
NOTE_COLUMNS = 41
DOT, CROSS = "m-2 0a1 1 0 0 0 4 0a1 1 0 0 0-4 0h2", "m-4-4l8 8m0-8l-8 8"  # Parts of SVG paths.

TEXT, MUTED, LANE, LEADER, REIGN = "#1b2530", "#5b6775", "#c5ccd5", "#1f77b4", "#a9cbee"
# The colour of the text and of the background, by the tone of a row.
TONES = {
    "plain": (TEXT, None),
    "fault": (MUTED, "#f1f3f6"),
    "mistake": ("#8f4300", "#ffeccf"),
    "result": ("#c22f2f", "#fde9e9"),
}


@dataclass
class Arrow:
    source: str
    target: str
    is_lost: bool = False


@dataclass
class Row:
    time: float
    note: str = ""
    tone: str = "plain"
    arrows: list = field(default_factory=list)
    above: str = ""  # The label above the arrows.
    below: str = ""
    marks: dict = field(default_factory=dict)  # A word in a box, by its lane.
    banner: str = ""  # A text across all lanes.
    departure: "Row" = None  # For the arrival of a late message, the row in which it was sent.
    is_departure: bool = False
    top: int = 0
    height: int = 0

    @property
    def y(self):
        return self.top + self.height // 2 + (6 if self.above and not self.below else 0)


class Diagram:
    """The steps of one trap. Each method adds the row of something that the run has recorded.

    A step may have a `note`, or else a sentence as its `mistake` or its `result`.
    """

    def __init__(self, run):
        self.run, self.rows = run, []

    def add(self, time, note="", mistake="", result="", **fields):
        if mistake or result:
            fields["tone"] = "mistake" if mistake else "result"
        row = Row(time, f"Mistake: {mistake}" if mistake else result or note, **fields)

        position = len(self.rows)
        while position and self.rows[position - 1].time > time + PRECISION:
            position -= 1
        self.rows.insert(position, row)
        return row

    def message(self, messages, note="", text=None, **sentence):
        """A message, or a list of similar ones. `text` replaces the usual label."""
        messages = messages if isinstance(messages, list) else [messages]
        need(messages)
        arrows = [arrow_of(message) for message in messages]
        time = min(each.sent for each in messages)
        return self.add(time, note, arrows=arrows, above=text or label(messages[0]), **sentence)

    def late_message(self, message, sent_note, note="", text=None, **sentence):
        """A message with one row for its departure, and one for its arrival."""
        departure = self.message(message, sent_note, text)
        departure.is_departure = True
        marks = {message.target: "arrives"}
        self.add(message.received, note, departure=departure, marks=marks, **sentence)

    def request(self, operation, note="", **sentence):
        """A request, and the forward with which its node passes it on."""
        arrows = self.way_there(operation)
        self.add(operation.start, note, arrows=arrows, above=request_label(operation), **sentence)

    def reply(self, operation, note="", **sentence):
        """The reply to a client, from the node where it began, or the end of the client's wait."""
        if operation.outcome == "info":
            return self.add(operation.end, note, marks={CLIENTS: "timeout"}, **sentence)

        _, reply = self.run.relay(operation)
        time, arrows = reply.sent if reply else operation.end, self.way_back(operation)
        self.add(time, note, arrows=arrows, above=reply_label(operation), **sentence)

    def invalid_reply(self, event, **sentence):
        """A reply of the wrong type. It ends the run, and the history does not have it."""
        self.add(event.time, arrows=[Arrow(event.nodes[0], CLIENTS)], above=event.text, **sentence)

    def operation(self, operation, note="", **sentence):
        """A request and its reply in one row, at the time of the reply."""
        need(operation.outcome != "info")
        arrows = self.way_there(operation) + self.way_back(operation)
        labels = dict(above=request_label(operation), below=reply_label(operation))
        self.add(operation.end, note, arrows=arrows, **labels, **sentence)

    def way_there(self, operation):
        forward, _ = self.run.relay(operation)
        return [Arrow(CLIENTS, operation.node)] + ([arrow_of(forward)] if forward else [])

    def way_back(self, operation):
        _, reply = self.run.relay(operation)
        return ([arrow_of(reply)] if reply else []) + [Arrow(operation.node, CLIENTS)]

    def mark(self, event, word, note="", **sentence):
        """Something that happens at the nodes of an event, such as a kill."""
        self.add(event.time, note, marks={node: word for node in event.nodes}, **sentence)

    def election(self, reign, note="", **sentence):
        self.add(reign.time, note, marks={reign.node: reign.title}, **sentence)

    def fault(self, event, text=None):
        self.add(event.time, banner=text or event.text, tone="fault")

    def svg(self, title, origin):
        """Returns the document. `title` is for screen readers, and `origin` names the run."""
        self.add_elections()
        legend = "Times in seconds. ×: lost. Thick line: leads. Dotted: down."
        caption = f"From a run of {origin}; most messages are left out. {legend}"
        return Painter(self.run, self.rows).document(title, caption)

    def add_elections(self):
        """Adds the election of each node that leads during a step, unless it is there already."""
        times, lanes = [row.time for row in self.rows], lanes_for(self.run, self.rows)
        for reign in self.run.reigns:
            matters = reign.node in lanes and any(reign.time <= time < reign.end for time in times)
            if matters and reign.time > times[0] and not shows_election(self.rows, reign):
                self.election(reign)


def arrow_of(message):
    return Arrow(message.source, message.target, is_lost=message.received is None)


def lanes_of(row):
    return {*row.marks, *(end for arrow in row.arrows for end in (arrow.source, arrow.target))}


def lanes_for(run, rows):
    """Two groups are too wide for the page, so only their nodes that take part get a lane."""
    used = set().union(*map(lanes_of, rows))
    return [lane for lane in [CLIENTS, *run.nodes]
            if lane in used or (lane != CLIENTS and not run.has_groups)]


def shows_election(rows, reign):
    return any(row.time == reign.time and row.marks.get(reign.node) == reign.title for row in rows)


def text_element(x, y, text, attributes=""):
    return f'<text x="{x:.0f}" y="{y}"{attributes}>{escape(text, quote=False)}</text>'


class Painter:
    """Turns rows into SVG elements, which it collects in layers from the back to the front."""

    def __init__(self, run, rows):
        self.run, self.rows = run, rows
        self.bands, self.lines, self.labels, self.front, self.texts = [], [], [], [], []

        lanes = lanes_for(run, rows)
        gap = (LAST_LANE - FIRST_LANE) // (len(lanes) - 1)
        self.x = {lane: FIRST_LANE + place * gap for place, lane in enumerate(lanes)}

        self.top = 52 if run.has_groups else 38
        self.bottom = self.top + 14
        for row in rows:
            drawn = 22 + SPACING * len(row.arrows) + 4 * bool(row.above) + 12 * bool(row.below)
            row.top, row.height = self.bottom, max(drawn, LINE * len(self.wrap(row)) + 8)
            self.bottom += row.height

    def document(self, title, caption):
        for lane in self.x:
            self.lane(lane)
        for row in self.rows:
            self.row(row)

        height = self.bottom + 28
        footer = text_element(8, height - 8, caption, f' font-size="11" fill="{MUTED}"')
        return "\n".join([
            f'<svg xmlns="http://www.w3.org/2000/svg" width="{WIDTH}" height="{height}" '
            f'viewBox="0 0 {WIDTH} {height}" font-family="Helvetica, Arial, sans-serif" '
            f'font-size="12" fill="{TEXT}" role="img">',
            f"<title>{escape(title)}</title>",
            f'<rect width="{WIDTH}" height="{height}" fill="#fff"/>',
            *self.bands,
            '<g fill="none" stroke-width="1.4">', *self.lines, "</g>",
            '<g stroke="#fff" stroke-width="5" stroke-linejoin="round" paint-order="stroke">',
            *self.labels, "</g>",
            '<g fill="none" stroke-width="1.4">', *self.front, "</g>",
            *self.texts, footer, "</svg>\n",
        ])

    def wrap(self, row):
        return textwrap.wrap(row.note, NOTE_COLUMNS)

    def y_at(self, time, lane):
        """The height of a change in a lane: at its own row if it has one, or else between rows."""
        for row in self.rows:
            if lane in row.marks and abs(row.time - time) < PRECISION:
                return row.y
        if time <= self.rows[0].time:
            return self.top
        return next((row.top for row in self.rows if row.time >= time), self.bottom)

    def lane(self, lane):
        """Draws the name and the line of a lane: thick while it leads, dotted while it is down."""
        x = self.x[lane]
        self.texts.append(text_element(x, 20, lane, ' text-anchor="middle" font-weight="bold"'))
        if self.run.has_groups and lane != CLIENTS:
            style = f' text-anchor="middle" fill="{MUTED}"'
            self.texts.append(text_element(x, 35, f"group {self.run.group_of(lane)}", style))

        start = self.top - 10
        for down in [down for down in self.run.downtimes if down.node == lane]:
            begin, end = self.y_at(down.time, lane), self.y_at(down.end, lane)
            if begin < end:
                self.path(f"M{x} {start}V{begin}", LANE)
                self.path(f"M{x} {begin}V{end}", MUTED, ' stroke-dasharray="1 5"')
                start = end
        self.path(f"M{x} {start}V{self.bottom}", LANE)

        for reign in [reign for reign in self.run.reigns if reign.node == lane]:
            begin, end = self.y_at(reign.time, lane), self.y_at(reign.end, lane)
            if begin < end and (begin == self.top or shows_election(self.rows, reign)):
                self.path(f"M{x} {begin}V{end}", REIGN, ' stroke-width="7"')
            if begin == self.top < end:
                self.box(x, begin, reign.title, LEADER)

    def row(self, row):
        colour, background = TONES[row.tone]
        fill = "" if colour == TEXT else f' fill="{colour}"'
        middle = row.top + row.height // 2 + 4
        if background:
            size = f'width="{WIDTH}" height="{row.height - 2}"'
            self.bands.append(f'<rect y="{row.top + 1}" {size} fill="{background}"/>')

        self.texts.append(text_element(6, middle, f"{row.time:.3f}", f' fill="{MUTED}"'))
        lines = self.wrap(row)
        for number, line in enumerate(lines):
            y = middle + LINE * number - LINE * (len(lines) - 1) // 2
            self.texts.append(text_element(NOTES, y, line, fill))
        if row.banner:
            style = f'{fill} font-style="italic" stroke="{background}"'
            self.labels.append(text_element(FIRST_LANE + 10, middle, row.banner, style))

        for lane, word in row.marks.items():
            plain = LEADER if word in [reign.title for reign in self.run.reigns] else MUTED
            self.box(self.x[lane], row.y, word, plain if row.tone == "plain" else colour)
        if row.departure:
            self.late_arrow(row, colour)
        if row.arrows:
            self.arrows(row, colour, fill + (f' stroke="{background}"' if background else ""))

    def arrows(self, row, colour, label_style):
        half = SPACING * (len(row.arrows) - 1) // 2
        for number, arrow in enumerate([] if row.is_departure else row.arrows):
            start, end = self.x[arrow.source], self.x[arrow.target]
            side = 1 if end > start else -1
            route = f"M{start} {row.y - half + SPACING * number}{DOT}"
            if arrow.is_lost:
                route += f"H{end - 20 * side}{CROSS}"
            else:
                route += f"H{end - 4 * side}{arrowhead(side)}"
            self.front.append(f'<path d="{route}" stroke="{colour}"/>')

        left = min(self.x[lane] for lane in lanes_of(row)) + 10
        for text, y in [(row.above, row.y - half - 7), (row.below, row.y + half + 15)]:
            if text:
                x = min(left, NOTES - 8 - CHARACTER * len(text))
                self.labels.append(text_element(x, y, text, label_style))

    def late_arrow(self, arrival, colour):
        """Draws a dashed line that waits beside the lane of the receiver."""
        [arrow] = arrival.departure.arrows
        start, end = self.x[arrow.source], self.x[arrow.target]
        side = 1 if end > start else -1
        route = f"M{start} {arrival.departure.y}H{end - 44 * side}V{arrival.y}H{end - 27 * side}"
        self.path(route, colour, ' stroke-dasharray="5 3"')
        self.path(f"M{end - 27 * side} {arrival.y}{arrowhead(side)}", colour)

    def path(self, route, colour, attributes=""):
        self.lines.append(f'<path d="{route}" stroke="{colour}"{attributes}/>')

    def box(self, x, y, word, colour):
        half = round(CHARACTER * len(word) / 2) + 3
        size = f'width="{2 * half}" height="16" rx="4"'
        self.texts.append(f'<rect x="{x - half}" y="{y - 8}" {size} fill="{colour}"/>')
        self.texts.append(text_element(x, y + 4, word, ' text-anchor="middle" fill="#fff"'))


def arrowhead(side):
    """The end of a path at the tip of an arrow. `side` is 1 if that points right, or else -1."""
    return f"m{-7 * side}-3l{7 * side} 3l{-7 * side} 3"
