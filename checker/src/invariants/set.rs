//! A set to which clients add elements, after Jepsen's `set` and `set-full`.

pub(crate) mod index;

use self::index::{Flaw, Index, WrongRead};
use super::{Kind, Tally, has_ok_read};
use crate::{
    check::{Check, CheckResult},
    error::Invalid,
    history::{History, KeyId},
    limits::Limits,
    text::counted,
    verdict::Verdict,
};

/// Checks a set with the operations `add` and `read`.
///
/// An element is *known* once its `add` is `ok`, or a read has returned it. It is
/// - *lost* if the last read to begin lacks it, and it was known before that read began;
/// - *stale* if that is so for an earlier read, and it returned later;
/// - *unexpected* if a read returns it, and no `add` of it had begun that did not fail;
/// - *duplicated* if a read returns it twice.
#[derive(Clone, Copy, Debug, Default)]
pub struct Set {
    /// Whether stale elements violate the promise. They are legal in a set that is eventually
    /// consistent, and so by default, as in Jepsen.
    pub forbids_stale: bool,
}

/// Numbers of the known elements that a later read has checked, and of the others.
#[derive(Default)]
struct Coverage {
    read: usize,
    unread: usize,
}

impl Check for Set {
    fn name(&self) -> &str {
        "set"
    }

    fn examine(&self, history: &History, _: &Limits) -> Result<CheckResult, Invalid> {
        let mut tally = Tally::default();
        let mut coverage = Coverage::default();
        for key in history.key_ids() {
            check_key(history, key, &mut tally, &mut coverage)?;
        }

        let kinds = [
            Kind::forbidden("lost"),
            Kind::forbidden("unexpected"),
            Kind::forbidden("duplicated"),
            Kind { name: "stale", is_forbidden: self.forbids_stale },
        ];
        let mut checked = CheckResult::from(tally.anomalies(history, &kinds, "elements"));

        let is_all_unread = coverage.read == 0 && coverage.unread > 0;
        if checked.verdict.holds() && (is_all_unread || !has_ok_read(history)) {
            checked.verdict =
                Verdict::unknown("no read shows whether the added elements are there");
        } else if coverage.unread > 0 {
            let unread = counted(coverage.unread, "element");
            checked.notes.push(format!("not checked: {unread} added after the last read began"));
        }
        if !self.forbids_stale && checked.anomalies.iter().any(|anomaly| anomaly.name == "stale") {
            let note = "stale elements are allowed, as in Jepsen; see --set forbid_stale=true";
            checked.notes.push(note.to_owned());
        }
        Ok(checked)
    }
}

fn check_key<'h>(
    history: &'h History,
    key: KeyId,
    tally: &mut Tally<'h>,
    coverage: &mut Coverage,
) -> Result<(), Invalid> {
    let Index { elements, reads, wrong } = Index::new(history.on_key(key))?;
    let reads: Vec<_> = reads.into_iter().map(|read| read.operation).collect();
    let on = history.on(key);

    for WrongRead { read, value, add, flaw } in wrong {
        let (name, reason, add) = match flaw {
            Flaw::Duplicated => ("duplicated", " more than once", None),
            Flaw::NeverAdded => ("unexpected", ", which no client added", add),
            Flaw::AddFailed => ("unexpected", ", but every add of it failed", add),
            Flaw::AddedLater => ("unexpected", ", but its add began later", add),
        };
        tally.add(name, || {
            let why = format!("a read{on} returned {}{reason}", value.brief());
            (why, add.into_iter().chain([read]).collect())
        });
    }

    for (value, element) in elements.iter().filter(|(_, element)| !element.is_unexpected) {
        let Some(known) = element.known else { continue };
        let how = if known.f() == "add" { "added" } else { "read" };
        // The read with a number, if it began after the element was known, and so must have it.
        let later_read =
            |number: usize| reads.get(number.checked_sub(1)?).filter(|read| known.precedes(read));
        let was = || format!("the element {} was {how}{on}", value.brief());

        if element.last_present < reads.len()
            && let Some(last) = later_read(reads.len())
        {
            let why = || format!("{} before the last read began, but that read lacks it", was());
            tally.add("lost", || (why(), vec![known, last]));
        } else if let Some(read) = later_read(element.last_absent) {
            let why =
                || format!("{}, but a later read lacks it; it appears only after that", was());
            tally.add("stale", || (why(), vec![known, read, reads[element.last_absent]]));
        }

        if element.last_present > 0 || later_read(reads.len()).is_some() {
            coverage.read += 1;
        } else {
            coverage.unread += 1;
        }
    }
    Ok(())
}
