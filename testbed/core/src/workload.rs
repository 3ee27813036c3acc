//! Workloads: what clients do, and what is checked about it.
//!
//! A workload has its messages, its generator, its final reads and its named checks in one file of
//! `workload/`. It does not know how a request travels, so it runs on stdio nodes and on any server
//! whose client has its requests. To add one, implement `Definition` and name it in [`ALL`].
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
//! | `rust.rs` | the trait [`Workload`], for those that the user writes in Rust |

mod bank;
mod broadcast;
pub mod check;
mod command;
mod counter;
mod custom;
mod echo;
mod judged;
mod kafka;
pub mod limits;
mod lin_kv;
pub mod load;
mod lock;
mod operation;
mod pn_counter;
pub mod protocol;
mod queue;
mod register;
mod rust;
pub mod script;
mod set;
pub mod settings;
mod shared;
mod transactions;
mod unique_ids;
mod watch;

use std::ffi::OsStr;
use std::fmt;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use checker::outcome::Data;
use checker::registry::Entry;
use checker::{Evidence, History, Level, ModelName};
use clap::builder::{PossibleValue, TypedValueParser, ValueParserFactory};
use rand::rngs::StdRng;

pub use self::bank::OPENING_BALANCE;
pub use self::broadcast::topology;
pub use self::check::Check;
use self::check::{Checker, Claims, UnknownCheck};
pub use self::command::{CommandLine, shell_line, templates};
pub use self::custom::WorkloadError;
use self::custom::WorkloadFile;
pub use self::judged::Judged;
pub use self::operation::{Client, Completion, Function, Invocation};
use self::protocol::Message;
use self::rust::InRust;
pub use self::rust::{HistoryCheck, Workload};
use self::settings::{ClientCapabilities, Setting, WorkloadSettings};
pub use self::shared::{Breakdown, Keys, Shared};

/// All workloads. The first that a client can run is its default.
pub const ALL: &[WorkloadKind] = &[
    WorkloadKind::REGISTER,
    WorkloadKind::builtin(&set::Set),
    WorkloadKind::builtin(&counter::Counter),
    WorkloadKind::builtin(&transactions::Transactions::ListAppend),
    WorkloadKind::builtin(&transactions::Transactions::RwRegister),
    WorkloadKind::builtin(&echo::Echo),
    WorkloadKind::builtin(&unique_ids::UniqueIds),
    WorkloadKind::builtin(&broadcast::Spread::Broadcast),
    WorkloadKind::builtin(&broadcast::Spread::GSet),
    WorkloadKind::builtin(&pn_counter::Counter::GrowOnly),
    WorkloadKind::builtin(&pn_counter::Counter::UpAndDown),
    WorkloadKind::LIN_KV,
    WorkloadKind::builtin(&kafka::Kafka),
    WorkloadKind::builtin(&bank::Bank),
    WorkloadKind::builtin(&queue::Queue),
    WorkloadKind::builtin(&lock::Lock),
    WorkloadKind::builtin(&watch::Watch),
];

const DEFAULT_KEYS: u32 = 16;

/// The operations of the clients, and the checks that fit their history.
///
/// The trait is private, because a run calls it on a thread where no code of the user may run.
trait Definition: Send + Sync {
    /// Name in files and on the command line.
    fn name(&self) -> &str;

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
        DEFAULT_KEYS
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
    fn checks(&self, claims: &Claims) -> Vec<Checker>;

    /// Shows that something was still withheld after a deadline, if it has no [`data`](Self::data).
    fn late_answer(&self, _history: &History, _recovery: check::Recovery) -> Option<Evidence> {
        None
    }

    /// The explanations of those of its checks that the checker does not have.
    fn explanations(&self) -> &'static [Entry] {
        &[]
    }

    /// The names of the checks that the user has written.
    fn check_names(&self) -> Vec<Check> {
        Vec::new()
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
pub(crate) trait Generator: Send {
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

/// The load of a run.
#[derive(Clone)]
pub enum WorkloadKind {
    /// Sessions send operations.
    Operations(Operations),
    /// A command of the user runs in place of the sessions.
    Command(Arc<CommandLine>),
}

/// A workload with sessions.
#[derive(Clone)]
pub struct Operations(Source);

/// Where a workload is defined.
#[derive(Clone)]
enum Source {
    Builtin(&'static dyn Definition),
    File(Arc<WorkloadFile>),
    Rust(Arc<dyn Definition>),
}

impl Operations {
    /// Creates the source of the operations of one session.
    pub(crate) fn generator(&self, shared: Arc<Shared>, is_reader: bool) -> Box<dyn Generator> {
        self.definition().generator(shared, is_reader)
    }

    /// Wraps the client of a session, if an operation takes several requests.
    pub(crate) fn adapt(&self, client: Box<dyn Client>, shared: &Arc<Shared>) -> Box<dyn Client> {
        self.definition().adapt(client, shared)
    }

    /// The definition of the operations. A file adds its own name and checks to that.
    fn definition(&self) -> &dyn Definition {
        match &self.0 {
            Source::Builtin(definition) => *definition,
            Source::File(file) => file.definition(),
            Source::Rust(definition) => &**definition,
        }
    }
}

/// Where a workload comes from.
impl WorkloadKind {
    /// The workload `register`.
    pub const REGISTER: Self = Self::builtin(&register::Register);
    /// The workload `lin-kv`.
    pub const LIN_KV: Self = Self::builtin(&lin_kv::LinKv);

    const fn builtin(definition: &'static dyn Definition) -> Self {
        Self::Operations(Operations(Source::Builtin(definition)))
    }

    /// A workload that the user has written in Rust.
    ///
    /// # Panics
    /// If it has no check, so that no run could fail.
    pub fn of_rust(workload: impl Workload) -> Self {
        Self::Operations(Operations(Source::Rust(Arc::new(InRust::new(workload)))))
    }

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
            let file = custom::load(&dir.join(name_or_file))?;
            return Ok(Self::Operations(Operations(Source::File(Arc::new(file)))));
        }
        Self::find(name_or_file).ok_or_else(|| WorkloadError::Unknown(name_or_file.to_owned()))
    }

    /// The text from which [`load`](Self::load) finds it again, in any directory.
    #[must_use]
    pub fn source(&self) -> String {
        self.file().map_or_else(|| self.name().to_owned(), |path| path.display().to_string())
    }

    /// Name in files and on the command line.
    #[must_use]
    pub fn name(&self) -> &str {
        match self {
            Self::Operations(Operations(Source::File(file))) => &file.name,
            Self::Operations(operations) => operations.definition().name(),
            Self::Command(_) => command::NAME,
        }
    }

    /// The command, if it is one.
    #[must_use]
    pub fn command(&self) -> Option<&CommandLine> {
        match self {
            Self::Operations(_) => None,
            Self::Command(command) => Some(command),
        }
    }

    /// The operations of its sessions. A command has none.
    #[must_use]
    pub fn operations(&self) -> Option<&Operations> {
        match self {
            Self::Operations(operations) => Some(operations),
            Self::Command(_) => None,
        }
    }

    /// The absolute path of its file, if it has one.
    #[must_use]
    pub fn file(&self) -> Option<&Path> {
        Some(&self.as_file()?.path)
    }

    /// The name of the built-in workload to which its file only adds checks.
    pub(crate) fn extends(&self) -> Option<&str> {
        self.as_file()?.extends()
    }

    /// Whether it is the user's. Only the user then knows which operations may fail.
    pub fn is_custom(&self) -> bool {
        self.as_builtin().is_none()
    }

    fn as_builtin(&self) -> Option<&'static dyn Definition> {
        let Source::Builtin(definition) = self.operations()?.0 else { return None };
        Some(definition)
    }

    fn as_file(&self) -> Option<&WorkloadFile> {
        let Source::File(file) = &self.operations()?.0 else { return None };
        Some(file)
    }

    fn definition(&self) -> Option<&dyn Definition> {
        self.operations().map(Operations::definition)
    }
}

/// What a workload sends and checks. These have an answer for a command, too, so that their callers
/// need not ask for the kind of load.
impl WorkloadKind {
    /// Shows that the system has answered, but has withheld something beyond a deadline.
    pub(crate) fn late_answer(
        &self,
        history: &History,
        recovery: check::Recovery,
    ) -> Option<Evidence> {
        self.definition()?.late_answer(history, recovery)
    }

    /// The requests that a client may get, with their replies. Beside a command, a client only uses
    /// a register to find out when the cluster is ready.
    #[must_use]
    pub fn messages(&self) -> &[Message] {
        self.definition().unwrap_or(&register::Register).messages()
    }

    /// An operation that shows whether a new cluster is ready.
    #[must_use]
    pub fn readiness(&self, client: &ClientCapabilities) -> Invocation {
        self.definition().unwrap_or(&register::Register).readiness(client)
    }

    /// The messages that this client must know.
    #[must_use]
    pub fn required(&self, client: &ClientCapabilities) -> &[Message] {
        self.definition().map_or(&[], |definition| definition.required(client))
    }

    /// Whether the function with this name in a history changes nothing.
    #[must_use]
    pub fn is_read(&self, name: &str) -> bool {
        let mut functions = self.messages().iter().map(|message| message.function);
        functions.any(|function| function.is_read() && function.is_called(name))
    }

    /// The default of `keys`.
    pub(crate) fn default_keys(&self) -> u32 {
        self.definition().map_or(DEFAULT_KEYS, Definition::default_keys)
    }

    /// Whether its bugs show only if operations overlap.
    #[must_use]
    pub fn needs_overlap(&self) -> bool {
        self.definition().is_some_and(Definition::needs_overlap)
    }

    /// Whether stdio nodes get Maelstrom's request `topology` after `init`.
    #[must_use]
    pub fn needs_topology(&self) -> bool {
        self.definition().is_some_and(Definition::needs_topology)
    }

    /// The kind of data that it stores, if the checker knows it.
    #[must_use]
    pub fn data(&self) -> Data {
        self.definition().map_or(Data::Nothing, Definition::data)
    }

    /// Whether a run ends with probes and final reads.
    pub fn has_final_reads(&self) -> bool {
        self.definition().is_some_and(Definition::has_final_reads)
    }

    /// Whether the nodes may differ until they have had time to converge.
    #[must_use]
    pub fn is_eventual(&self) -> bool {
        self.definition().is_some_and(Definition::is_eventual)
    }

    /// An estimate of the number of elements that all its reads of a whole set return.
    pub fn elements_read(&self, settings: &WorkloadSettings, client: &ClientCapabilities) -> f64 {
        self.definition().map_or(0.0, |definition| definition.elements_read(settings, client))
    }

    /// The model under which `splitbrain check` and the page read its history.
    pub(crate) fn model(&self) -> Option<ModelName> {
        self.as_builtin()?.model()
    }

    /// Its own checks, in the order in which they are reported.
    pub(crate) fn checks(&self, claims: &Claims) -> Vec<Checker> {
        match self {
            Self::Operations(Operations(Source::File(file))) => file.checks(claims),
            Self::Operations(operations) => operations.definition().checks(claims),
            Self::Command(_) => vec![command::exit_code()],
        }
    }

    /// The check of a name: one of its own, or a built-in one.
    ///
    /// # Errors
    /// If there is none.
    pub fn check(&self, name: &str) -> Result<Check, UnknownCheck> {
        let own = match self.as_file() {
            Some(file) => file.check_names(),
            None => self.definition().map(Definition::check_names).unwrap_or_default(),
        };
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
        self.definition().is_some_and(|definition| definition.settings(client).contains(&setting))
    }
}

/// The types of the requests of all workloads.
#[must_use]
pub fn request_types() -> Vec<&'static str> {
    let mut types = Vec::new();
    for message in builtins().flat_map(Definition::messages) {
        if !types.contains(&message.function.request_type()) {
            types.push(message.function.request_type());
        }
    }
    types
}

/// The definitions of [`ALL`].
fn builtins() -> impl Iterator<Item = &'static dyn Definition> {
    ALL.iter().filter_map(WorkloadKind::as_builtin)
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
        Some(Box::new(builtins().map(|kind| PossibleValue::new(kind.name()).help(kind.summary()))))
    }
}
