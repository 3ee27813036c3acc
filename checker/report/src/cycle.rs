//! Diagram of a cycle of dependencies: one transaction below the other, and an arrow back to the
//! first.

use crate::{
    diagram::{CHARACTER, Diagram},
    drawing::{Anchor, Colour, Drawing},
    findings::Finding,
    run::Run,
};
use checker::{text::shortened, verdict::Dependency};

const LEFT: f64 = 36.0;
const TOP: f64 = 8.0;
const BOX_HEIGHT: f64 = 30.0;
/// Distance between the tops of two boxes.
const ROW: f64 = 78.0;
/// Maximum number of characters of a line.
const LINE_MAX: usize = 150;

/// A transaction, and the dependency that leads to the next one.
struct Row<'e> {
    dependency: &'e Dependency,
    what: String,
    why: String,
}

/// Draws the cycle of the evidence, if it has one.
pub(crate) fn diagram(run: &Run, finding: &Finding) -> Option<Diagram> {
    let evidence = &finding.evidence;
    let operations: Vec<_> =
        evidence.positions().filter_map(|position| run.history.invoked_at(position)).collect();
    let mut rows = Vec::new();
    for dependency in &evidence.cycle {
        let (_, operation) = operations.get(dependency.from)?;
        let node = operation.node().map(|node| format!(" at n{node}")).unwrap_or_default();
        let what = format!("{}{node}: {}", operation.client(), run.history.describe(operation));
        let why = format!("{}: {}", dependency.kind, dependency.why);
        rows.push(Row {
            dependency,
            what: shortened(&what, LINE_MAX),
            why: shortened(&why, LINE_MAX),
        });
    }

    let longest =
        rows.iter().map(|row| row.what.chars().count().max(row.why.chars().count())).max()?;
    let width = 56.0 + CHARACTER * longest as f64;
    let x = LEFT + 22.0;

    let mut drawing = Drawing::default();
    for (row, Row { dependency, what, why }) in rows.iter().enumerate() {
        let top = TOP + ROW * row as f64;
        let bottom = top + BOX_HEIGHT;
        let next = top + ROW;
        drawing.frame((LEFT, top), (width, BOX_HEIGHT));
        drawing.name((x, top + 20.0), &format!("T{}", dependency.from + 1));
        drawing.text((x + 24.0, top + 19.5), Anchor::Start, Colour::Text, what);

        let is_marked = finding.is_violation && dependency.kind == "rw";
        let colour = if is_marked { Colour::Violated } else { Colour::Text };
        drawing.text((x + 24.0, bottom + 28.0), Anchor::Start, colour, why);
        if row + 1 < rows.len() {
            drawing.route(&[(x, bottom), (x, next)], colour);
        } else {
            // The last arrow closes the cycle, along the left edge.
            let turn = next - 8.0;
            let first = TOP + BOX_HEIGHT / 2.0;
            let points = [(x, bottom), (x, turn), (8.0, turn), (8.0, first), (LEFT, first)];
            drawing.route(&points, colour);
        }
    }

    Some(Diagram { drawing, size: (LEFT + width + 8.0, TOP + ROW * rows.len() as f64) })
}
