//! Workloads: what clients do, and what is checked about it.
//!
//! A [`Workload`] has its messages, its generator, its final reads and its named checks in one file
//! of `workload/`. It does not know how a request travels, so it runs on stdio nodes and on any
//! server whose client has its requests. To add one, write its file and name it in [`ALL`].
//! `echo.rs` is the smallest example.
//!
//! | file | content |
//! |---|---|
//! | `operation.rs` | invocations, completions, and the client that performs them |
//! | `protocol.rs` | requests and replies as JSON |
//! | `check.rs` | the names of checks, and how each reaches its verdict |
//! | `settings.rs`, `script.rs` | `[workload]` of a scenario |
//! | `limits.rs` | `[limits]` of a scenario |
//! | `shared.rs` | the values and keys that all sessions draw from |
//! | `command.rs` | a command of the user, such as a test suite, in place of the sessions |
//! | `custom.rs` | workloads and checks that are programs of the user |

mod bank;
mod broadcast;
pub mod check;
mod command;
mod counter;
mod custom;
mod echo;
mod kafka;
pub mod limits;
mod lin_kv;
mod lock;
mod operation;
mod pn_counter;
pub mod protocol;
mod queue;
mod register;
pub mod script;
mod set;
pub mod settings;
mod shared;
mod transactions;
mod unique_ids;
mod watch;

use std::ffi::OsStr;
use std::fmt;
use std::ops::Deref;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use checker::outcome::Data;
use checker::registry::Entry;
use checker::{Level, ModelName};
use clap::builder::{PossibleValue, TypedValueParser, ValueParserFactory};
use rand::rngs::StdRng;

pub use self::bank::OPENING_BALANCE;
pub use self::broadcast::topology;
pub use self::check::Check;
use self::check::{Claims, Judge, UnknownCheck};
pub use self::command::{CommandLine, shell_line, templates};
pub use self::custom::WorkloadError;
pub use self::operation::{Client, Completion, Function, Invocation};
use self::protocol::Message;
use self::settings::{ClientCapabilities, Setting, WorkloadSettings};
pub use self::shared::{Breakdown, Keys, Shared};

/// All workloads. The first that a client can run is its default.
pub const ALL: &[WorkloadKind] = &[
    WorkloadKind::REGISTER,
    WorkloadKind::Builtin(&set::Set),
    WorkloadKind::Builtin(&counter::Counter),
    WorkloadKind::Builtin(&transactions::Transactions::ListAppend),
    WorkloadKind::Builtin(&transactions::Transactions::RwRegister),
    WorkloadKind::Builtin(&echo::Echo),
    WorkloadKind::Builtin(&unique_ids::UniqueIds),
    WorkloadKind::Builtin(&broadcast::Spread::Broadcast),
    WorkloadKind::Builtin(&broadcast::Spread::GSet),
    WorkloadKind::Builtin(&pn_counter::Counter::GrowOnly),
    WorkloadKind::Builtin(&pn_counter::Counter::UpAndDown),
    WorkloadKind::LIN_KV,
    WorkloadKind::Builtin(&kafka::Kafka),
    WorkloadKind::Builtin(&bank::Bank),
    WorkloadKind::Builtin(&queue::Queue),
    WorkloadKind::Builtin(&lock::Lock),
    WorkloadKind::Builtin(&watch::Watch),
];

/// The operations of the clients, and the checks that fit their history.
///
/// A run in virtual time has its own table of file descriptors. So a workload must not share open
/// files or sockets between runs, or with other threads.
pub trait Workload: Send + Sync {
    /// Name in files and on the command line.
    fn name(&self) -> &str;

    /// The absolute path of its file, if it is one of the user's.
    fn file(&self) -> Option<&Path> {
        None
    }

    /// The name of the built-in workload to which it only adds checks.
    fn extends(&self) -> Option<&str> {
        None
    }

    /// The command that runs in place of the sessions, if it is one.
    fn command(&self) -> Option<&CommandLine> {
        None
    }

    /// What the clients do, in one line without a full stop.
    fn summary(&self) -> &str;

    /// The requests that it may send, with their replies.
    fn messages(&self) -> &[Message];

    /// The messages that this client must know. By default these are all.
    fn required(&self, _client: &ClientCapabilities) -> &[Message] {
        self.messages()
    }

    /// The optional settings that it obeys.
    fn settings(&self, _client: &ClientCapabilities) -> &'static [Setting] {
        &[]
    }

    /// The default of `keys`.
    fn default_keys(&self) -> u32 {
        16
    }

    /// Whether its bugs show only if operations overlap. A server answers within milliseconds, so
    /// its clients then send in bursts by default.
    fn needs_overlap(&self) -> bool {
        false
    }

    /// An operation that shows whether a new cluster is ready. It leaves no trace in what the
    /// workload reads.
    fn readiness(&self, client: &ClientCapabilities) -> Invocation;

    /// Creates the source of the operations of one session.
    fn generator(&self, shared: Arc<Shared>, is_reader: bool) -> Box<dyn Generator>;

    /// Wraps the client of a session, if an operation of the workload takes several requests.
    fn adapt(&self, client: Box<dyn Client>, _shared: &Arc<Shared>) -> Box<dyn Client> {
        client
    }

    /// The kind of data that it stores, if the checker knows it. Then every run reads it in the
    /// end, and checks `no_lost_write`.
    fn data(&self) -> Data {
        Data::Nothing
    }

    /// Whether a run ends with probes and final reads.
    fn has_final_reads(&self) -> bool {
        self.data() != Data::Nothing
    }

    /// Whether the nodes may differ until they have had time to converge.
    fn is_eventual(&self) -> bool {
        false
    }

    /// Whether stdio nodes get Maelstrom's request `topology` after `init`.
    fn needs_topology(&self) -> bool {
        false
    }

    /// Its own checks, in the order in which they are reported.
    fn checks(&self, claims: &Claims) -> Vec<Judge>;

    /// The explanations of those of its checks that the checker does not have.
    fn explanations(&self) -> &'static [Entry] {
        &[]
    }

    /// The names of those checks.
    fn check_names(&self) -> Vec<Check> {
        self.explanations().iter().map(Check::of).collect()
    }

    /// The model under which `splitbrain check` and the page read its history. That of `register`
    /// follows from the operations. Of any other workload without one, only a run has the checks.
    fn model(&self) -> Option<ModelName> {
        None
    }

    /// An estimate of the number of elements that all its reads of a whole set return.
    fn elements_read(&self, _settings: &WorkloadSettings, _client: &ClientCapabilities) -> f64 {
        0.0
    }
}

/// Source of the operations of one session.
pub trait Generator: Send {
    /// Generates the next operation.
    fn next(&mut self, rng: &mut StdRng) -> Invocation;

    /// A time that the client waits before its next operation, beyond what its rate asks for.
    fn pause(&mut self, _rng: &mut StdRng) -> Duration {
        Duration::ZERO
    }

    /// Learns from the result of an operation.
    fn observe(&mut self, _invocation: &Invocation, _completion: &Completion) {}

    /// An operation that belongs to the last one, and follows it at once.
    fn follow_up(&mut self) -> Option<Invocation> {
        None
    }

    /// The operation of a script, if the workload obeys [`Setting::Operations`].
    fn scripted(&mut self, _: Function, _key: &str, _: Option<Level>) -> Option<Invocation> {
        None
    }

    /// A write that shows whether the system works again after healing. `key` is one that no client
    /// uses. An eventually consistent workload has none, since the nodes must come to rest.
    fn probe(&mut self, _key: &str) -> Option<Invocation> {
        None
    }

    /// If the workload has streams: the next request of one that has yet to deliver the last
    /// acknowledged write. The end of a run follows it before and after a probe.
    fn catch_up(&mut self) -> Option<Invocation> {
        None
    }

    /// The reads that show all data of one node, with the keys of the probes.
    fn final_reads(&mut self, _probed: &[String]) -> Vec<Invocation> {
        Vec::new()
    }

    /// The reads that are still needed after those, if a reply has only a part of the data.
    fn further_reads(&mut self) -> Vec<Invocation> {
        Vec::new()
    }
}

/// One of [`ALL`], or a workload of the user.
#[derive(Clone)]
pub enum WorkloadKind {
    /// One of [`ALL`].
    Builtin(&'static dyn Workload),
    /// That of a workload file, or of a test in Rust.
    Custom(Arc<dyn Workload>),
}

impl WorkloadKind {
    /// The workload `register`.
    pub const REGISTER: Self = Self::Builtin(&register::Register);
    /// The workload `lin-kv`.
    pub const LIN_KV: Self = Self::Builtin(&lin_kv::LinKv);

    /// The workload of a name.
    #[must_use]
    pub fn find(name: &str) -> Option<Self> {
        ALL.iter().find(|kind| kind.name() == name).cloned()
    }

    /// The workload of a name, or of a file. A relative path begins at `dir`.
    ///
    /// # Errors
    /// If there is no such workload, or its file is invalid.
    pub fn load(name_or_file: &str, dir: &Path) -> Result<Self, WorkloadError> {
        if name_or_file == command::NAME {
            return Err(WorkloadError::NoCommand);
        }
        if name_or_file.ends_with(".toml") {
            return custom::load(&dir.join(name_or_file));
        }
        Self::find(name_or_file).ok_or_else(|| WorkloadError::Unknown(name_or_file.to_owned()))
    }

    /// The text from which [`load`](Self::load) finds it again, in any directory.
    #[must_use]
    pub fn source(&self) -> String {
        self.file().map_or_else(|| self.name().to_owned(), |path| path.display().to_string())
    }

    /// The check of a name: one of its own, or a built-in one.
    ///
    /// # Errors
    /// If there is none.
    pub fn check(&self, name: &str) -> Result<Check, UnknownCheck> {
        let own = self.check_names();
        match own.iter().find(|check| check.name() == name) {
            Some(check) => Ok(*check),
            None => name.parse().map_err(|_| UnknownCheck::new(name, &own)),
        }
    }

    /// Whether `splitbrain check` can reach the verdicts of a run from its history.
    pub(crate) fn fits_the_checker(&self) -> bool {
        self.model().is_some() || *self == Self::REGISTER
    }

    /// Whether the workload obeys a setting.
    #[must_use]
    pub fn obeys(&self, setting: Setting, client: &ClientCapabilities) -> bool {
        self.settings(client).contains(&setting)
    }
}

/// The types of the requests of all workloads.
#[must_use]
pub fn request_types() -> Vec<&'static str> {
    let mut types = Vec::new();
    for message in ALL.iter().flat_map(|kind| kind.messages()) {
        if !types.contains(&message.function.request_type()) {
            types.push(message.function.request_type());
        }
    }
    types
}

impl Deref for WorkloadKind {
    type Target = dyn Workload;

    fn deref(&self) -> &Self::Target {
        match self {
            Self::Builtin(workload) => *workload,
            Self::Custom(workload) => &**workload,
        }
    }
}

impl PartialEq for WorkloadKind {
    fn eq(&self, other: &Self) -> bool {
        self.name() == other.name() && self.file() == other.file()
    }
}

impl Eq for WorkloadKind {}

impl fmt::Display for WorkloadKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl fmt::Debug for WorkloadKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// Reads `--workload`. The help lists the built-in workloads, and a file is accepted, too.
#[derive(Clone)]
pub struct WorkloadParser;

impl ValueParserFactory for WorkloadKind {
    type Parser = WorkloadParser;

    fn value_parser() -> WorkloadParser {
        WorkloadParser
    }
}

impl TypedValueParser for WorkloadParser {
    type Value = WorkloadKind;

    fn parse_ref(
        &self,
        command: &clap::Command,
        argument: Option<&clap::Arg>,
        value: &OsStr,
    ) -> Result<WorkloadKind, clap::Error> {
        let load = |text: &str| WorkloadKind::load(text, Path::new(""));
        load.parse_ref(command, argument, value)
    }

    fn possible_values(&self) -> Option<Box<dyn Iterator<Item = PossibleValue> + '_>> {
        Some(Box::new(ALL.iter().map(|kind| PossibleValue::new(kind.name()).help(kind.summary()))))
    }
}
