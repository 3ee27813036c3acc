//! Finds the scripts of a shell command that cannot run because they were saved on Windows.
//!
//! The kernel and the shell take a carriage return for a part of the last word. Their errors do not
//! say so, and the exit code of a shell would count as a failure of the system under test.

use std::fs::File;
use std::io::{BufRead as _, BufReader, Read as _};
use std::path::Path;

/// Number of bytes at the start of a script in which its first line ends.
const LINE_BYTES_MAX: u64 = 256;

/// Words after which the name of a program is still to come.
const PREFIXES: [&str; 9] = ["exec", "env", "nohup", "time", "if", "then", "else", "while", "do"];

/// Words after which the name of a shell script comes.
const SHELLS: [&str; 6] = ["sh", "bash", "dash", "zsh", ".", "source"];

/// A script that cannot run.
#[derive(Debug, thiserror::Error)]
#[error("cannot run {name}: it has Windows line endings; save it with Unix line endings (LF)")]
pub struct WindowsScript {
    name: String,
}

/// Checks the scripts that a shell command starts from the directory `dir`.
///
/// # Errors
/// Names the first one with Windows line endings.
pub fn check_command(command: &str, dir: &Path) -> Result<(), WindowsScript> {
    for simple in command.replace("\\\n", " ").split(['\n', ';', '&', '|', '(', '`']) {
        let words = simple.split_whitespace().map(|word| word.trim_matches(['"', '\'', ')']));
        check_words(words, dir)?;
    }
    Ok(())
}

/// Like [`check_command`], for one program with its arguments. The script of another interpreter,
/// as in `python3 node.py`, may have any line endings.
pub fn check_words<'a>(
    mut words: impl Iterator<Item = &'a str>,
    dir: &Path,
) -> Result<(), WindowsScript> {
    let is_prefix = |word: &str| PREFIXES.contains(&word) || word.contains('=');
    let Some(program) = words.find(|word| !is_prefix(word)) else { return Ok(()) };

    let mut name = program;
    let is_shell = program.rsplit('/').next().is_some_and(|last| SHELLS.contains(&last));
    if is_shell {
        loop {
            let Some(word) = words.next() else { return Ok(()) };
            if word == "-c" {
                return check_command(&Vec::from_iter(words).join(" "), dir);
            }
            if !word.starts_with('-') {
                name = word;
                break;
            }
        }
    }

    // The shell looks a program without a slash up in `PATH`.
    let line = first_line(&dir.join(name));
    let is_started = is_shell || (name.contains('/') && line.starts_with("#!"));
    if is_started && line.ends_with("\r\n") {
        return Err(WindowsScript { name: name.to_owned() });
    }
    Ok(())
}

/// The first line of a regular file, with its end and without a byte order mark.
fn first_line(path: &Path) -> String {
    let mut line = Vec::new();
    if path.is_file()
        && let Ok(file) = File::open(path)
    {
        let _ = BufReader::new(file.take(LINE_BYTES_MAX)).read_until(b'\n', &mut line);
    }
    String::from_utf8_lossy(&line).trim_start_matches('\u{feff}').to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn script_of_windows_is_refused_only_where_it_cannot_run() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("x.py"), "#!/usr/bin/env python3\r\n").unwrap();
        std::fs::write(dir.path().join("x.sh"), "set -e\r\n").unwrap();
        std::fs::write(dir.path().join("unix.sh"), "#!/bin/sh\n").unwrap();

        for (command, can_run) in [
            ("./x.py --port 1", false),
            ("mkdir data && A=1 exec './x.py'", false),
            ("/bin/bash -e x.sh", false),
            ("sh -c './x.py 1'", false),
            ("python3 ./x.py", true),
            ("python3 \\\n ./x.py", true),
            ("./unix.sh ./x.py", true),
            ("sh unix.sh x.sh", true),
        ] {
            assert_eq!(check_command(command, dir.path()).is_ok(), can_run, "{command}");
        }
    }
}
