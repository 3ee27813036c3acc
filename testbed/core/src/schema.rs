//! The JSON schemas of the files that users write.
//!
//! Unit tests derive them from the types that read the files, and compare them with those in
//! `schemas/`. The program embeds these, so its build needs no generator. After a change of a
//! format, run `BLESS=1 cargo test -p splitbrain-testbed --lib schema`.

#[cfg(test)]
pub(crate) mod generate;

use std::collections::VecDeque;

use serde_json::Value;

#[cfg(test)]
pub(crate) use self::generate::Spanless;

/// A kind of TOML file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum, strum::Display)]
#[strum(serialize_all = "lowercase")]
pub enum Format {
    /// A system file
    System,
    /// A scenario
    Scenario,
    /// A workload file
    Workload,
}

/// In the path of a table, a key that the author of the file chooses.
pub(crate) const ANY_NAME: &str = "NAME";

/// Number of keys in the longest path of a table. It ends the search in a recursive schema.
const DEPTH_MAX: usize = 6;

/// A table that a format has.
#[derive(Clone, Default)]
pub(crate) struct Table {
    /// The keys that lead to it. None for the top level.
    pub(crate) path: Vec<String>,
    /// Whether it is written as `[[PATH]]`.
    pub(crate) is_repeated: bool,
    pub(crate) fields: Vec<String>,
}

impl Format {
    /// Its JSON schema, of draft 7.
    #[must_use]
    pub fn schema(self) -> &'static str {
        match self {
            Self::System => include_str!("../schemas/system.schema.json"),
            Self::Scenario => include_str!("../schemas/scenario.schema.json"),
            Self::Workload => include_str!("../schemas/workload.schema.json"),
        }
    }

    /// The name of the schema's file.
    #[must_use]
    pub fn schema_file(self) -> String {
        format!("{self}.schema.json")
    }

    /// All its tables, the top level first.
    pub(crate) fn tables(self) -> Vec<Table> {
        let root: Value = serde_json::from_str(self.schema()).expect("a test has written it");

        let mut tables = Vec::new();
        let mut pending = VecDeque::from([(Table::default(), &root)]);
        while let Some((mut table, schema)) = pending.pop_front() {
            if !schema.is_object() || table.path.len() > DEPTH_MAX {
                continue;
            }

            // These describe the same value.
            let referenced = schema["$ref"].as_str().and_then(|path| root.pointer(&path[1..]));
            let parts = ["allOf", "anyOf", "oneOf"].map(|keyword| schema[keyword].as_array());
            for part in parts.into_iter().flatten().flatten().chain(referenced) {
                pending.push_front((table.clone(), part));
            }
            pending.push_front((Table { is_repeated: true, ..table.clone() }, &schema["items"]));

            pending.push_back((table.child(ANY_NAME), &schema["additionalProperties"]));
            for (field, value) in schema["properties"].as_object().into_iter().flatten() {
                pending.push_back((table.child(field), value));
                table.fields.push(field.clone());
            }
            if schema["type"] == "object" {
                tables.push(table);
            }
        }
        tables
    }
}

impl Table {
    fn child(&self, key: &str) -> Self {
        Self { path: [&self.path[..], &[key.to_owned()]].concat(), ..Self::default() }
    }

    pub(crate) fn has(&self, field: &str) -> bool {
        self.fields.iter().any(|known| known == field)
    }

    /// Whether these keys of a file lead to it.
    pub(crate) fn is_at(&self, keys: &[&str]) -> bool {
        self.path.len() == keys.len()
            && self.path.iter().zip(keys).all(|(own, key)| own == key || own == ANY_NAME)
    }
}
