//! Python's own frames, which py-spy reads from a core.

use std::path::Path;
use std::process::Command;

use serde::Deserialize;
use testbed::run::result::stacks::ThreadStack;
use tracer::Dump;

use super::tool;

/// A thread in the output of py-spy.
#[derive(Deserialize)]
struct Thread {
    /// Its `pthread_t`.
    thread_id: u64,
    thread_name: Option<String>,
    frames: Vec<Frame>,
}

#[derive(Deserialize)]
struct Frame {
    name: String,
    filename: String,
    line: i64,
}

/// The threads of the interpreter. If there are none, a hint says why.
pub(super) fn threads(dump: &Dump, core: &Path, hints: &mut Vec<String>) -> Vec<ThreadStack> {
    let mut command = Command::new("py-spy");
    command.args(["dump", "--json", "--core"]).arg(core).env("RUST_BACKTRACE", "0");

    match tool::read(&mut command, |json| serde_json::from_str::<Vec<Thread>>(json).ok()) {
        Ok(threads) => return threads.iter().map(|thread| stack(thread, dump)).collect(),
        Err(error) if tool::is_missing(&error) => {
            hints.push("for Python's own frames, install py-spy (`pip install py-spy`)".to_owned());
        }
        Err(error) => hints.push(format!("py-spy cannot read Python's frames: {error}")),
    }
    Vec::new()
}

fn stack(thread: &Thread, dump: &Dump) -> ThreadStack {
    let native = dump.threads.iter().find(|native| native.handle == thread.thread_id);
    let mut name = "Python thread".to_owned();
    name.extend(native.map(|native| format!(" {}", native.id)));
    name.extend(thread.thread_name.as_ref().map(|name| format!(" \"{name}\"")));

    let frame =
        |Frame { name, filename, line }: &Frame| tool::frame(name, &format!("{filename}:{line}"));
    ThreadStack {
        name,
        is_marked: native.is_some_and(|native| Some(native.id) == dump.marked),
        frames: thread.frames.iter().map(frame).collect(),
    }
}
