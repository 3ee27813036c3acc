//! Drawing of space-time diagrams: members are columns, time goes down, messages are arrows.
//!
//! The page of a run and the model use it. Each decides what to show, and where.

use std::borrow::Cow;

use maud::{Html, html};

use checker::text::{printable, shortened};

/// Colours of pages and diagrams, as CSS variables.
pub const COLOURS: &str = include_str!("page/colours.css");

/// The share of its way after which a lost message ends.
pub(crate) const LOST_AT: f64 = 2.0 / 3.0;

/// Maximum number of characters of a tooltip.
const TOOLTIP_MAX: usize = 400;

/// Colour of a text or an arrow. It follows the colour scheme of the reader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Colour {
    /// Normal text.
    Text,
    /// Secondary text.
    Muted,
    /// A violation, its evidence, or a fault.
    Violated,
    /// The epoch with this number.
    Epoch(u64),
}

/// Appearance of a column during a part of the time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Line {
    /// Nothing special.
    Plain,
    /// Writer of this epoch.
    Writer(u64),
    /// Elector for this epoch.
    Elector(u64),
    /// Down or paused. Drawn over another line.
    Down,
}

/// The part of a text that is aligned with its position.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Anchor {
    /// The text begins there.
    Start,
    /// Its middle is there.
    Middle,
    /// The text ends there.
    End,
}

/// Horizontal and vertical position, in pixels.
pub type Point = (f64, f64);

/// An SVG drawing. Later parts cover earlier ones, and labels cover everything.
#[derive(Clone, Debug, Default)]
pub struct Drawing {
    parts: String,
    labels: String,
}

impl Colour {
    fn css(self) -> Cow<'static, str> {
        match self {
            Self::Text => "var(--text)".into(),
            Self::Muted => "var(--muted)".into(),
            Self::Violated => "var(--violated)".into(),
            Self::Epoch(epoch) => format!("var(--epoch-{})", (epoch.max(1) - 1) % 5 + 1).into(),
        }
    }
}

impl Anchor {
    fn name(self) -> &'static str {
        match self {
            Self::Start => "start",
            Self::Middle => "middle",
            Self::End => "end",
        }
    }
}

impl Drawing {
    fn push(&mut self, part: Html) {
        self.parts.push_str(&part.into_string());
        self.parts.push('\n');
    }

    /// Draws a text on the background.
    pub fn text(&mut self, (x, y): Point, anchor: Anchor, colour: Colour, text: &str) {
        self.push(html! {
            text x=(x) y=(y) text-anchor=(anchor.name()) fill=(colour.css()) { (printable(text)) }
        });
    }

    /// Draws a text that stays readable on lines.
    pub fn label(&mut self, (x, y): Point, anchor: Anchor, colour: Colour, text: &str) {
        let label = html! {
            text x=(x) y=(y) text-anchor=(anchor.name()) fill=(colour.css())
                stroke="var(--background)" stroke-width="3" paint-order="stroke" {
                (printable(text))
            }
        };
        self.labels.push_str(&label.into_string());
        self.labels.push('\n');
    }

    /// Draws a label with the `whole` text as its tooltip.
    pub(crate) fn shortened_label(
        &mut self,
        at: Point,
        anchor: Anchor,
        colour: Colour,
        shown: &str,
        whole: &str,
    ) {
        if shown == whole {
            return self.label(at, anchor, colour, shown);
        }

        self.labels.push_str("<g>");
        let tooltip = html! { title { (printable(&shortened(whole, TOOLTIP_MAX))) } };
        self.labels.push_str(&tooltip.into_string());
        self.label(at, anchor, colour, shown);
        self.labels.push_str("</g>");
    }

    /// Draws a gap in time: a dotted line from `x` to the right edge, with `text` left of it.
    pub(crate) fn gap(&mut self, (x, y): Point, text: &str) {
        self.push(html! {
            g class="gap" {
                text x=(x - 6.0) y=(y + 4.0) text-anchor="end" font-style="italic"
                    fill="var(--muted)" { (text) }
                line x1=(x) y1=(y) x2="100%" y2=(y) stroke="var(--muted)" stroke-dasharray="1 5" {}
            }
        });
    }

    /// Draws the background of a fault, from `x` to the right edge.
    pub(crate) fn band(&mut self, (x, y): Point, height: f64) {
        self.push(html! { rect x=(x) y=(y) width="100%" height=(height) fill="var(--fault)" {} });
    }

    /// Draws the name of a column.
    pub fn name(&mut self, (x, y): Point, name: &str) {
        self.push(html! {
            text x=(x) y=(y) text-anchor="middle" font-size="14" font-weight="bold" {
                (printable(name))
            }
        });
    }

    /// Draws a box.
    pub fn frame(&mut self, (x, y): Point, (width, height): (f64, f64)) {
        self.push(html! {
            rect x=(x) y=(y) width=(width) height=(height) rx="6"
                fill="var(--panel)" stroke="var(--line)" {}
        });
    }

    /// Draws a thin line through some points, with a tip at its end.
    pub fn route(&mut self, points: &[Point], colour: Colour) {
        let [bends @ .., to] = points else { return };
        let Some(&from) = bends.last() else { return };

        let bends: Vec<String> = bends.iter().map(|(x, y)| format!("{x},{y}")).collect();
        self.push(html! {
            polyline points=(bends.join(" "))
                fill="none" stroke=(colour.css()) stroke-width="1.5" {}
        });
        self.arrow(from, *to, colour, false);
    }

    /// Draws a part of a column.
    pub fn line(&mut self, x: f64, (from, to): (f64, f64), line: Line) {
        let (colour, width, dashes) = match line {
            Line::Plain => ("var(--line)".into(), "2", None),
            Line::Writer(epoch) => (Colour::Epoch(epoch).css(), "7", None),
            Line::Elector(epoch) => (Colour::Epoch(epoch).css(), "3", Some("5 4")),
            Line::Down => ("var(--background)".into(), "9", Some("3 4")),
        };
        self.push(html! {
            line x1=(x) y1=(from) x2=(x) y2=(to)
                stroke=(colour) stroke-width=(width) stroke-dasharray=[dashes] {}
        });
    }

    /// Draws a message. A lost message stops short, and ends in a cross.
    pub fn arrow(&mut self, (x, y): Point, (to_x, to_y): Point, colour: Colour, is_lost: bool) {
        let width = to_x - x;
        let height = to_y - y;
        let share = if is_lost { LOST_AT } else { 1.0 };
        let end_x = round(x + width * share);
        let end_y = round(y + height * share);
        let colour = colour.css();
        self.push(html! {
            line x1=(x) y1=(y) x2=(end_x) y2=(end_y) stroke=(colour) stroke-width="1.5" {}
        });

        if is_lost {
            self.cross((end_x, end_y));
            return;
        }

        // The tip is a triangle, 9 pixels long and 7 wide, in the direction of the line.
        let length = width.hypot(height).max(1.0);
        let along_x = width / length;
        let along_y = height / length;
        let corner = |side: f64| {
            let x = end_x - 9.0 * along_x - side * along_y;
            let y = end_y - 9.0 * along_y + side * along_x;
            format!("{} {}", round(x), round(y))
        };
        let tip = format!("M{end_x} {end_y} L{} L{} z", corner(3.5), corner(-3.5));
        self.push(html! { path d=(tip) fill=(colour) {} });
    }

    /// Draws a cross: a lost message, or a fault.
    pub fn cross(&mut self, (x, y): Point) {
        let left = x - 6.0;
        let right = x + 6.0;
        let top = y - 6.0;
        let bottom = y + 6.0;
        let cross = format!("M{left} {top} L{right} {bottom} M{left} {bottom} L{right} {top}");
        self.push(html! { path d=(cross) stroke="var(--violated)" stroke-width="3" {} });
    }

    /// Draws an event of a member.
    pub fn dot(&mut self, (x, y): Point) {
        self.push(html! { circle cx=(x) cy=(y) r="4.5" fill="var(--text)" {} });
    }

    /// Highlights a period as that of a violation, across the full width of the drawing.
    pub fn mark(&mut self, (from, to): (f64, f64)) {
        let height = to - from;
        self.push(html! {
            rect x="0" y=(from) width="100%" height=(height)
                fill="var(--violated)" fill-opacity="0.08" {}
        });
    }

    /// Returns the drawing for embedding in a page that defines [`COLOURS`]. `size` is in pixels.
    #[must_use]
    pub fn embedded(&self, size: (f64, f64), description: &str) -> Html {
        self.svg(size, description, "")
    }

    /// Returns the drawing as a standalone SVG file. `size` is in pixels.
    #[must_use]
    pub fn file(&self, size: (f64, f64), description: &str) -> String {
        let style = format!("<style>{COLOURS}svg {{ background: var(--background) }}</style>\n");
        self.svg(size, description, &style).into_string() + "\n"
    }

    fn svg(&self, (width, height): (f64, f64), description: &str, style: &str) -> Html {
        let size = format!("0 0 {width} {height}");
        let content = Html::from_already_escaped([style, &self.parts, &self.labels].concat());
        html! {
            svg xmlns="http://www.w3.org/2000/svg" width=(width) height=(height) viewBox=(size)
                font-family="system-ui, Helvetica, Arial, sans-serif" font-size="12"
                fill="var(--text)" role="img" aria-label=(description) {
                "\n"
                (content)
            }
        }
    }
}

/// Rounds to tenths of a pixel.
fn round(length: f64) -> f64 {
    (length * 10.0).round() / 10.0
}
