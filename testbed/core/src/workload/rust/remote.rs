//! A value that lives on a thread of its own.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::mpsc::{self, Sender};
use std::thread::{self, JoinHandle};

type Call<T> = Box<dyn FnOnce(&mut T) + Send>;

/// A value that only one thread uses and drops. That thread has the file descriptors of the thread
/// that created it, whichever thread calls.
pub(super) struct Remote<T> {
    /// `None` tells the thread to end.
    calls: Sender<Option<Call<T>>>,
    thread: Option<JoinHandle<()>>,
}

impl<T: Send + 'static> Remote<T> {
    pub(super) fn new(mut value: T) -> Self {
        let (calls, received) = mpsc::channel::<Option<Call<T>>>();
        let thread = thread::spawn(move || {
            while let Ok(Some(call)) = received.recv() {
                call(&mut value);
            }
        });
        Self { calls, thread: Some(thread) }
    }

    /// Calls a function on the value, and waits for its result. A panic continues in the caller.
    pub(super) fn call<R: Send + 'static>(
        &self,
        function: impl FnOnce(&mut T) -> R + Send + 'static,
    ) -> R {
        let (reply, replied) = mpsc::channel();
        let call = move |value: &mut T| {
            // The payload of a panic may be any value, so only its text leaves this thread.
            let result = catch_unwind(AssertUnwindSafe(|| function(value))).map_err(|payload| {
                let literal = payload.downcast_ref::<&str>().map(ToString::to_string);
                literal.or_else(|| payload.downcast_ref::<String>().cloned()).unwrap_or_default()
            });
            let _ = reply.send(result);
        };

        self.calls.send(Some(Box::new(call))).expect("the thread outlives its panics");
        let result = replied.recv().expect("the thread replies to each call");
        result.unwrap_or_else(|message| panic!("the workload has panicked: {message}"))
    }

    /// A clone of the value on a further thread, which has the same file descriptors.
    pub(super) fn duplicate(&self) -> Self
    where
        T: Clone,
    {
        self.call(|value| Self::new(value.clone()))
    }
}

impl<T> Drop for Remote<T> {
    /// Waits until the value is dropped, since that may have effects such as flushing a file.
    fn drop(&mut self) {
        let _ = self.calls.send(None);
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}
