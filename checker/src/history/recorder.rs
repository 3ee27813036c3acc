//! Records a history from concurrent code.

use std::sync::{Mutex, PoisonError};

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

/// An operation that has begun. If it is dropped, its outcome is unknown, as after [`Self::info`].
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

    /// Records that a process begins the operation `f` on the only object of the history.
    ///
    /// A process has one operation at a time, and none after one whose outcome is unknown.
    pub fn invoke(&self, process: u64, f: &str, input: impl Into<Value>) -> Call<'_> {
        let event = Event::new(process, EventKind::Invoke, f, "", input.into());
        self.begin(Event { key: None, ..event })
    }

    /// As [`Self::invoke`], for one of several independent objects.
    pub fn invoke_on(&self, process: u64, f: &str, key: &str, input: impl Into<Value>) -> Call<'_> {
        self.begin(Event::new(process, EventKind::Invoke, f, key, input.into()))
    }

    /// Returns the history.
    ///
    /// # Errors
    /// If a process had two operations at once.
    pub fn finish(self) -> Result<History, Error> {
        History::from_events(&self.events.into_inner().unwrap_or_else(PoisonError::into_inner))
    }

    fn begin(&self, invocation: Event) -> Call<'_> {
        self.push(invocation.clone());
        Call { recorder: self, invocation }
    }

    fn push(&self, event: Event) {
        self.events.lock().unwrap_or_else(PoisonError::into_inner).push(event);
    }
}

impl Call<'_> {
    /// The operation took effect, and returned `output`; `()` if it has no result.
    pub fn ok(self, output: impl Into<Value>) {
        self.complete(EventKind::Ok, output.into());
    }

    /// The operation did not happen, and never will.
    pub fn fail(self) {
        self.complete(EventKind::Fail, Value::Null);
    }

    /// The outcome is unknown, for instance after a timeout.
    pub fn info(self) {
        self.complete(EventKind::Info, Value::Null);
    }

    fn complete(self, kind: EventKind, value: Value) {
        self.recorder.push(Event { kind, value, ..self.invocation });
    }
}
