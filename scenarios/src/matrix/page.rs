//! Index of the runs: the matrix as a page, in which a violated cell is a link to the page of such
//! a run.

use std::path::Path;

use checker::Guarantee;
use checker::report::document;
use maud::{Markup, html};

use super::{Cell, Matrix, Row};
use crate::run_dir::PAGE;

/// Renders the page. `out` is its directory.
pub(super) fn page(matrix: &Matrix, out: &Path) -> String {
    let body = html! {
        header {
            h1 { "Runs" }
            p {
                "Each row is a scenario under one protocol, each column a guarantee. "
                b { "3/10" } " means: violated in 3 of 10 runs. Choose it to see such a run."
            }
        }
        table.matrix {
            thead {
                tr {
                    th { "scenario" }
                    th { "protocol" }
                    @for guarantee in Guarantee::ALL {
                        th title=(guarantee.explanation().summary) { (guarantee.name().replace('_', " ")) }
                    }
                }
            }
            tbody { @for row in &matrix.rows { (self::row(row, out)) } }
        }
        p.muted {
            "Green: the guarantee holds. Orange: it is violated, as the scenario expects or allows. Red: it is violated, "
            "but must hold. A question mark: it could not be checked in some runs."
        }
    };
    document("Runs", &body, "")
}

fn row(row: &Row, out: &Path) -> Markup {
    let link = |seed: u64| {
        let page = format!("{}/{}/{seed}/{PAGE}", row.scenario, row.fencing);
        out.join(&page).exists().then_some(page)
    };
    let is_fenced = row.fencing == "epoch";
    html! {
        tr {
            th scope="row" {
                @match row.pages.first().and_then(|seed| link(*seed)) {
                    Some(page) => a href=(page) { (row.scenario) },
                    None => (row.scenario),
                }
                @if row.failed > 0 { " " b.failed { (row.failed) " failed" } }
            }
            td { (if is_fenced { "fenced" } else { "unfenced" }) }
            @for guarantee in Guarantee::ALL {
                @match row.cells.get(&guarantee) {
                    Some(cell) => td class=(class(cell)) {
                        @match cell.page.and_then(link) {
                            Some(page) => a href=(page) { (cell.text()) },
                            None => (cell.text()),
                        }
                    },
                    None => td {},
                }
            }
        }
    }
}

fn class(cell: &Cell) -> &'static str {
    match (cell.violated, cell.unknown) {
        (0, 0) if cell.holds == 0 => "",
        (0, 0) => "holds",
        (0, _) => "unknown",
        _ if cell.expected == "holds" => "unexpected",
        _ => "violated",
    }
}
