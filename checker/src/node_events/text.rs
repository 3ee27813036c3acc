//! Text form of node events: the kind, and the fields as in `events.jsonl`.

use std::fmt;

use serde_json::Value;

use super::{NodeEventKind, Transition};

impl NodeEventKind {
    /// Whether [`Self::name`] equals `name`. This is faster for the frequent events.
    pub fn has_name(&self, name: &str) -> bool {
        match self.node_event() {
            Some(Transition::Synced(_)) => name == "synced",
            Some(Transition::Committed { .. }) => name == "committed",
            Some(Transition::Acknowledged { .. }) => name == "acknowledged",
            _ => self.name() == name,
        }
    }

    /// The kind, as written in the field `event`.
    pub fn name(&self) -> String {
        let fields = serde_json::to_value(self).unwrap_or_default();
        fields["event"].as_str().unwrap_or_default().to_owned()
    }
}

impl fmt::Display for NodeEventKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Ok(Value::Object(mut fields)) = serde_json::to_value(self) else {
            return Err(fmt::Error);
        };

        let kind = fields.shift_remove("event");
        f.write_str(kind.as_ref().and_then(Value::as_str).unwrap_or_default())?;
        fields.iter().try_for_each(|(name, value)| write!(f, "  {name} {value}"))
    }
}
