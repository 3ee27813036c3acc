//! What the runner and the built-in clients agree on: their command line, and their error codes.
//!
//! A built-in client runs as a client program, `splitbrain client`. The crate `clients` implements
//! it, so that nothing else depends on the libraries of the servers.

use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::time::Duration;

use checker::text::quoted;
use checker::{EventKind, Refusal, Value};
use clap::ValueEnum;

use crate::spec::system::{Builtin, Isolation};
use crate::units::HumanDuration;
use crate::workload::Completion;
use crate::workload::protocol::{MISMATCH, field};

/// Error codes of the protocol: the operation may have happened, or has certainly not.
const INDEFINITE: u32 = 0;
const UNAVAILABLE: u32 = 11;

/// The options of `[client]` in a system file.
#[derive(Clone, Debug, clap::Args)]
pub struct Options {
    /// etcd: let a member answer reads from its own state
    #[arg(long)]
    pub serializable: bool,
    /// ZooKeeper: call `sync` before each read
    #[arg(long)]
    pub sync: bool,
    /// Redis: the name of the primary, if the address is that of a Sentinel
    #[arg(long, value_name = "NAME")]
    pub sentinel: Option<String>,
    /// Redis: the number of replicas that `WAIT` must report after each write
    #[arg(long, value_name = "COUNT", default_value_t = 0)]
    pub wait: u32,
    /// Redis: call `WAITAOF` after each write
    #[arg(long)]
    pub wait_aof: bool,
    /// etcd, Redis: grant locks without fencing tokens
    #[arg(long)]
    pub unfenced: bool,
    /// NATS: let any replica answer reads
    #[arg(long)]
    pub direct: bool,
    /// SQL: the isolation level
    #[arg(long, value_enum, default_value_t)]
    pub isolation: Isolation,
    /// SQL: the account
    #[arg(long)]
    pub user: Option<String>,
    /// SQL, Redis: the password
    #[arg(long)]
    pub password: Option<String>,
    /// SQL: the database
    #[arg(long)]
    pub database: Option<String>,
    /// SQL: send writes to the one of these servers that is not read-only
    #[arg(long, value_name = "HOST:PORT,…")]
    pub primaries: Option<String>,
}

/// The port on which a server usually listens.
#[must_use]
pub fn usual_port(builtin: Builtin, options: &Options) -> u16 {
    match builtin {
        Builtin::Etcd => 2379,
        Builtin::Redis if options.sentinel.is_some() => 26379,
        Builtin::Redis => 6379,
        Builtin::Zookeeper => 2181,
        Builtin::Postgres => 5432,
        Builtin::Mysql => 3306,
        Builtin::Nats => 4222,
        Builtin::Http => 80,
    }
}

/// The path of this program at its start. Once an update has replaced the file, Linux no longer
/// tells it.
static OFFERED: OnceLock<PathBuf> = OnceLock::new();

/// Notes that this program has the command `client`. One that only uses the library has not.
pub fn offer() {
    if let Ok(path) = std::env::current_exe() {
        OFFERED.get_or_init(|| path);
    }
}

/// The command that starts a client of this address, for a shell.
#[must_use]
pub fn command(builtin: Builtin, address: &str, options: &Options) -> String {
    let program = OFFERED.get().map_or(Path::new("splitbrain"), PathBuf::as_path);

    let switches = [
        ("serializable", options.serializable),
        ("sync", options.sync),
        ("wait-aof", options.wait_aof),
        ("unfenced", options.unfenced),
        ("direct", options.direct),
    ];
    let values = [
        ("sentinel", options.sentinel.clone()),
        ("wait", Some(options.wait.to_string())),
        ("isolation", Some(name_of(&options.isolation))),
        ("user", options.user.clone()),
        ("password", options.password.clone()),
        ("database", options.database.clone()),
        ("primaries", options.primaries.clone()),
    ];

    let mut words = vec![
        program.display().to_string(),
        "client".to_owned(),
        name_of(&builtin),
        address.to_owned(),
    ];
    for (name, is_on) in switches {
        if is_on {
            words.push(format!("--{name}"));
        }
    }
    for (name, value) in values {
        if let Some(value) = value {
            words.push(format!("--{name}={value}"));
        }
    }

    Vec::from_iter(words.iter().map(|word| quoted(word))).join(" ")
}

/// The name of a value on the command line.
pub fn name_of(value: &impl ValueEnum) -> String {
    value.to_possible_value().expect("no value is hidden").get_name().to_owned()
}

/// The error code for a completion that is not `ok`. [`failure`] is the inverse.
#[must_use]
pub fn code_of(failure: &Completion) -> u32 {
    match failure.kind {
        EventKind::Fail if failure.refusal.is_some() => MISMATCH,
        EventKind::Fail => UNAVAILABLE,
        _ => INDEFINITE,
    }
}

/// The completion for which a built-in client has replied with an error of this code.
#[must_use]
pub fn failure(code: u32, reply: &Value) -> Completion {
    let why = field(reply, "text").and_then(Value::as_str).unwrap_or_default();
    match code {
        MISMATCH => Completion::refused(Refusal::Mismatch, why),
        UNAVAILABLE => Completion::fail(why),
        _ => Completion::info(why),
    }
}

/// The completion of an operation that has no reply by its deadline.
#[must_use]
pub fn timed_out(deadline: Duration) -> Completion {
    Completion::info(format!("timeout: no reply within {}", HumanDuration(deadline)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_failed_comparison_is_a_mismatch() {
        let code = |completion| code_of(&completion);
        assert_eq!(code(Completion::refused(Refusal::Mismatch, "another value")), MISMATCH);
        assert_eq!(code(Completion::fail("cannot connect")), UNAVAILABLE);
        assert_eq!(code(Completion::info("timeout")), INDEFINITE);
    }
}
