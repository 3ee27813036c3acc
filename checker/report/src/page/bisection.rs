//! The section on when the failure became inevitable. `bisection.js` draws its chart.

use maud::{Html, html};
use serde_json::json;

use super::swatch;
use crate::{
    bisection::{Bisection, METHOD, Rise, with_margin},
    data::embedded,
    diagram::{Diagram, between},
    nodes::NodeLane,
    run::Run,
};
use checker::text::{printable, seconds};

pub(super) fn section(run: &Run, lanes: &[NodeLane], bisection: &Bisection) -> Html {
    html! {
        section #bisection {
            h2 { "When did it become inevitable?" }
            p {
                (METHOD) " It fails if it has the same symptom: " b { (bisection.symptom) } ". "
                (bisection.notes.join(" "))
            }
            @if run.clock.is_time { (chart(bisection)) }
            @for plateau in bisection.plateaus() {
                p.muted { (seconds(plateau.from)) " to " (seconds(plateau.to)) ": " (plateau) }
            }
            @if let Some(advice) = bisection.advice() { p { (advice) } }

            @for (rise, sentence) in bisection.described_rises() {
                p.cause {
                    (sentence) ". "
                    @if run.clock.is_time {
                        button type="button" data-from=(rise.from) data-to=(rise.to) { "Zoom in" }
                    }
                }
                @if !rise.events.is_empty() { (events(rise)) }
                @let diagram = between(run, lanes, with_margin(&rise.period()));
                @if let Some(Diagram { drawing, size }) = diagram {
                    details {
                        summary { "Diagram of the messages" }
                        figure { (drawing.embedded(size, "Messages at the rise")) }
                    }
                }
            }
        }
    }
}

fn chart(bisection: &Bisection) -> Html {
    let data = json!({ "forks": bisection.forks, "plateaus": bisection.plateaus() });
    html! {
        div.chart {
            canvas #chances role="img"
                aria-label="Probability of the failure, by the time of the fork" {}
        }
        p.legend {
            (swatch("median", "share of the forks that fail"))
            (swatch("read", "90% confidence interval"))
            (swatch("rise", "rise"))
            (swatch("event", "fork: failed at the top, passed at the bottom"))
        }
        script #bisection-data type="application/json" { (embedded(&data)) }
    }
}

fn events(rise: &Rise) -> Html {
    html! {
        div.printed.rise-events tabindex="0" {
            table {
                @for event in &rise.events {
                    tr.within[rise.period().contains(&event.time)] {
                        td { (format!("{:.4} s", event.time as f64 / 1e9)) }
                        th { (printable(&event.actor)) }
                        td { (printable(&event.text)) }
                    }
                }
            }
        }
    }
}
