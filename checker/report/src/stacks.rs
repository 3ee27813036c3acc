//! The section with the stacks of a run.

use maud::{Html, html};

/// Name of the file with the stacks, in the directory of a run. After some notes, a line `== TITLE`
/// begins each process. An empty line ends each stack, and `>>` marks the one to look at.
pub const STACKS: &str = "stacks.txt";

/// Shows that file. The first process is open.
pub(crate) fn section(text: &str) -> Html {
    let mut parts = text.split("\n== ");
    let notes = parts.next().unwrap_or_default();
    let processes = parts.filter_map(|process| process.split_once('\n'));

    html! {
        section #stacks {
            h2 { "Stacks" }
            @for (index, (title, threads)) in processes.enumerate() {
                details open[index == 0] {
                    summary { (title) }
                    pre tabindex="0" {
                        @for stack in threads.trim().split_inclusive("\n\n") {
                            @if stack.starts_with(">>") { strong { (stack) } } @else { (stack) }
                        }
                    }
                }
            }
            p.muted { (notes.trim()) }
        }
    }
}
