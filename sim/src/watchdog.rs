//! Detects a stuck run. An infinite loop in a node stops the simulated clock, so no simulated
//! timeout can end it.

use std::sync::mpsc::{self, RecvTimeoutError};
use std::sync::{Arc, OnceLock, Weak};
use std::thread;
use std::time::Duration;

use crate::recorder::Recorder;

/// Number of poll intervals without an event after which a run is stuck. Counting intervals instead
/// of elapsed time avoids a false alarm when the machine is suspended.
const POLLS_MAX: u32 = 60;

/// Calls `run`, which sets the recorder of its run. If the recorder gets no event for 60 poll
/// intervals of real time, another thread calls `on_stuck` with a description of the last step of a
/// node.
///
/// It must be called outside of the simulator's runtime, which allows no threads.
pub fn watch<T>(
    poll_interval: Duration,
    run: impl FnOnce(&OnceLock<Weak<Recorder>>) -> T,
    on_stuck: impl FnOnce(String) + Send,
) -> T {
    let recorder = &OnceLock::new();
    let (running, ended) = mpsc::channel::<()>();
    thread::scope(|scope| {
        scope.spawn(move || {
            let mut last = None;
            let mut polls = 0;
            while ended.recv_timeout(poll_interval) == Err(RecvTimeoutError::Timeout) {
                let recorder: Option<Arc<Recorder>> = recorder.get().and_then(Weak::upgrade);
                let now = recorder.map(|recorder| recorder.progress());
                polls = if now == last { polls + 1 } else { 0 };
                last = now;

                if let (POLLS_MAX, Some((_, event))) = (polls, &last) {
                    return on_stuck(event.clone());
                }
            }
        });

        // Dropping the sender ends the other thread, even if `run` panics.
        let _running = running;
        run(recorder)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const POLL_INTERVAL: Duration = Duration::from_millis(1);

    #[test]
    fn run_without_events_is_reported() {
        let recorder = Recorder::new();
        let (sender, reported) = mpsc::channel();
        let run = |watched: &OnceLock<_>| {
            watched.get_or_init(|| Arc::downgrade(&recorder));
            reported.recv().unwrap()
        };
        let last = watch(POLL_INTERVAL, run, |last| sender.send(last).unwrap());
        assert_eq!(last, "no node has taken a step");
    }

    #[test]
    fn run_that_ends_is_not_reported() {
        let on_stuck = |last| panic!("{last}");
        assert_eq!(watch(Duration::from_secs(3600), |_| 1, on_stuck), 1);
    }
}
