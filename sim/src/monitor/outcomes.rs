//! The outcome of each write matches its entry in the log (R8, R10).

use std::collections::{BTreeMap, VecDeque};

use kv_core::{Effect, Input, Outcome, Replica, RequestId, Version};

use super::{Checked, require};

/// The writes without an outcome.
#[derive(Debug, Default)]
pub(super) struct Outcomes {
    /// The writes of this step that have no entry yet.
    requested: VecDeque<RequestId>,
    appended: BTreeMap<RequestId, Version>,
}

impl Outcomes {
    pub(super) fn before_step(&mut self, input: &Input) {
        self.requested.clear();
        if let Input::Write(writes) = input {
            self.requested.extend(writes.iter().map(|(id, _)| *id));
        }
    }

    pub(super) fn after_step(&mut self, effects: &[Effect], replica: &Replica) -> Checked {
        for effect in effects {
            match effect {
                Effect::Append(entries) => {
                    let versions = entries.iter().map(|entry| entry.version);
                    self.appended.extend(self.requested.drain(..).zip(versions));
                }
                Effect::Reply { request, outcome } => {
                    self.requested.retain(|other| other != request);
                    if let (Some(version), Outcome::Fail(_)) =
                        (self.appended.remove(request), outcome)
                    {
                        require(!replica.log().holds(version), || {
                            format!(
                                "reports the write {version} as failed, which is still in its log (R10)"
                            )
                        })?;
                    }
                }
                _ => {}
            }
        }
        match (self.appended.values().find(|it| !replica.log().holds(**it)), replica.writer_of()) {
            (Some(version), Some(epoch)) => Err(format!(
                "has committed the start of {epoch}, and not answered the write {version} that it has rolled back (R10)"
            )),
            _ => Ok(()),
        }
    }
}
