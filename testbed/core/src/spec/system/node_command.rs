//! A program that runs as a node: it exchanges JSON over stdin and stdout, as in Maelstrom.

use std::fs::File;
use std::io::{self, Read as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use checker::text::quoted;
use toml::de::DeTable;

use super::{Source, System, SystemError, UNNAMED, Variant};
use crate::name::Name;
use crate::problem::deserialize;

/// The role that is the leader if one is known, and otherwise any node.
pub const LEADER_OR_ANY: Name = Name::new("leader_or_any");

/// The role of a leader right after its election.
pub const NEW_LEADER: Name = Name::new("new_leader");

/// Number of bytes at the start of a file in which its interpreter is looked for.
const HEAD_BYTES: u64 = 256;

/// A program with its arguments.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeCommand {
    /// Its absolute path.
    pub path: PathBuf,
    /// Its arguments.
    pub arguments: Vec<String>,
    /// The variables of `--env`.
    pub environment: Vec<(String, String)>,
    /// Whether the `/tmp` of each node in virtual time has nothing of the real one.
    pub is_sandboxed: bool,
}

/// Reason why a file cannot be run.
#[derive(Debug, thiserror::Error)]
pub enum NotRunnable {
    /// The path does not exist, or cannot be accessed.
    #[error("{0}; check the path, or build it first")]
    Missing(io::Error),
    /// The path is not a regular file.
    #[error("it is a directory; name the built program or the script")]
    Directory,
    /// The file of this name has no execute permission.
    #[error("it is not executable; run `chmod +x {}`", quoted(.0))]
    NotExecutable(String),
    /// The `#!` line ends with a carriage return.
    #[error("it has Windows line endings; save it with Unix line endings (LF)")]
    WindowsLineEndings,
    /// The `#!` line names this interpreter, which does not exist.
    #[error("its first line names {0}, which does not exist; install it, or correct the line")]
    MissingInterpreter(String),
    /// A text file has no `#!` line.
    #[error(
        "it is a script without an interpreter; begin it with a line such as \
         `#!/usr/bin/env python3`"
    )]
    NoInterpreter,
}

impl NodeCommand {
    /// Finds a file by its path, or else in `PATH`.
    ///
    /// # Errors
    /// If there is none, or it cannot be run.
    pub fn locate(name: &str) -> Result<PathBuf, SystemError> {
        let path = find_file(name).unwrap_or_else(|| name.into());
        check_runnable(name, &path)
            .map_err(|why| SystemError::Program { name: name.to_owned(), why })?;

        Ok(std::path::absolute(&path).unwrap_or(path))
    }
}

fn find_file(name: &str) -> Option<PathBuf> {
    if Path::new(name).is_file() {
        return Some(name.into());
    }

    // As in a shell, only a name without a slash is looked up.
    if name.contains('/') {
        return None;
    }
    let dirs = std::env::var_os("PATH")?;
    std::env::split_paths(&dirs).map(|dir| dir.join(name)).find(|path| path.is_file())
}

/// Looks for the usual mistakes, which the error of `execve` would not tell apart.
fn check_runnable(name: &str, path: &Path) -> Result<(), NotRunnable> {
    let metadata = path.metadata().map_err(NotRunnable::Missing)?;
    if !metadata.is_file() {
        return Err(NotRunnable::Directory);
    }
    if metadata.permissions().mode() & 0o111 == 0 {
        return Err(NotRunnable::NotExecutable(name.to_owned()));
    }

    let mut head = Vec::new();
    let _ = File::open(path).and_then(|file| file.take(HEAD_BYTES).read_to_end(&mut head));
    let first_line = head.split(|byte| *byte == b'\n').next().unwrap_or_default();
    let Some(command) = first_line.strip_prefix(b"#!").map(String::from_utf8_lossy) else {
        let is_binary = head.contains(&0);
        return if is_binary { Ok(()) } else { Err(NotRunnable::NoInterpreter) };
    };

    if command.ends_with('\r') {
        return Err(NotRunnable::WindowsLineEndings);
    }
    if let Some(interpreter) = command.split_whitespace().next()
        && !Path::new(interpreter).exists()
    {
        return Err(NotRunnable::MissingInterpreter(interpreter.to_owned()));
    }
    Ok(())
}

impl System {
    /// The system whose nodes are a program. `source` is its name on the command line.
    #[must_use]
    pub fn of_node_command(source: &str, program: NodeCommand) -> Self {
        let text = DeTable::parse(include_str!("../../../systems/stdio.toml"));
        let description = deserialize(text.expect("the file is TOML")).expect("the file is valid");
        let variants = vec![Variant { name: UNNAMED, description }];

        // `python3 raft.py` is called raft.py.
        let file = match program.arguments.iter().map(Path::new).find(|path| path.is_file()) {
            Some(script) if !Path::new(source).is_file() => script,
            _ => &program.path,
        };
        let name = file.file_name().unwrap_or_default().to_string_lossy().into_owned();

        Self::new(&name, Source::Program { written: source.to_owned(), command: program }, variants)
    }
}
