//! Compares the logs of system calls of two runs. They may be large, so they are read line by line.
//!
//! A line has the time, the machine, the program, the thread and the call:
//!
//! ```text
//! 1.234500 n1 etcd 7 openat(-100, 0x7ffe0, 0, 0) "/proc/loadavg" = 3
//! ```

use std::collections::{BTreeMap, VecDeque};
use std::io::{self, BufRead};
use std::path::PathBuf;

/// Number of calls that are shown before a difference.
const CONTEXT: usize = 3;

/// The result of a comparison.
#[derive(Debug)]
pub struct Comparison {
    /// Number of calls that are equal from the start.
    pub equal: u64,
    /// What follows them, unless both logs end there.
    pub difference: Option<Difference>,
}

/// The first call that differs.
#[derive(Debug)]
pub struct Difference {
    /// The last calls that are equal.
    pub context: Vec<String>,
    /// The call of the first run; `None` if that has ended.
    pub first: Option<String>,
    /// The call of the second run.
    pub second: Option<String>,
    /// The files that the machine of the call has opened or run until then, the latest first.
    pub opened: Vec<PathBuf>,
}

/// Finds the first difference of two logs.
///
/// # Errors
/// If a log cannot be read.
pub fn compare(first: impl BufRead, second: impl BufRead) -> io::Result<Comparison> {
    let mut first_lines = first.lines();
    let mut second_lines = second.lines();
    let mut equal = 0;
    let mut context = VecDeque::new();
    // For each machine, the number of the last call that has opened a path.
    let mut opened: BTreeMap<String, BTreeMap<PathBuf, u64>> = BTreeMap::new();

    let (first, second) = loop {
        let call = match (first_lines.next().transpose()?, second_lines.next().transpose()?) {
            (None, None) => return Ok(Comparison { equal, difference: None }),
            (Some(first), Some(second)) if first == second => first,
            different => break different,
        };

        equal += 1;
        if let Some(path) = opened_by(&call) {
            opened.entry(machine(&call).to_owned()).or_default().insert(path.into(), equal);
        }

        if context.len() == CONTEXT {
            context.pop_front();
        }
        context.push_back(call);
    };

    let machines = first.iter().chain(&second).map(|call| machine(call));
    let mut opened: Vec<_> = machines.filter_map(|name| opened.remove(name)).flatten().collect();
    opened.sort_by_key(|(_, number)| std::cmp::Reverse(*number));
    let opened = opened.into_iter().map(|(path, _)| path).collect();

    let difference = Difference { context: context.into(), first, second, opened };
    Ok(Comparison { equal, difference: Some(difference) })
}

fn machine(call: &str) -> &str {
    call.split(' ').nth(1).unwrap_or_default()
}

/// The path that a call opens or runs.
fn opened_by(call: &str) -> Option<&str> {
    let (head, rest) = call.split_once('(')?;
    let name = head.rsplit(' ').next()?;
    rest.split('"').nth(1).filter(|_| name.starts_with("open") || name.starts_with("exec"))
}

#[cfg(test)]
mod tests {
    use super::*;

    const LOG: &str = r#"0.1 n1 server 2 openat(-100) "/a" = 3
0.1 n2 server 3 openat(-100) "/other" = 3
0.2 n1 server 2 openat(-100) "/b" = 4
0.2 n1 server 2 stat(1) "/c" = 0
"#;

    fn compared(first_end: &str, second_end: &str) -> Comparison {
        let [first, second] = [first_end, second_end].map(|end| format!("{LOG}{end}"));
        compare(first.as_bytes(), second.as_bytes()).unwrap()
    }

    #[test]
    fn difference_has_the_files_of_its_machine_with_the_latest_first() {
        let comparison = compared("0.3 n1 server 2 write(1) #a", "0.3 n1 server 2 write(1) #b");
        assert_eq!(comparison.equal, 4);
        assert_eq!(comparison.difference.unwrap().opened, ["/b", "/a"].map(PathBuf::from));
    }

    #[test]
    fn log_differs_from_its_beginning_but_not_from_itself() {
        assert!(compared("", "").difference.is_none());
        assert_eq!(compared("", "0.3 n1 server 2 exit(0)").difference.unwrap().first, None);
    }
}
