//! Clients of the workload: closed loops of random or scripted operations, one session each.
//!
//! A session invokes an operation, waits for the completion and for a think time, and continues.
//! Every value is written only once in a run, so a read shows which write it saw. After an
//! indeterminate outcome the session continues as a new process, since the old operation may still
//! take effect at any time.
//!
//! Each kind of workload has a file in `workload/`. Those of Maelstrom send the same requests as
//! there; `protocol.rs` has their form.

mod broadcast;
mod counter;
mod echo;
mod kafka;
mod keys;
mod lin_kv;
mod pn_counter;
pub mod protocol;
mod register;
mod set;
mod transactions;
mod unique_ids;

use std::sync::Arc;
use std::time::Duration;

use checker::{EventKind, Level};
use rand::Rng as _;
use rand::rngs::StdRng;
use tokio::time::sleep;

pub use self::broadcast::topology;
pub(crate) use self::keys::Keys;
use self::register::Register;
use crate::cluster::record::{ClientId, RunRecorder};
use crate::cluster::{Client, Completion, Invocation};
use crate::seed::stream;
use crate::spec::scenario::{Function, Scenario, WorkloadKind};

/// Delay before a probe or a final read is tried again.
pub(crate) const RETRY_AFTER: Duration = Duration::from_millis(200);

/// Time without anything new after which the final operations at a program end.
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);

/// Maximum time that a client of programs makes up for, after a slow operation.
const CATCH_UP_MAX: Duration = Duration::from_millis(20);

/// Source of the operations of one session.
trait Generator: Send {
    /// Generates the next operation.
    fn next(&mut self, rng: &mut StdRng) -> Invocation;

    /// Learns from the result of an operation.
    fn observe(&mut self, _invocation: &Invocation, _completion: &Completion) {}

    /// An operation that belongs to the last one, and follows it at once.
    fn follow_up(&mut self) -> Option<Invocation> {
        None
    }

    /// Of servers: a write that shows whether the system works. A register uses the key.
    fn probe(&mut self, _key: &str) -> Invocation {
        unreachable!("only programs run this workload")
    }

    /// Of servers: the reads that show what is left in the end, with that of each probed key.
    fn final_reads(&mut self, _probed: &[String]) -> Vec<Invocation> {
        unreachable!("only programs run this workload")
    }

    /// For stdio nodes: the next operation that shows what one node has in the end, after some have
    /// been `ok`. `None` once that is known.
    fn final_operation(&mut self, ok: u64) -> Option<Invocation> {
        (ok == 0).then(|| Invocation::new(Function::FinalRead, None, ()))
    }

    /// Whether the last final operation was `ok`, but has shown nothing new.
    fn is_stuck(&self) -> bool {
        false
    }

    /// The operation of a script.
    fn scripted(&mut self, _function: Function, _key: &str, _level: Option<Level>) -> Invocation {
        unreachable!("only registers have scripts")
    }
}

/// An operation that shows whether a new cluster is ready. It leaves no trace in what the workload
/// reads.
#[must_use]
pub fn readiness(scenario: &Scenario) -> Invocation {
    let client = scenario.description().client();
    if client.has(Function::Write) {
        Invocation::new(Function::Write, Some("ready"), 0)
    } else if client.has(Function::Add) {
        Invocation::new(Function::Read, None, ())
    } else {
        transactions::reads(0..1)
    }
}

/// Session of one client with the system.
pub struct Session {
    scenario: Arc<Scenario>,
    record: Arc<RunRecorder>,
    client: Box<dyn Client>,
    generator: Box<dyn Generator>,
    rng: StdRng,
    client_id: ClientId,
}

impl Session {
    /// Creates a session.
    #[must_use]
    pub fn new(
        session: u64,
        scenario: Arc<Scenario>,
        record: Arc<RunRecorder>,
        client: Box<dyn Client>,
        seed: u64,
    ) -> Self {
        let mut client: Box<dyn Client> =
            Box::new(DeadlineGuard(client, scenario.workload.deadline));
        let generator: Box<dyn Generator> = match scenario.workload.kind {
            WorkloadKind::Register => {
                Box::new(Register::new(scenario.clone(), record.clone(), session))
            }
            WorkloadKind::Set => {
                let has_sets = scenario.description().client().has(Function::Add);
                if !has_sets {
                    client = Box::new(set::InRegisters::new(client, &scenario, record.clone()));
                }
                Box::new(set::Set { record: record.clone(), reads: has_sets })
            }
            WorkloadKind::Counter => {
                client = Box::new(counter::InRegister::new(client, &scenario));
                Box::new(counter::Counter)
            }
            WorkloadKind::TxnListAppend | WorkloadKind::TxnRwRegister => {
                Box::new(transactions::Transactions::new(&scenario, record.clone()))
            }
            WorkloadKind::Echo => Box::new(echo::Echo),
            WorkloadKind::UniqueIds => Box::new(unique_ids::UniqueIds),
            WorkloadKind::Broadcast => {
                Box::new(broadcast::Spread(record.clone(), Function::Broadcast))
            }
            WorkloadKind::GSet => Box::new(broadcast::Spread(record.clone(), Function::Add)),
            WorkloadKind::GCounter => Box::new(pn_counter::Counter(0..=4)),
            WorkloadKind::PnCounter => Box::new(pn_counter::Counter(-5..=4)),
            WorkloadKind::LinKv => Box::new(lin_kv::LinKv::new(&scenario, record.clone(), session)),
            WorkloadKind::Kafka => Box::new(kafka::Kafka::new(record.clone())),
        };
        let (rng, client_id) =
            (stream(seed, "session", session), ClientId { session, process: session });
        Self { scenario, record, client, generator, rng, client_id }
    }

    /// Replaces the client by one that wraps it, outside of every deadline.
    pub(crate) fn wrap_client(self, wrap: impl FnOnce(Box<dyn Client>) -> Box<dyn Client>) -> Self {
        Self { client: wrap(self.client), ..self }
    }

    /// Performs operations until the workload is over: those of the script if there is one,
    /// otherwise random ones.
    pub async fn work(self) {
        if self.scenario.workload.script.is_empty() {
            self.draw_operations().await;
        } else {
            self.follow_script().await;
        }
    }

    async fn follow_script(mut self) {
        let scenario = self.scenario.clone();
        let (end, session) = (scenario.workload.duration, self.client_id.session);
        let script = scenario.workload.script.iter();
        for step in script.filter(|step| u64::from(step.client) == session) {
            sleep(step.at.saturating_sub(self.record.now())).await;
            if self.record.now() >= end {
                return;
            }
            self.perform_single(step.function, &step.key, step.level).await;
        }
        sleep(end.saturating_sub(self.record.now())).await;
    }

    async fn draw_operations(mut self) {
        let (end, mut due) = (self.scenario.workload.duration, Duration::ZERO);
        loop {
            let mut think = self.think_time();
            if self.scenario.is_of_programs() {
                // As in Maelstrom, the rate counts from one request to the next.
                due = (due + think).max(self.record.now().saturating_sub(CATCH_UP_MAX));
                think = due.saturating_sub(self.record.now());
            }
            sleep(think.min(end.saturating_sub(self.record.now()))).await;
            if self.record.now() >= end {
                return;
            }
            let invocation = self.generator.next(&mut self.rng);
            if self.record.now() < self.scenario.workload.skip {
                continue;
            }
            self.perform(&invocation).await;
            if let Some(invocation) = self.generator.follow_up() {
                self.perform(&invocation).await;
            }
        }
    }

    /// Performs the final operations at a program, as long as they show something new.
    pub(crate) async fn finish(mut self) {
        let (mut ok, mut progressed) = (0, self.record.now());
        while let Some(invocation) = self.generator.final_operation(ok)
            && self.record.now() < progressed + IDLE_TIMEOUT
        {
            let is_ok = self.perform(&invocation).await;
            ok += u64::from(is_ok);
            if is_ok && !self.generator.is_stuck() {
                progressed = self.record.now();
            } else {
                sleep(RETRY_AFTER).await;
            }
        }
    }

    /// Returns a time between zero and twice the mean, evenly distributed, so that clients are not
    /// synchronized.
    fn think_time(&mut self) -> Duration {
        let mean = 1.0 / self.scenario.workload.ops_per_second;
        Duration::from_secs_f64(self.rng.random_range(0.0..=2.0 * mean))
    }

    /// Performs a single operation on a register.
    pub async fn perform_single(&mut self, function: Function, key: &str, level: Option<Level>) {
        let invocation = self.generator.scripted(function, key, level);
        self.perform(&invocation).await;
    }

    /// Writes a new value. Returns whether that was `ok`.
    pub(crate) async fn probe(&mut self, key: &str) -> bool {
        let invocation = self.generator.probe(key);
        self.perform(&invocation).await
    }

    /// The reads that end a run.
    pub(crate) fn final_reads(&mut self, probed: &[String]) -> Vec<Invocation> {
        self.generator.final_reads(probed)
    }

    /// Performs and records an operation. Returns whether it was `ok`.
    pub(crate) async fn perform(&mut self, invocation: &Invocation) -> bool {
        self.client.prepare().await;
        self.record.invoke(self.client_id, invocation);
        let completion = self.client.invoke(invocation).await;
        self.generator.observe(invocation, &completion);
        let outcome = completion.kind;
        self.record.complete(self.client_id, invocation, completion);
        if outcome == EventKind::Info {
            self.client_id.process += self.scenario.sessions();
        }
        outcome == EventKind::Ok
    }
}

/// Time after its deadline within which a client must return. A client that takes longer has a bug.
const GRACE: Duration = Duration::from_secs(10);

/// A client that panics instead of missing its deadline.
struct DeadlineGuard(Box<dyn Client>, Duration);

#[async_trait::async_trait]
impl Client for DeadlineGuard {
    async fn prepare(&mut self) {
        self.0.prepare().await;
    }

    async fn invoke(&mut self, invocation: &Invocation) -> Completion {
        let completion = tokio::time::timeout(self.1 + GRACE, self.0.invoke(invocation)).await;
        completion.expect("a client answers at its deadline at the latest")
    }
}
