//! The driver as the runner's tasks share it, and their handles of traced programs.

use std::future::poll_fn;
use std::pin::pin;
use std::process::ExitStatus;
use std::sync::Arc;
use std::task::Poll;

use async_trait::async_trait;
use parking_lot::{Mutex, MutexGuard};
use testbed::run::result::Failure;
use tokio::time::{Instant, sleep_until};
use tracer::TraceeId;

use super::driver::Driver;
use crate::host::launch::{Process, REPLY_BYTES_MAX};

/// A driver on the clock of the runtime.
#[derive(Clone)]
pub(super) struct SharedDriver {
    driver: Arc<Mutex<Driver>>,
    began: Instant,
}

impl SharedDriver {
    pub(super) fn new(driver: Driver) -> Self {
        Self { driver: Arc::new(Mutex::new(driver)), began: Instant::now() }
    }

    /// Returns the driver at the present time.
    pub(super) fn get(&self) -> MutexGuard<'_, Driver> {
        let mut driver = self.driver.lock();

        // Dropping a program also comes here, and a second panic would abort the process.
        if !std::thread::panicking() {
            driver.advance(self.began.elapsed());
        }
        driver
    }

    /// Lets the programs run until some work is done or one of them cannot continue. Time then
    /// stops for good.
    pub(super) async fn drive<T>(&self, work: impl Future<Output = T>) -> Result<T, Failure> {
        let done = tokio::select! {
            biased;
            failure = self.handle_events() => Err(failure),
            result = work => Ok(result),
        };

        let mut driver = self.get();
        driver.end();
        driver.failure.clone().map_or(done, Err)
    }

    /// Waits until a server has logged the line at which the run stops. It is only for the work of
    /// [`drive`](Self::drive), whose task the driver wakes.
    pub(super) async fn line_reached(&self) {
        poll_fn(|_| self.driver.lock().reached_line().map_or(Poll::Pending, |_| Poll::Ready(())))
            .await;
    }

    /// Handles the events of the tracer at their times, until one ends the run.
    async fn handle_events(&self) -> Failure {
        let mut timer = pin!(sleep_until(self.began));
        poll_fn(|task| {
            let mut driver = self.get();
            if let Some(failure) = &driver.failure {
                return Poll::Ready(failure.clone());
            }

            driver.waker.clone_from(task.waker());
            if let Some(next) = driver.next_event() {
                timer.as_mut().reset(self.began + next);
                if timer.as_mut().poll(task).is_ready() {
                    task.waker().wake_by_ref();
                }
            }
            Poll::Pending
        })
        .await
    }
}

/// A program in virtual time.
pub(super) struct TracedProcess {
    pub(super) driver: SharedDriver,
    pub(super) id: TraceeId,
}

impl TracedProcess {
    /// Waits until the program has ended, or a look at its stdout returns `true`.
    async fn watch(&self, mut is_done: impl FnMut(&mut Vec<u8>) -> bool) {
        poll_fn(|task| {
            let mut driver = self.driver.get();
            if is_done(&mut driver.tracer.streams(self.id).stdout)
                || driver.tracer.status(self.id).is_some()
            {
                return Poll::Ready(());
            }

            driver.job(self.id).waiter = Some(task.waker().clone());
            Poll::Pending
        })
        .await;
    }
}

#[async_trait]
impl Process for TracedProcess {
    fn ended(&mut self) -> Option<ExitStatus> {
        self.driver.get().tracer.status(self.id)
    }

    fn ends_in_shutdown(&self) -> Vec<ExitStatus> {
        self.driver.get().tracer.ends_in_shutdown(self.id).to_vec()
    }

    fn has_crashed(&self) -> bool {
        self.driver.get().job(self.id).has_crashed
    }

    fn is_alive(&mut self) -> bool {
        self.driver.get().tracer.is_alive(self.id)
    }

    async fn wait(&mut self) {
        self.watch(|_| false).await;
    }

    async fn exchange(&mut self, request: &str, reply: &mut Vec<u8>) {
        self.driver.get().change().streams(self.id).stdin.extend(request.as_bytes());

        self.watch(|stdout| {
            let end = memchr::memchr(b'\n', stdout);
            reply.extend(stdout.drain(..end.map_or(stdout.len(), |end| end + 1)));
            end.is_some() || reply.len() >= REPLY_BYTES_MAX
        })
        .await;
    }

    fn log(&self) -> String {
        self.driver.get().job(self.id).logged.tail()
    }

    fn unresolved_names(&self) -> Vec<String> {
        self.driver.get().tracer.looked_up(self.id).iter().cloned().collect()
    }

    fn remarks(&self) -> String {
        self.driver.get().remarks(self.id)
    }
}

impl Drop for TracedProcess {
    fn drop(&mut self) {
        self.driver.get().remove(self.id);
    }
}
