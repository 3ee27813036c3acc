//! Records a history from concurrent code.

use parking_lot::Mutex;

use super::{Event, EventKind, History};
use crate::{error::Error, value::Value};

/// Records the operations of several threads or tasks, in the order in which they begin and end.
///
/// Call [`invoke`](Self::invoke) before an operation begins, and complete the returned [`Call`]
/// after it has ended. The [crate's documentation](crate) has an example.
#[derive(Debug, Default)]
pub struct Recorder {
    events: Mutex<Vec<Event>>,
}

/// An operation in flight. Dropping it leaves its outcome unknown, like [`Self::info`].
#[derive(Debug)]
#[must_use = "an operation without a completion has an unknown outcome"]
pub struct Call<'r> {
    recorder: &'r Recorder,
    invocation: Event,
}

impl Recorder {
    /// Creates a recorder without events.
    pub fn new() -> Self {
        Self::default()
    }

    /// Records that `process` invokes the operation `f`, in a history of a single object.
    ///
    /// A process may have only one operation in flight, and must not be reused after an unknown
    /// outcome.
    pub fn invoke(&self, process: u64, f: &str, input: impl Into<Value>) -> Call<'_> {
        let event = Event::new(process, EventKind::Invoke, f, "", input.into());
        self.begin(Event { key: None, ..event })
    }

    /// Like [`Self::invoke`], for one of several independent objects, identified by its key.
    ///
    /// ```
    /// use splitbrain_checker::{Check, Recorder, Registers};
    ///
    /// let recorder = Recorder::new();
    /// recorder.invoke_on(0, "write", "a", 1).ok(());
    /// recorder.invoke_on(0, "write", "b", 2).ok(());
    /// recorder.invoke_on(1, "read", "a", ()).ok(1);
    /// assert!(Registers.check(&recorder.finish()?)?.holds());
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn invoke_on(&self, process: u64, f: &str, key: &str, input: impl Into<Value>) -> Call<'_> {
        self.begin(Event::new(process, EventKind::Invoke, f, key, input.into()))
    }

    /// Finishes the recording, and returns the history.
    ///
    /// # Errors
    /// If a process had two operations in flight.
    pub fn finish(self) -> Result<History, Error> {
        History::from_events(&self.events.into_inner())
    }

    fn begin(&self, invocation: Event) -> Call<'_> {
        self.push(invocation.clone());
        Call { recorder: self, invocation }
    }

    fn push(&self, event: Event) {
        self.events.lock().push(event);
    }
}

impl Call<'_> {
    /// Records that the operation took effect and returned `output`. Pass `()` if it has no result.
    pub fn ok(self, output: impl Into<Value>) {
        self.complete(EventKind::Ok, output.into());
    }

    /// Records that the operation did not take effect, and never will.
    pub fn fail(self) {
        self.complete(EventKind::Fail, Value::Null);
    }

    /// Records that the outcome is unknown, for example after a timeout.
    pub fn info(self) {
        self.complete(EventKind::Info, Value::Null);
    }

    fn complete(self, kind: EventKind, value: Value) {
        self.recorder.push(Event { kind, value, ..self.invocation });
    }
}
