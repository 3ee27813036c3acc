//! Reads the stacks that Go and the JVM print at a signal.

use testbed::run::result::stacks::ThreadStack;

use super::tool;

/// The goroutines of a traceback. Each frame has two lines:
///
/// ```text
/// goroutine 7 [chan receive]:
/// main.(*node).run(0xc000010000)
///     /src/node.go:12 +0x1d
/// ```
///
/// `has_marked` says whether the marked thread has got the signal. Its goroutine comes first.
pub(super) fn of_go(text: &str, has_marked: bool) -> Vec<ThreadStack> {
    let mut goroutines: Vec<ThreadStack> = Vec::new();
    let mut call = "";
    for line in text.lines() {
        if let Some(header) = line.strip_prefix("goroutine ")
            && let Some((id, _)) = header.split_once(' ')
            && let Some((_, state)) = header.trim_end_matches(':').split_once('[')
        {
            let name = format!("goroutine {id} [{state}");
            goroutines.push(ThreadStack { name, ..ThreadStack::default() });
        } else if let Some(place) = line.strip_prefix('\t')
            && let Some(goroutine) = goroutines.last_mut()
        {
            let function = call.strip_suffix(')').and_then(|call| call.rsplit_once('('));
            let function = function.map_or(call, |(function, _arguments)| function);
            let end = place.find(" +0x").or_else(|| place.find(" fp=")).unwrap_or(place.len());

            // A goroutine that runs on another thread has a remark in place of its frames.
            goroutine.frames.push(if call.starts_with("goroutine ") {
                place.to_owned()
            } else {
                tool::frame(function, &place[..end])
            });
        }
        call = line;
    }

    // That is the stack of the scheduler.
    goroutines.retain(|goroutine| !goroutine.name.starts_with("goroutine 0 "));
    if let Some(first) = goroutines.first_mut() {
        first.is_marked = has_marked;
    }
    goroutines
}

/// The threads of a thread dump that run Java, with the locks that they hold and wait for:
///
/// ```text
/// "main" #1 prio=5 nid=0xd waiting for monitor entry
///     at Node.run(Node.java:12)
///     - waiting to lock <0x00000000e0a1> (a java.lang.Object)
/// ```
pub(super) fn of_java(text: &str, marked: Option<i32>) -> Vec<ThreadStack> {
    let mut threads: Vec<ThreadStack> = Vec::new();
    for line in text.lines() {
        if let Some((name, details)) = line.strip_prefix('"').and_then(|line| line.rsplit_once('"'))
            && let Some(id) = native_id(details)
        {
            let name = format!("Java thread {id} \"{name}\"");
            threads.push(ThreadStack { name, is_marked: Some(id) == marked, frames: Vec::new() });
        } else if let Some(entry) = line.strip_prefix('\t')
            && let Some(thread) = threads.last_mut()
        {
            let call = entry.strip_prefix("at ").and_then(|call| call.split_once('('));
            thread.frames.push(match call {
                Some((method, source)) => tool::frame(method, source.trim_end_matches(')')),
                None => format!("  {entry}"),
            });
        }
    }

    threads.retain(|thread| !thread.frames.is_empty());
    threads
}

/// Older versions of Java print the id of a thread in hexadecimal.
fn native_id(details: &str) -> Option<i32> {
    let id = details.split(' ').find_map(|word| word.strip_prefix("nid="))?;
    id.strip_prefix("0x").map_or_else(|| id.parse(), |hex| i32::from_str_radix(hex, 16)).ok()
}
