//! The flags that Maelstrom inherits from Jepsen. Scripts pass them, so `test` accepts them.

use std::path::PathBuf;

use clap::Args;
use testbed::error::Error;
use testbed::notice;

/// The nodes without any flag: `n1` to `n5`.
const DEFAULT_NODES: Nodes = Nodes { first: 1, count: 5 };

/// The flags that name the nodes, and those without effect.
#[derive(Debug, Args)]
pub(super) struct JepsenFlags {
    /// Start N nodes, or the nodes in a list of names [default: 5]
    #[arg(short, long, alias = "node", value_name = "N", value_delimiter = ',')]
    nodes: Vec<String>,
    /// Start the nodes that this file names, one on each line
    #[arg(long, value_name = "FILE")]
    nodes_file: Option<PathBuf>,

    // These concern logins on other machines and Jepsen's own log. There are none here.
    #[arg(long, hide = true)]
    username: Option<String>,
    #[arg(long, hide = true)]
    password: Option<String>,
    #[arg(long, hide = true)]
    ssh_private_key: Option<PathBuf>,
    #[arg(long, hide = true)]
    strict_host_key_checking: bool,
    #[arg(long, hide = true)]
    no_ssh: bool,
    #[arg(long, hide = true)]
    logging_json: bool,
    // A node ends with its pipes, in Maelstrom too.
    #[arg(long, hide = true)]
    leave_db_running: bool,
}

/// Nodes with consecutive numbers.
#[derive(Clone, Copy)]
pub(super) struct Nodes {
    /// The number in the first name, 0 or 1.
    pub(super) first: u16,
    pub(super) count: u16,
}

impl JepsenFlags {
    /// The nodes that the flags name. Names other than `n0` or `n1` and up are replaced.
    ///
    /// `count` is the value of `--node-count`. As in Maelstrom, it overrides a list of names.
    pub(super) fn nodes(&self, count: Option<u16>) -> Result<Nodes, Error> {
        let is_number = |text: &str| text.trim().bytes().all(|byte| byte.is_ascii_digit());
        if let [number] = &self.nodes[..]
            && is_number(number)
        {
            let refuse = |why: &str| Err(Error::Usage(format!("--nodes {number} {why}")));
            return match number.trim().parse() {
                _ if count.is_some() || self.nodes_file.is_some() => {
                    refuse("contradicts --node-count or --nodes-file; remove one")
                }
                Ok(count @ 1..) => Ok(Nodes { first: 1, count }),
                _ => refuse("is out of range; write a number from 1 to 200"),
            };
        }
        if let Some(count) = count {
            return Ok(Nodes { first: 0, count });
        }

        let listed = match &self.nodes_file {
            Some(path) => user_files::read_text(path).map_err(|error| {
                Error::Usage(format!("cannot read --nodes-file {}: {error}", path.display()))
            })?,
            None => String::new(),
        };
        let names: Vec<_> = self
            .nodes
            .iter()
            .map(String::as_str)
            .chain(listed.lines())
            .map(str::trim)
            .filter(|name| !name.is_empty())
            .collect();
        if names.is_empty() {
            return Ok(DEFAULT_NODES);
        }

        let first = if names.contains(&"n0") { 0 } else { 1 };
        let count = u16::try_from(names.len()).unwrap_or(u16::MAX);
        let last = count - 1 + first;
        if !(first..=last).all(|number| names.contains(&&*format!("n{number}"))) {
            notice!("note: nodes have consecutive names here, so these are n{first} to n{last}");
        }
        Ok(Nodes { first, count })
    }
}
