//! A set to which clients add elements, after Jepsen's `set` and `set-full`.

use super::Tally;
use crate::{
    check::{Check, Checked},
    error::Invalid,
    history::{History, KeyId, NEVER, Operation},
    limits::Limits,
    map::Map,
    text::counted,
    value::Value,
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

/// What the history shows of an element.
#[derive(Default)]
struct Element<'h> {
    /// The first `add` that did not fail, or else the first one.
    add: Option<&'h Operation>,
    /// The operation that first showed that the element is in the set.
    known: Option<&'h Operation>,
    /// Number of the last read that returned it, counted from 1 by invocation.
    last_present: usize,
    /// Number of the last read before that which did not.
    last_absent: usize,
    is_unexpected: bool,
    is_duplicated: bool,
}

impl<'h> Element<'h> {
    fn show(&mut self, operation: &'h Operation) {
        if operation.completed < self.known.map_or(NEVER, |known| known.completed) {
            self.known = Some(operation);
        }
    }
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

    fn examine(&self, history: &History, _: &Limits) -> Result<Checked, Invalid> {
        let (mut tally, mut coverage) = (Tally::default(), Coverage::default());
        for key in history.key_ids() {
            check_key(history, key, &mut tally, &mut coverage)?;
        }
        let kinds = [
            ("lost", true),
            ("unexpected", true),
            ("duplicated", true),
            ("stale", self.forbids_stale),
        ];
        let mut checked = Checked::from(tally.anomalies(history, &kinds, "elements"));
        let has_read = history.operations().iter().any(|it| it.f() == "read" && it.is_ok());
        if checked.verdict.holds() && (!has_read || (coverage.read == 0 && coverage.unread > 0)) {
            checked.verdict =
                Verdict::unknown("no read shows whether the added elements are there");
        } else if coverage.unread > 0 {
            let unread = counted(coverage.unread, "element");
            checked.notes.push(format!("not checked: {unread} added after the last read began"));
        }
        if !self.forbids_stale && checked.anomalies.iter().any(|anomaly| anomaly.name == "stale") {
            checked
                .notes
                .push("stale elements are allowed, as in Jepsen; see --forbid-stale".into());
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
    let mut elements: Map<&Value, Element<'h>> = Map::default();
    let mut reads = Vec::new();
    for operation in history.on_key(key) {
        match operation.f() {
            "add" => {
                let element = elements.entry(operation.input()).or_default();
                if element.add.is_none_or(|add| add.is_failed() && !operation.is_failed()) {
                    element.add = Some(operation);
                }
                if operation.is_ok() {
                    element.show(operation);
                }
            }
            "read" => reads.extend(operation.is_ok().then_some(operation)),
            _ => return Err(operation.unknown_function("add or read")),
        }
    }
    let on = history.on(key);
    for (number, &read) in (1..).zip(&reads) {
        let result = if read.output.is_null() { Some(&[][..]) } else { read.output.as_list() };
        for value in result.ok_or_else(|| read.invalid_output("a list of elements"))? {
            let element = elements.entry(value).or_default();
            let returned = || format!("a read{on} returned {}", value.brief());
            if element.last_present == number && !element.is_duplicated {
                element.is_duplicated = true;
                tally.add("duplicated", || (format!("{} more than once", returned()), vec![read]));
            }
            let reason = match element.add {
                None => Some("which no client added"),
                Some(add) if add.is_failed() => Some("but every add of it failed"),
                Some(add) => (add.invoked > read.completed).then_some("but its add began later"),
            };
            if let Some(reason) = reason.filter(|_| !element.is_unexpected) {
                element.is_unexpected = true;
                let proof = || element.add.into_iter().chain([read]).collect();
                tally.add("unexpected", || (format!("{}, {reason}", returned()), proof()));
            }
            if element.last_present + 1 < number {
                element.last_absent = number - 1;
            }
            element.last_present = number;
            element.show(read);
        }
    }
    for (value, element) in elements.iter().filter(|(_, element)| !element.is_unexpected) {
        let Some(known) = element.known else { continue };
        let how = if known.f() == "add" { "added" } else { "read" };
        let lacks =
            |number: usize| reads.get(number.checked_sub(1)?).filter(|it| known.precedes(it));
        let was = || format!("{} was {how}{on}", value.brief());
        if element.last_present < reads.len()
            && let Some(last) = lacks(reads.len())
        {
            let why = || format!("{} before the last read began, which lacks it", was());
            tally.add("lost", || (why(), vec![known, last]));
        } else if let Some(read) = lacks(element.last_absent) {
            let why =
                || format!("{} before a read began that lacks it; a later read has it", was());
            tally.add("stale", || (why(), vec![known, read, reads[element.last_absent]]));
        }
        if element.last_present > 0 || lacks(reads.len()).is_some() {
            coverage.read += 1;
        } else {
            coverage.unread += 1;
        }
    }
    Ok(())
}
