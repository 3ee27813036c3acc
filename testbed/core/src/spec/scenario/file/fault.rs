//! Fields of a fault in a scenario file. The same types read and write them. `validate/faults.rs`
//! checks what was read.

use serde::{Deserialize, Deserializer, Serialize, de};
use toml::Spanned;

use crate::spec::pattern::Pattern;
use crate::spec::scenario::fault::written::{Disk, Names, OneWay, Partition, inline};
use crate::spec::scenario::{
    self, Call, ConnectionFault, Count, DiskFault, Fault, LinkConditions, Side,
};
use crate::units::HumanDuration;

/// `[[fault]]`: one start, one type, at most one end.
// The field of the type is taken out before these are read.
#[derive(Deserialize)]
#[cfg_attr(test, macro_rules_attribute::macro_rules_derive(crate::schema::Spanless))]
#[serde(deny_unknown_fields)]
pub(crate) struct FaultFields {
    /// Start: at this time.
    pub(crate) at: Option<Spanned<HumanDuration>>,
    /// Start: at this event in the cluster.
    pub(crate) when: Option<Spanned<String>>,
    /// Start: when the clients have completed this number of operations.
    pub(crate) after: Option<Spanned<Count>>,
    /// The system call that it then waits for.
    pub(crate) point: Option<Spanned<Point>>,
    /// Latest start. Without it, a fault that never fires makes the run inconclusive.
    pub(crate) start_by: Option<Spanned<HumanDuration>>,
    /// End: at this time, or never.
    pub(crate) until: Option<Spanned<Until>>,
    /// End: after this time since the start.
    #[serde(rename = "for")]
    pub(crate) lasting: Option<Spanned<HumanDuration>>,
    /// The parameters with which its hosts start again: "new", "old", or a table of values.
    pub(crate) parameters: Option<Spanned<toml::Value>>,
}

impl FaultFields {
    /// Whether the fault has `until = "never"`.
    pub(crate) fn never_ends(&self) -> bool {
        self.until.as_ref().is_some_and(|until| matches!(until.get_ref(), Until::Never))
    }
}

/// The value of `until`.
#[derive(Clone, Copy)]
pub(crate) enum Until {
    Time(HumanDuration),
    Never,
}

impl<'de> Deserialize<'de> for Until {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let value = toml::Value::deserialize(deserializer)?;
        if value.as_str() == Some("never") {
            return Ok(Self::Never);
        }
        value.try_into().map(Self::Time).map_err(|error| de::Error::custom(error.message()))
    }
}

/// `point = {…}`: `before` or `after` a call. By default it is the first one of the fault's target.
#[derive(Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub(crate) struct Point {
    /// The call before which the fault begins.
    pub(crate) before: Option<Call>,
    /// The call after which the fault begins.
    pub(crate) after: Option<Call>,
    /// A regular expression for the call's message, path or line.
    pub(crate) matching: Option<Pattern>,
    /// Which of the matching calls, from 1.
    pub(crate) nth: Option<u32>,
    /// The targets whose calls count.
    pub(crate) node: Option<Names>,
    /// For `send`: the receivers whose messages count.
    pub(crate) to: Option<Names>,
    /// For `send`: a regular expression for the request that the message answers.
    pub(crate) reply_to: Option<Pattern>,
}

impl scenario::Point {
    /// Value of the field `point` in a file.
    pub fn to_toml(&self) -> String {
        inline(&Point {
            before: (self.side == Side::Before).then_some(self.call),
            after: (self.side == Side::After).then_some(self.call),
            matching: self.matching.clone(),
            nth: Some(self.nth),
            node: Some(Names::of(&self.node)),
            to: self.to.as_ref().map(Names::of),
            reply_to: self.reply_to.clone(),
        })
    }
}

impl Fault {
    /// Value of the fault's field in a file.
    pub fn to_toml(&self) -> String {
        let empty = Partition::default();

        match self.clone().map(|group| Names::of(&group)) {
            Fault::Isolate { group, from } => {
                inline(&Partition { isolate: Some(group), from, ..empty })
            }
            Fault::Split(groups) => inline(&Partition { split: Some(groups), ..empty }),
            Fault::OneWay { from, to } => {
                inline(&Partition { one_way: Some(OneWay { from, to }), ..empty })
            }
            Fault::Bridge(group) => inline(&Partition { bridge: Some(group), ..empty }),
            Fault::Ring(group) => inline(&Partition { ring: Some(group), ..empty }),
            Fault::Network { conditions, from, to } => network_to_toml(conditions, from, to),

            Fault::PowerLoss(group)
            | Fault::Kill(group)
            | Fault::Restart(group)
            | Fault::Stop(group)
            | Fault::Pause(group)
            | Fault::Connections(Some(group), _) => inline(&group),
            Fault::Connections(None, _) => inline(&ConnectionFault::OF_POINT),

            Fault::Machine(node, fault) => fault.to_toml(node),
            Fault::Disk { node, fault } => disk_to_toml(node, fault),

            Fault::Action(action) => match action.target {
                Some(group) => inline(&group),
                None => action.argument.map(|argument| argument.to_string()).unwrap_or_default(),
            },
        }
    }
}

/// Formats `network` by hand. The serializer spells very small probabilities differently, and the
/// text must not change (`write.rs`).
fn network_to_toml(conditions: LinkConditions, from: Option<Names>, to: Option<Names>) -> String {
    let LinkConditions {
        loss,
        duplicate,
        reorder,
        reorder_delay,
        delay,
        bandwidth,
        queue,
        late_copy,
    } = conditions;

    let mut fields = format!("loss = {loss:?}, duplicate = {duplicate:?}, reorder = {reorder:?}");
    if let Some(delay) = reorder_delay {
        fields += &format!(", reorder_delay = \"{}\"", HumanDuration(delay));
    }
    fields += &format!(", delay = \"{}\"", HumanDuration(delay));
    if let Some(bandwidth) = bandwidth {
        fields += &format!(", bandwidth = \"{bandwidth}\"");
    }
    if let Some(queue) = queue {
        fields += &format!(", queue = \"{}\"", HumanDuration(queue));
    }
    if let Some(delay) = late_copy {
        fields += &format!(", late_copy = \"{}\"", HumanDuration(delay));
    }

    if let Some(from) = from {
        fields += &format!(", from = {}", inline(&from));
    }
    if let Some(to) = to {
        fields += &format!(", to = {}", inline(&to));
    }
    format!("{{ {fields} }}")
}

fn disk_to_toml(node: Names, fault: DiskFault) -> String {
    let mut disk = Disk { node, fault, part: None, files: None, age: None };

    // Positions are not written, so any will do.
    match fault {
        DiskFault::BitFlip(part) => disk.part = Some(Spanned::new(0..0, part)),
        DiskFault::BitFlipIn(files) => disk.files = Some(Spanned::new(0..0, files)),
        DiskFault::OldCopy(age) => disk.age = Some(Spanned::new(0..0, HumanDuration(age))),
        _ => {}
    }
    inline(&disk)
}

#[cfg(test)]
mod tests {
    use crate::spec::scenario::SystemUnderTest;
    use crate::spec::system::System;

    #[test]
    fn faults_are_written_as_they_were_read() {
        let etcd = SystemUnderTest::new(System::find("etcd").unwrap());

        for line in [
            r#"partition = { isolate = "leader", from = ["follower", "clients"] }"#,
            r#"partition = { one_way = { from = "leader" } }"#,
            r#"network = { loss = 1e-5, duplicate = 0.0, reorder = 0.5, delay = "1s" }"#,
            // A list in both places was refused as a link from a node to itself.
            "network = { loss = 0.5, duplicate = 0.0, reorder = 0.0, delay = \"1s\", \
             from = [\"node(1)\", \"node(2)\"], to = [\"node(1)\", \"node(2)\"] }",
            r#"clock = { node = "any", offset = "-1s", drift_ppm = -5 }"#,
            r#"disk = { node = "any", fault = "bit-flip", files = "*.wal" }"#,
            r#"disk = { node = "any", fault = "bit-flip", where = "tail" }"#,
            r#"disk = { node = "any", fault = "old-copy", age = "3s" }"#,
            "point = { after = \"log\", matching = \"a\", nth = 2, node = \"all\" }\n\
             kill = \"any\"",
        ] {
            let text = format!("name = \"x\"\n[[fault]]\nat = \"1s\"\n{line}\n");
            let written = etcd.parse("x", "x.toml", &text).unwrap().to_toml();
            assert!(written.contains(line), "{written}");
        }
    }
}
