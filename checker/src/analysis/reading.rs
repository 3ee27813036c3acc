//! Tells the user how a history was read, since the verdicts depend on that.

use super::ModelName;
use crate::{
    history::{FailedCas, History, Keys, NilRead},
    text::counted,
};

/// Each choice among several readings of the history, and each doubt about it, as a sentence.
pub(super) fn describe(history: &History, model: ModelName) -> Vec<String> {
    let is_register = model.is_of_registers(history);
    let mut lines = Vec::new();

    if history.reading().keys == Some(Keys::Independent) {
        lines.push("each value is [key, value] (--set keys=independent)".to_owned());
    }
    if (is_register && history.has("read")) || model == ModelName::Counter {
        lines.push(nil_read(history).to_owned());
    }
    if model == ModelName::PnCounter && history.source.has_jepsen_finals {
        let line = "only final reads must be up to date, as in Maelstrom; see --model counter";
        lines.push(line.to_owned());
    }
    if history.has("cas") {
        lines.push(failed_cas(history).to_owned());
    }

    if is_register {
        let ignored = history.source.ignored.values();
        lines.extend(ignored.map(|ignored| format!("a field is ignored: {ignored}")));
        lines.extend(weak_reads(history));
    }

    if let Some(line) = history.source.unterminated {
        lines.push(format!(
            "line {line} does not end with a newline, so its value may be truncated"
        ));
    }
    if history.source.is_sorted {
        lines.push("events are ordered by their times, not by line; see --set order".to_owned());
    } else if let Some(line) = history.disorder().overlap {
        lines.push(format!(
            "events are ordered by line, but their times contradict that order at line {line}; if \
             the times are right, pass --set order=time"
        ));
    }
    lines
}

fn nil_read(history: &History) -> &'static str {
    match history.nil_read() {
        NilRead::Absent => "a read of nil means that there is no value (--set nil_read=absent)",
        NilRead::Any => "a read of nil matches any value, as in Knossos (--set nil_read=any)",
    }
}

fn failed_cas(history: &History) -> &'static str {
    if history.failed_cas() == FailedCas::Mismatch {
        "a failed cas found another value (--set failed_cas=mismatch)"
    } else if history.operations().iter().any(|cas| cas.is_failed() && cas.has_observed()) {
        "a failed cas with a token found another value; any other did not happen"
    } else {
        "a failed cas did not happen (--set failed_cas=did-not-happen)"
    }
}

/// Says how many reads linearizability leaves out, if any.
fn weak_reads(history: &History) -> Option<String> {
    let count = history
        .operations()
        .iter()
        .filter(|read| !read.is_write() && read.is_ok() && !read.is_strong_read())
        .count();
    if count == 0 {
        return None;
    }

    let reads = counted(count, "read");
    Some(format!("linearizability does not cover {reads} at the levels local and replica"))
}
