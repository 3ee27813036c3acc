//! `workload` and `promises` of a system file. An application has several features, each with a
//! workload and promises of its own.

use std::fmt;
use std::path::Path;

use serde::de::value::{MapAccessDeserializer, SeqAccessDeserializer};
use serde::de::{MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};
use toml::Spanned;

use super::{Description, OrderedTable};
use crate::problem::{Located, Problem, contradiction, listed, most_similar, out_of_range};
use crate::workload::{ALL, Check, WorkloadKind};

/// `workload`: names of built-in workloads, or paths of files.
#[derive(Debug, Deserialize)]
#[serde(untagged, expecting = "expected the name or the file of a workload, or a list of them")]
pub enum Workloads {
    /// A single workload.
    One(String),
    /// Workloads that take turns.
    Several(Vec<String>),
}

/// `promises`.
#[derive(Debug)]
pub enum PromiseLists {
    /// The same for all workloads.
    Common(Vec<Spanned<Check>>),
    /// By the name of the workload. One that is not listed promises everything.
    ByWorkload(OrderedTable<Vec<Spanned<Check>>>),
}

// An untagged enum would lose the positions, and the error of a misspelled check.
impl<'de> Deserialize<'de> for PromiseLists {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(PromisesVisitor)
    }
}

struct PromisesVisitor;

impl<'de> Visitor<'de> for PromisesVisitor {
    type Value = PromiseLists;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a list of checks, or a table with such a list for each workload")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, list: A) -> Result<PromiseLists, A::Error> {
        Vec::deserialize(SeqAccessDeserializer::new(list)).map(PromiseLists::Common)
    }

    fn visit_map<A: MapAccess<'de>>(self, table: A) -> Result<PromiseLists, A::Error> {
        OrderedTable::deserialize(MapAccessDeserializer::new(table)).map(PromiseLists::ByWorkload)
    }
}

impl PromiseLists {
    /// The list that applies to a workload. Without one, everything is promised.
    pub(crate) fn of(&self, kind: &WorkloadKind) -> Option<&Vec<Spanned<Check>>> {
        match self {
            Self::Common(checks) => Some(checks),
            Self::ByWorkload(lists) => {
                lists.get(kind.name()).or_else(|| lists.get(kind.extends()?))
            }
        }
    }

    /// The checks in all lists.
    pub(super) fn all(&self) -> Vec<&Spanned<Check>> {
        match self {
            Self::Common(checks) => checks.iter().collect(),
            Self::ByWorkload(lists) => lists.entries().flat_map(|(_, checks)| checks).collect(),
        }
    }
}

/// The name of a workload that is given by its name or its file.
fn name_of(source: &str) -> &str {
    Path::new(source).file_stem().and_then(|stem| stem.to_str()).unwrap_or(source)
}

impl Description {
    /// The names or files of the workloads that the system has: those in `workload`, or else those
    /// that its HTTP client maps.
    #[must_use]
    pub fn workloads(&self) -> Vec<String> {
        let source = |name: &str| match WorkloadKind::find(name) {
            Some(_) => name.to_owned(),
            None => format!("{name}.toml"),
        };
        match self.stated_workloads() {
            [] => self.client().requests.names().map(source).collect(),
            stated => stated.to_vec(),
        }
    }

    fn stated_workloads(&self) -> &[String] {
        match self.workload.as_ref().map(Spanned::get_ref) {
            None => &[],
            Some(Workloads::One(source)) => std::slice::from_ref(source),
            Some(Workloads::Several(sources)) => sources,
        }
    }

    /// The built-in workload that a key names. `None` if it stands for one of the user.
    pub(super) fn built_in_workload(&self, key: &Spanned<String>) -> Located<Option<WorkloadKind>> {
        let name = key.get_ref();
        let is_its_file = |source: &String| source != name && name_of(source) == name;
        if self.stated_workloads().iter().any(is_its_file) {
            return Ok(None);
        }

        let known = || ALL.iter().map(|kind| kind.name());
        let singular = || known().find(|known| name.strip_suffix('s') == Some(known));
        match most_similar(name, known()).or_else(singular) {
            Some(similar) if similar != name => {
                let why = format!(
                    "unknown workload `{name}`; did you mean `{similar}`? If it is your own, name \
                     its file in `workload`"
                );
                Err((key.span(), Problem::Invalid(why)))
            }
            _ => Ok(WorkloadKind::find(name)),
        }
    }

    /// Checks the names in `workload` and `promises`. Files are read with the scenario.
    pub(super) fn check_workloads(&self) -> Located<()> {
        let sources = self.workloads();
        let names = Vec::from_iter(sources.iter().map(|source| name_of(source)));

        if let Some(field) = &self.workload {
            if self.stated_workloads().is_empty() {
                return Err(contradiction(field, "workload", "is empty; name one, or remove it"));
            }
            for (index, source) in sources.iter().enumerate() {
                let source = Spanned::new(field.span(), source.clone());
                if !source.get_ref().ends_with(".toml")
                    && self.built_in_workload(&source)?.is_none()
                {
                    return Err(out_of_range(&source, "workload", listed(ALL)));
                }
                if names[..index].contains(&names[index]) {
                    let why = format!("has {} twice; remove or rename one", names[index]);
                    return Err(contradiction(field, "workload", why));
                }
            }
        }

        if let Some(PromiseLists::ByWorkload(lists)) = &self.promises {
            for (name, _) in lists.iter() {
                if self.built_in_workload(name)?.is_none() && !names.contains(&&**name.get_ref()) {
                    return Err(out_of_range(name, "the workload", listed(ALL)));
                }
            }
        }
        Ok(())
    }
}
