//! A system file that is being written: tables with comments.

use std::fmt;

use testbed::spec::system::Marks;
use toml::Value;

const INTRODUCTION: &str = "\
# Written by `splitbrain init` from a Compose file, with the values of its variables. Secrets of the
# environment and of .env files appear only by name: export those before a run.
#
# No container runs. Commands use the programs and libraries of this machine, and run with `sh -c`
# in the directory of this file. Each node and service has its own address, {ip}, and its own disk,
# {dir}/data. The name of its table is its host name.
";

/// A system file.
#[derive(Default)]
pub(super) struct Draft {
    pub(super) top: Section,
    pub(super) services: Vec<Section>,
    /// The kind that takes requests is the first.
    pub(super) kinds: Vec<Section>,
    /// The port of that kind.
    pub(super) port: Option<u16>,
}

/// The top level of the file, a service or a kind.
#[derive(Default)]
pub(super) struct Section {
    pub(super) name: String,
    comments: Vec<String>,
    fields: Vec<String>,
}

impl Section {
    pub(super) fn new(name: &str) -> Self {
        Self { name: name.to_owned(), ..Self::default() }
    }

    pub(super) fn set(&mut self, field: &str, value: impl Into<Value>) {
        self.fields.push(format!("{field} = {}", value.into()));
    }

    /// Sets a list, unless it is empty.
    pub(super) fn set_list(&mut self, field: &str, items: impl Iterator<Item = String>) {
        let items: Vec<String> = items.collect();
        if !items.is_empty() {
            self.set(field, items);
        }
    }

    /// Takes the notes and marks of a section that is not written.
    pub(super) fn adopt_comments(&mut self, other: Self) {
        self.comments.extend(other.comments);
    }

    /// Adds a comment.
    pub(super) fn note(&mut self, text: impl fmt::Display) {
        self.comment(&format!("# {text}"));
    }

    /// Adds a task, without which the file does not run.
    pub(super) fn mark(&mut self, task: impl fmt::Display) {
        let subject = if self.name.is_empty() { String::new() } else { format!("{}: ", self.name) };
        self.comment(&format!("{} {subject}{task}", Marks::PREFIX));
    }

    fn comment(&mut self, line: &str) {
        // It may quote any text of the Compose file.
        self.comments.push(line.replace(char::is_control, " "));
    }
}

impl fmt::Display for Section {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.comments.iter().chain(&self.fields).try_for_each(|line| writeln!(f, "{line}"))
    }
}

impl fmt::Display for Draft {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{INTRODUCTION}{}", self.top)?;
        for service in &self.services {
            write!(f, "\n[services.{}]\n{service}", service.name)?;
        }
        for kind in &self.kinds {
            write!(f, "\n[kinds.{}]\n{kind}", kind.name)?;
        }

        let port = self.port.unwrap_or(8000);
        write!(
            f,
            r#"
# Your tests are the workload: splitbrain soak -s FILE -- pytest tests/
# They reach the hosts by name, and get these variables:
# [command.env]
# BASE_URL = "http://{{ip}}:{port}"

# Or describe your API, and Splitbrain sends the requests and checks the replies:
# [client]
# builtin = "http"
# address = "{{ip}}:{port}"
#
# [client.requests]
# set.add = {{ post = "/orders", json = {{ id = "{{element}}" }} }}
# set.read = {{ get = "/orders" }}
"#
        )
    }
}
