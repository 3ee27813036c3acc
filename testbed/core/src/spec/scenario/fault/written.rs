//! The values of the fields that give a fault its type, as they are written in a file.

use serde::{Deserialize, Serialize};
use toml::Spanned;

use super::disk::{BitFlipTarget, DiskFault, FilePattern};
use crate::spec::scenario::Group;
use crate::units::{Bandwidth, HumanDuration};

/// The targets of a group, as they are written.
#[derive(Clone, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(untagged, expecting = "expected a target such as \"leader\", or a list of them")]
pub(crate) enum Names {
    One(String),
    More(Vec<String>),
}

impl Names {
    pub(crate) fn of(group: &Group) -> Self {
        match &group.0[..] {
            [target] => Self::One(target.to_string()),
            targets => Self::More(targets.iter().map(ToString::to_string).collect()),
        }
    }

    pub(crate) fn all(&self) -> &[String] {
        match self {
            Self::One(name) => std::slice::from_ref(name),
            Self::More(names) => names,
        }
    }
}

/// `partition = {…}`: `isolate` (with or without `from`), or `split`, or `one_way`, or `bridge`, or
/// `ring`.
#[derive(Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub(crate) struct Partition {
    /// The targets that are cut off.
    pub(crate) isolate: Option<Names>,
    /// What `isolate` cuts them off from; default the other nodes.
    pub(crate) from: Option<Names>,
    /// Groups that cannot reach each other.
    pub(crate) split: Option<Vec<Names>>,
    /// Cuts one direction only.
    pub(crate) one_way: Option<OneWay>,
    /// The target that still reaches both halves.
    pub(crate) bridge: Option<Names>,
    /// Nodes that each reach a different majority.
    pub(crate) ring: Option<Names>,
}

/// `one_way = {…}` in a partition.
#[derive(Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub(crate) struct OneWay {
    /// The senders.
    pub(crate) from: Names,
    /// The receivers; default the other nodes.
    pub(crate) to: Option<Names>,
}

/// `network = {…}`: at least one link condition. Applies between all nodes, unless `from` or `to`
/// is given.
#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub(crate) struct Network {
    /// Probability that a message is lost.
    #[serde(default)]
    pub(crate) loss: f64,
    /// Probability that a message arrives twice.
    #[serde(default)]
    pub(crate) duplicate: f64,
    /// Probability that a message is held back.
    #[serde(default)]
    pub(crate) reorder: f64,
    /// How long a reordered message may be held back.
    pub(crate) reorder_delay: Option<HumanDuration>,
    /// Additional latency.
    #[serde(default)]
    pub(crate) delay: HumanDuration,
    /// Limit of each link, such as `10Mbit`.
    pub(crate) bandwidth: Option<Bandwidth>,
    /// How long a message may wait for `bandwidth`.
    pub(crate) queue: Option<HumanDuration>,
    /// A copy of each message arrives this much later, whatever happens to the link meanwhile.
    pub(crate) late_copy: Option<HumanDuration>,
    /// One end of the links.
    pub(crate) from: Option<Names>,
    /// The other end of the links.
    pub(crate) to: Option<Names>,
}

/// `disk = {…}`: a disk fault. A `bit-flip` needs `files` or `where`. An `old-copy` has an `age`
/// (default 2 s).
#[derive(Serialize, Deserialize)]
#[cfg_attr(test, macro_rules_attribute::macro_rules_derive(crate::schema::Spanless))]
#[serde(deny_unknown_fields)]
pub(crate) struct Disk {
    /// The targets.
    pub(crate) node: Names,
    /// What happens to their disks.
    pub(crate) fault: DiskFault,
    /// The part of the data of `kv` in which a bit flips.
    #[serde(rename = "where")]
    pub(crate) part: Option<Spanned<BitFlipTarget>>,
    /// The files in which a bit flips, such as `*.wal`.
    pub(crate) files: Option<Spanned<FilePattern>>,
    /// Age of an `old-copy`.
    pub(crate) age: Option<Spanned<HumanDuration>>,
}

/// The text of a value on one line. A struct becomes an inline table without its absent fields.
pub(crate) fn inline(value: &impl Serialize) -> String {
    let mut text = String::new();
    value.serialize(toml::ser::ValueSerializer::new(&mut text)).expect("TOML has such a value");
    text
}
