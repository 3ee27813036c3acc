//! What became of messages, in words: of a single one, and of all on each link.

use std::collections::BTreeMap;

use maud::{Html, html};

use crate::run::Run;
use checker::messages::{Loss, Message, Party};

/// Maximum number of rows in the table of the links.
const LINKS_MAX: usize = 40;

/// The cause of a loss, in a word or two.
pub(crate) fn cause(loss: Loss) -> &'static str {
    match loss {
        Loss::Partition => "partition",
        Loss::Network => "lossy link",
        Loss::Down => "receiver down",
    }
}

/// What has happened to a message, unless it has simply arrived.
pub(crate) fn fate(run: &Run, message: &Message) -> Option<String> {
    match (message.lost.map(cause), message.received) {
        (None, Some(_)) => None,
        (None, None) => Some("never arrived".to_owned()),
        (Some(cause), None) => Some(format!("dropped: {cause}")),
        (Some(cause), Some(time)) => {
            Some(format!("{cause}: held up until {}", run.clock.text(time)))
        }
    }
}

/// A table of the links on which faults have dropped or held up messages.
pub(crate) fn losses(run: &Run) -> Html {
    let name = |party: &Party| match party {
        Party::Client { .. } => "clients".to_owned(),
        host => host.to_string(),
    };
    let mut links: BTreeMap<(&str, String), Vec<&Message>> = BTreeMap::new();
    for message in run.messages.iter().flatten() {
        if let Some(loss) = message.lost {
            let link = format!("{} → {}", name(&message.from), name(&message.to));
            links.entry((cause(loss), link)).or_default().push(message);
        }
    }
    let time = |message: &Message| run.clock.text(message.sent.unwrap_or(0));

    html! {
        @if !links.is_empty() {
            figure { table.matrix #losses {
                caption { "Messages that faults have hit in the whole run" }
                tr {
                    @for title in ["Link", "Cause", "Dropped", "Held up", "First", "Last"] {
                        th { (title) }
                    }
                }
                @for ((cause, link), hit) in links.iter().take(LINKS_MAX) {
                    @let dropped = hit.iter().filter(|message| message.received.is_none()).count();
                    tr {
                        td { (link) } td { (cause) } td { (dropped) } td { (hit.len() - dropped) }
                        td { (time(hit[0])) } td { (time(hit[hit.len() - 1])) }
                    }
                }
            } }
        }
        @if links.len() > LINKS_MAX {
            p.muted { "The table leaves out " (links.len() - LINKS_MAX) " more." }
        }
    }
}
