//! `kv get`, `kv set` and `kv delete`.

use std::fs::File;
use std::io::{self, IsTerminal as _, Read};
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use bytes::Bytes;
use clap::Args;
use kv::client::ReplicaChoice;
use kv::error::Outcome;
use kv::wire::check_value;
use kv_core::limits::VALUE_BYTES_MAX;
use kv_core::{Condition, Etag, NodeId};

use super::arguments::{self, Level, Target};
use super::{Exit, output, usage};

/// Read a key.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  kv get greeting
  kv get greeting --level quorum
  kv get greeting --replica n3 --verbose   read from node 3
  kv get greeting --node 127.0.0.1:7002 --json
  kv get picture > cat.png

On a terminal the value is printed as text. Otherwise its bytes are written unchanged.
Exit codes: 0 found; 1 not found or failed; 2 usage error.")]
pub(super) struct Get {
    /// Key, 1 to 4096 bytes.
    #[arg(value_parser = arguments::key, allow_negative_numbers = true)]
    key: Bytes,
    /// Read at this consistency level [default: lease].
    #[arg(long, value_enum)]
    level: Option<Level>,
    /// Read from this node, at level `replica`.
    #[arg(long, value_name = "NODE", value_parser = arguments::node_id)]
    replica: Option<NodeId>,
    /// Write the value to this new file.
    #[arg(long, value_name = "FILE", conflicts_with = "json")]
    output: Option<PathBuf>,
    /// Print the serving node and the value's version to stderr.
    #[arg(long)]
    verbose: bool,
    #[command(flatten)]
    target: Target,
}

impl Get {
    pub(super) async fn run(self) -> anyhow::Result<Exit> {
        let json = self.target.json;
        let (choice, level) = match (self.replica, self.level) {
            (None, level) => (ReplicaChoice::Random, level.unwrap_or(Level::Lease)),
            (Some(node), None | Some(Level::Replica)) => {
                (ReplicaChoice::Node(node), Level::Replica)
            }
            (Some(_), Some(_)) => {
                let error = "--replica needs --level replica; remove --level, or change it";
                return Err(usage(error));
            }
        };

        let access = self.target.credentials.load()?;
        let outcome = match self.target.connect(choice, &access).await {
            Ok(mut client) => client.get(self.key.clone(), level.into()).await,
            Err(fail) => Outcome::Fail(fail),
        };

        let form = match self.output {
            _ if json => output::ValueForm::Json,
            Some(path) => output::ValueForm::File(path),
            None if std::io::stdout().is_terminal() => output::ValueForm::Text,
            None => output::ValueForm::Raw,
        };
        output::read(&self.key, outcome, &form, self.verbose)
    }
}

/// The condition of a write.
#[derive(Debug, Args)]
#[group(multiple = false)]
struct ConditionFlags {
    /// Write only if the key has this version, as printed by `kv set` and `kv get --verbose`.
    #[arg(long, value_name = "VERSION", value_parser = |text: &str| text.trim_matches('"').parse::<Etag>())]
    if_version: Option<Etag>,
    /// Write only if the key has this value.
    #[arg(long, value_name = "VALUE", value_parser = arguments::value, allow_negative_numbers = true)]
    if_value: Option<Bytes>,
    /// Write only if the key does not exist.
    #[arg(long)]
    if_absent: bool,
    /// Write only if the key exists.
    #[arg(long)]
    if_exists: bool,
}

impl ConditionFlags {
    fn condition(self) -> Option<Condition> {
        (self.if_version.map(Condition::Version))
            .or(self.if_value.map(Condition::Value))
            .or(self.if_absent.then_some(Condition::Absent))
            .or(self.if_exists.then_some(Condition::Exists))
    }
}

/// Set the value of a key.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  kv set greeting hello
  kv set greeting 'hello, world' --node 127.0.0.1:7002
  kv set picture --file cat.png
  date | kv set now --file -
  kv set lock mine --if-absent
  kv set counter 8 --if-value 7

`ok` means that a write quorum has stored the value.

Exit codes: 0 written; 1 definitely not written, including a failed condition; 2 usage error;
3 unknown (read the key before you write it again).")]
pub(super) struct Set {
    /// Key, 1 to 4096 bytes.
    #[arg(value_parser = arguments::key, allow_negative_numbers = true)]
    key: Bytes,
    /// Value, up to 1 MiB.
    #[arg(value_parser = arguments::value, required_unless_present = "file", allow_negative_numbers = true)]
    value: Option<Bytes>,
    /// Read the value from this file; `-` is stdin.
    #[arg(long, value_name = "PATH", conflicts_with = "value")]
    file: Option<PathBuf>,
    #[command(flatten)]
    condition: ConditionFlags,
    #[command(flatten)]
    target: Target,
}

impl Set {
    pub(super) async fn run(self) -> anyhow::Result<Exit> {
        let value = match (self.value, &self.file) {
            (Some(value), _) => value,
            (None, Some(path)) => read_file(path)?,
            (None, None) => Bytes::new(),
        };

        let json = self.target.json;
        let access = self.target.credentials.load()?;
        let outcome = match self.target.connect(ReplicaChoice::Random, &access).await {
            Ok(mut client) => match self.condition.condition() {
                Some(condition) => client.set_if(self.key.clone(), value, condition).await,
                None => client.set(self.key.clone(), value).await,
            },
            Err(fail) => Outcome::Fail(fail),
        };
        Ok(output::write(&self.key, outcome, json))
    }
}

/// Delete a key.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  kv delete greeting
  kv delete lock --if-value mine

Deleting a key that does not exist succeeds. The exit codes are the same as for `kv set`.")]
pub(super) struct Delete {
    /// Key, 1 to 4096 bytes.
    #[arg(value_parser = arguments::key, allow_negative_numbers = true)]
    key: Bytes,
    #[command(flatten)]
    condition: ConditionFlags,
    #[command(flatten)]
    target: Target,
}

impl Delete {
    pub(super) async fn run(self) -> anyhow::Result<Exit> {
        let json = self.target.json;
        let access = self.target.credentials.load()?;
        let outcome = match self.target.connect(ReplicaChoice::Random, &access).await {
            Ok(mut client) => match self.condition.condition() {
                Some(condition) => client.delete_if(self.key.clone(), condition).await,
                None => client.delete(self.key.clone()).await,
            },
            Err(fail) => Outcome::Fail(fail),
        };
        Ok(output::write(&self.key, outcome, json))
    }
}

/// Reads a value, but at most 64 times the maximum size. So the error for a value that is too large
/// usually states its true size.
fn read_file(path: &Path) -> anyhow::Result<Bytes> {
    let read = || {
        let input: Box<dyn Read> = if path.as_os_str() == "-" {
            Box::new(io::stdin())
        } else {
            Box::new(File::open(path)?)
        };

        let mut value = Vec::new();
        let limit = 64 * VALUE_BYTES_MAX as u64;
        input.take(limit).read_to_end(&mut value)?;
        io::Result::Ok(value)
    };

    let value = read().with_context(|| format!("cannot read the value from {}", path.display()))?;
    check_value(&value)?;
    Ok(value.into())
}
