//! Diagram of a cycle of dependencies: one transaction below the other, and an arrow back to the
//! first.

use crate::{
    diagram::{CHARACTER, Diagram},
    drawing::{Anchor, Colour, Drawing},
    findings::Finding,
    run::Run,
};
use checker::text::shortened;

const LEFT: f64 = 36.0;
const TOP: f64 = 8.0;
const BOX_HEIGHT: f64 = 30.0;
/// Distance between the tops of two boxes.
const ROW: f64 = 78.0;
/// Maximum number of characters of a line.
const LINE_MAX: usize = 150;

/// Draws the cycle of the evidence, if it has one.
pub(crate) fn diagram(run: &Run, finding: &Finding) -> Option<Diagram> {
    let evidence = &finding.evidence;
    let operations: Vec<_> =
        evidence.positions().filter_map(|it| run.history.invoked_at(it)).collect();
    let rows = evidence.cycle.iter().map(|dependency| {
        let (_, operation) = operations.get(dependency.from)?;
        let node = operation.node().map(|node| format!(" at n{node}")).unwrap_or_default();
        let what = format!("{}{node}: {}", operation.client(), run.history.describe(operation));
        let why = format!("{}: {}", dependency.kind, dependency.why);
        Some((dependency, shortened(&what, LINE_MAX), shortened(&why, LINE_MAX)))
    });
    let rows: Vec<_> = rows.collect::<Option<_>>()?;
    let longest =
        rows.iter().map(|(_, what, why)| what.chars().count().max(why.chars().count())).max()?;
    let width = 56.0 + CHARACTER * longest as f64;
    let mut drawing = Drawing::default();
    for (row, (dependency, what, why)) in rows.iter().enumerate() {
        let (x, top) = (LEFT + 22.0, TOP + ROW * row as f64);
        let (bottom, next) = (top + BOX_HEIGHT, top + ROW);
        drawing.frame((LEFT, top), (width, BOX_HEIGHT));
        drawing.name((x, top + 20.0), &format!("T{}", dependency.from + 1));
        drawing.text((x + 24.0, top + 19.5), Anchor::Start, Colour::Text, what);
        let is_marked = finding.is_violation && dependency.kind == "rw";
        let colour = if is_marked { Colour::Violated } else { Colour::Text };
        drawing.text((x + 24.0, bottom + 28.0), Anchor::Start, colour, why);
        if row + 1 < rows.len() {
            drawing.route(&[(x, bottom), (x, next)], colour);
        } else {
            let (turn, first) = (next - 8.0, TOP + BOX_HEIGHT / 2.0);
            drawing
                .route(&[(x, bottom), (x, turn), (8.0, turn), (8.0, first), (LEFT, first)], colour);
        }
    }
    Some(Diagram { drawing, size: (LEFT + width + 8.0, TOP + ROW * rows.len() as f64) })
}
