//! Moves bytes between the pipes of nodes and their [`Relay`], in real time.

use std::future::poll_fn;
use std::pin::pin;
use std::task::{Context, Poll};
use std::time::Duration;

use testbed::cluster::Endpoint;
use tokio::task::coop::unconstrained;
use tokio::time::{Instant, sleep};

use super::Processes;
use crate::host::clock::RunClock;
use crate::host::relay::{End, Output, Relay};

/// Poll interval for the exit of a process. A child may keep its pipes open.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

impl Processes {
    /// Serves the relay until that ends the run.
    pub(super) async fn serve_relay(&self, relay: &dyn Relay, clock: &dyn RunClock) {
        let mut timer = pin!(sleep(Duration::ZERO));
        let mut next_poll = Duration::ZERO;

        let serve = poll_fn(|task| {
            let now = clock.now();
            let polls_exits = now >= next_poll;
            if polls_exits {
                next_poll = now + POLL_INTERVAL;
            }

            self.pass_output(relay, now, polls_exits, task);
            self.pass_input(relay, now, task);
            if relay.has_failed() {
                return Poll::Ready(());
            }

            // A timer would round up to the next millisecond.
            let next = relay.next_delivery(task.waker()).unwrap_or(next_poll).min(next_poll);
            let wait = next.saturating_sub(clock.now());
            timer.as_mut().reset(Instant::now() + wait);
            if wait.is_zero() || timer.as_mut().poll(task).is_ready() {
                task.waker().wake_by_ref();
            }
            Poll::Pending
        });

        // The runtime's budget for one poll would run out before the last of many nodes.
        unconstrained(serve).await;
    }

    fn pass_output(
        &self,
        relay: &dyn Relay,
        now: Duration,
        polls_exits: bool,
        task: &mut Context<'_>,
    ) {
        for (host, processes) in self.running.lock().iter_mut() {
            let (Some(id), [node]) = (host.node(), &mut processes[..]) else { continue };
            let Some(pipes) = &mut node.node_pipes else { continue };

            // The exit is checked before the output is read, so that no last line is missed.
            if (polls_exits || pipes.stdout.is_closed())
                && let Some(status) = node.process.ended()
            {
                let stdout = pipes.stdout.read_last();
                let stderr = pipes.stderr.read_last();
                relay.accept(now, id, Output { stdout, stderr, end: Some(End::Exited(status)) });
                node.node_pipes = None;
                continue;
            }

            let stdout = pipes.stdout.read(task);
            let stderr = pipes.stderr.read(task);
            if !stdout.is_empty() || !stderr.is_empty() {
                relay.accept(now, id, Output { stdout, stderr, end: None });
            }
        }
    }

    fn pass_input(&self, relay: &dyn Relay, now: Duration, task: &mut Context<'_>) {
        let mut running = self.running.lock();
        relay.deliver(now, &mut |id, bytes| {
            let node = running.get_mut(&Endpoint::Node(id)).and_then(|all| all.first_mut());
            let Some(pipes) = node.and_then(|node| node.node_pipes.as_mut()) else { return 0 };
            pipes.input.extend(bytes);
            pipes.input.len()
        });

        for pipes in running.values_mut().flatten().filter_map(|node| node.node_pipes.as_mut()) {
            pipes.feed(task);
        }
    }
}
