//! Runs the commands of a test template.
//!
//! ```text
//!            ├────────────── duration, with faults ──────────────┤
//! first_ ──► │ parallel_ ─ parallel_ ─┐           ┌─ parallel_ ──┼─ killed ──► eventually_
//!            │   parallel_ ───────────┴─ serial_ ─┴─── parallel_ ┼─ or ends ─► finally_
//!            │ anytime_ ──── anytime_ ──── anytime_ ──── anytime_│
//! ```
//!
//! A singleton driver takes the place of all other drivers, and the workload ends with it.

use std::pin::pin;
use std::slice::from_ref;
use std::time::Duration;

use futures::future::{join, join_all, select};
use parking_lot::Mutex;
use rand::RngExt as _;
use rand::rngs::StdRng;
use tokio::sync::{RwLock, Semaphore};
use tokio::time::{sleep, timeout};

use super::Commands;
use crate::seed::stream;
use crate::units::millis;
use crate::workload::templates::{DRIVER_SESSIONS, Prefix, TestCommand, Timeline};

/// Poll interval for the requests of `ANTITHESIS_STOP_FAULTS`.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Maximum number of beats between two commands of a session.
const BEATS_MAX: u64 = 3;

struct Scheduler<'a> {
    commands: &'a Commands<'a>,
    timeline: &'a Timeline,
    /// Parallel drivers share it, and a serial one has it alone. It is granted in order.
    access: RwLock<()>,
    /// The drivers that have yet to start. They come first, so that a short run has them all.
    unstarted: Mutex<Vec<&'a TestCommand>>,
    /// Closed when no further command may start. Neither this nor the next one has permits.
    starts: Semaphore,
    /// Closed when the running commands must die.
    lives: Semaphore,
}

/// Runs all of a timeline but its first command.
pub(super) async fn drive(commands: &Commands<'_>, timeline: &Timeline) {
    let scheduler = Scheduler {
        commands,
        timeline,
        access: RwLock::new(()),
        unstarted: Mutex::new(timeline.drivers.iter().collect()),
        starts: Semaphore::new(0),
        lives: Semaphore::new(0),
    };
    with_quiet_periods(commands, scheduler.run()).await;
}

/// Does some work, and meanwhile stops the faults whenever a command asks for that.
pub(super) async fn with_quiet_periods(commands: &Commands<'_>, work: impl Future<Output = ()>) {
    let serving = async {
        loop {
            sleep(POLL_INTERVAL).await;
            for request in commands.cluster.quiet_requests() {
                commands.nemesis.keep_quiet(request.length).await;
                (request.grant)();
            }
        }
    };
    select(pin!(work), pin!(serving)).await;
}

impl Scheduler<'_> {
    async fn run(&self) {
        let Self { commands, timeline, .. } = self;
        let anytime = (DRIVER_SESSIONS..).zip(&timeline.anytime);
        let checks = join_all(anytime.map(|(session, check)| self.repeat(session, Some(check))));
        join(self.end_in_time(), join(self.drivers(), checks)).await;

        let has_passed = commands.failures.lock().is_empty();
        if let Some(last) = timeline.last.as_ref().filter(|_| has_passed) {
            commands.end_faults().await;
            sleep(commands.scenario.variant().settle.0).await;
            commands.run(0, from_ref(&last.path)).await;
        }
    }

    async fn end_in_time(&self) {
        let _ = timeout(self.commands.nemesis.time_left(), self.starts.acquire()).await;
        self.starts.close();
        if self.timeline.kills {
            self.lives.close();
        }
    }

    async fn drivers(&self) {
        if let Some(singleton) = self.timeline.singleton() {
            self.start(0, singleton).await;
            self.starts.close();
        } else if !self.timeline.drivers.is_empty() {
            join_all((0..DRIVER_SESSIONS).map(|session| self.repeat(session, None))).await;
        }
    }

    /// Runs a command again and again, or else any drivers.
    async fn repeat(&self, session: u64, fixed: Option<&TestCommand>) {
        let mut turn = 0;
        while !self.starts.is_closed() {
            // A new stream for each command follows a fork of the run.
            let mut rng = stream(self.commands.nemesis.seed(), &format!("session {session}"), turn);
            turn += 1;

            let command = fixed.unwrap_or_else(|| self.draw_driver(&mut rng));
            match command.prefix {
                Prefix::SerialDriver => {
                    let _alone = self.access.write().await;
                    self.start(session, command).await;
                }
                Prefix::ParallelDriver => {
                    let _shared = self.access.read().await;
                    self.start(session, command).await;
                }
                _ => self.start(session, command).await,
            }
            let _ = timeout(self.draw_pause(&mut rng), self.starts.acquire()).await;
        }
    }

    fn draw_driver(&self, rng: &mut StdRng) -> &TestCommand {
        let mut unstarted = self.unstarted.lock();
        match unstarted.len() {
            0 => &self.timeline.drivers[rng.random_range(0..self.timeline.drivers.len())],
            count => unstarted.swap_remove(rng.random_range(0..count)),
        }
    }

    /// The time until the next command of a session. Most start on a common beat: brief commands
    /// would hardly ever overlap by chance.
    fn draw_pause(&self, rng: &mut StdRng) -> Duration {
        // At this pace, the sessions together start `ops_per_second` drivers.
        let mean_ms = 1e3 * DRIVER_SESSIONS as f64 / self.commands.scenario.workload.ops_per_second;
        let beat_ms = (2 * mean_ms as u64 / (1 + BEATS_MAX)).max(1);

        let since_beat_ms = millis(self.commands.record.now()) % beat_ms;
        let offset_ms = if rng.random_ratio(1, 3) { rng.random_range(0..beat_ms) } else { 0 };
        Duration::from_millis(rng.random_range(1..=BEATS_MAX) * beat_ms - since_beat_ms + offset_ms)
    }

    /// Runs a command, unless it is too late for that. A failure ends the timeline.
    async fn start(&self, session: u64, command: &TestCommand) {
        if self.starts.is_closed() {
            return;
        }

        let killed = async { _ = self.lives.acquire().await };
        self.commands.run_until(session, from_ref(&command.path), killed).await;
        if !self.commands.failures.lock().is_empty() {
            self.starts.close();
            self.lives.close();
        }
    }
}
