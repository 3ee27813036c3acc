//! The settings of a command that runs alone, without any node.

use std::path::Path;

use toml::de::DeTable;

use super::{Source, System, UNNAMED, Variant};
use crate::problem::deserialize;
use crate::workload::CommandLine;

const FILE: &str = r#"
nodes = 0
tolerates = ["slow_threads"]
"#;

impl System {
    /// The system of a command without `--system`. It is named after what the command tests.
    #[must_use]
    pub fn absent(command: &CommandLine) -> Self {
        let text = DeTable::parse(FILE).expect("the file is TOML");
        let description = deserialize(text).expect("the file is valid");

        let path = command.paths().last().unwrap_or(Path::new(&command.words[0]));
        let name = path.file_name().map_or("command".into(), |name| name.to_string_lossy());
        Self::new(&name, Source::Absent, vec![Variant { name: UNNAMED, description }])
    }
}
