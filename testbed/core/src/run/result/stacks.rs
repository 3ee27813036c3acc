//! The stacks of the processes of a run, and their cores.

use std::collections::BTreeSet;
use std::fmt::{self, Write as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};

use checker::text::{printable, quoted};
use tempfile::TempDir;

/// Names in the directory of a run.
const FILE: &str = report::STACKS;
const CORES: &str = "cores";

/// Maximum number of frames of a marked thread on the terminal.
const FRAMES_SHOWN: usize = 24;

/// Maximum number of threads that are named above the stack that they share.
const THREADS_NAMED: usize = 4;

/// What a run has noticed at no cost, and a second run can look into.
#[derive(Clone, Debug, Default)]
pub struct Incidents {
    /// The ids of its crashes.
    pub crashes: BTreeSet<u64>,
    /// Whether it has ended at an endless loop, or at a deadlock of all threads of a program.
    pub has_stuck_program: bool,
    /// Whether all servers ran at its end, and it has waited for them. A start that fails at once
    /// has a mistake in its system file.
    pub has_waited: bool,
}

/// The stacks that a run is to take.
#[derive(Clone, Debug)]
pub struct StackRequest {
    /// The crashes of [`Incidents::crashes`].
    pub crashes: BTreeSet<u64>,
    /// Whether to take those of the servers that run at its end.
    pub at_end: bool,
    /// The program gdb.
    pub gdb: PathBuf,
    /// An empty directory for the cores, as an absolute path.
    pub dir: PathBuf,
}

/// The stacks of a run. They have no values of arguments or variables.
#[derive(Clone, Debug, Default)]
pub struct Stacks {
    /// The processes, those with a marked thread first.
    pub processes: Vec<ProcessStacks>,
    /// What is missing, and how to get it.
    pub hints: BTreeSet<String>,
    /// The directory with the cores, if they are to be kept.
    pub cores: Option<Arc<TempDir>>,
}

/// The stacks of one process.
#[derive(Clone, Debug)]
pub struct ProcessStacks {
    /// The name of its machine.
    pub host: String,
    /// Its name.
    pub name: String,
    /// Its machine, its name and its id, the time, and what it has done.
    pub title: String,
    /// The name of the signal of its crash.
    pub signal: Option<String>,
    /// The innermost frame of its marked thread that is not of a runtime or the C library.
    pub frame: Option<String>,
    /// Its threads, or its goroutines.
    pub threads: Vec<ThreadStack>,
    /// Its core, if that could be written.
    pub core: Option<Core>,
}

/// The stack of one thread.
#[derive(Clone, Debug, Default)]
pub struct ThreadStack {
    /// Its kind, its id and its name.
    pub name: String,
    /// Whether it has crashed, loops, or has written the line of `--until`.
    pub is_marked: bool,
    /// Its frames, the innermost first.
    pub frames: Vec<String>,
}

/// A core, and the files that gdb needs for it. Relative paths begin at the directory of the cores.
#[derive(Clone, Debug)]
pub struct Core {
    /// The core itself.
    pub file: PathBuf,
    /// The program.
    pub executable: PathBuf,
    /// The directories of libraries that gdb may not find by itself.
    pub libraries: BTreeSet<PathBuf>,
}

impl Core {
    /// The arguments with which gdb opens it, if the cores are in this directory.
    #[must_use]
    pub fn gdb_arguments(&self, dir: &Path) -> Vec<String> {
        let path = |path: &PathBuf| dir.join(path).display().to_string();

        let mut arguments = Vec::new();
        if !self.libraries.is_empty() {
            let dirs: Vec<_> = self.libraries.iter().map(path).collect();
            arguments.push("-iex".to_owned());
            arguments.push(format!("set solib-search-path {}", dirs.join(":")));
        }
        arguments.extend([path(&self.executable), path(&self.file)]);
        arguments
    }
}

impl Stacks {
    /// Writes the stacks into the directory of a run, and moves the cores there. If none are
    /// kept, the file has the command `replay`, which makes them.
    pub fn save(&self, dir: &Path, replay: &str) -> io::Result<()> {
        let mut text: String = self.hints.iter().map(|hint| format!("Note: {hint}.\n")).collect();
        match &self.cores {
            Some(cores) => {
                fs::rename(cores.path(), dir.join(CORES))?;
                text += "To open a core, run in this directory:\n";
                text.extend(self.commands(Path::new("")).map(|(_, gdb)| format!("  {gdb}\n")));
            }
            None => {
                text +=
                    &format!("For the cores and the commands that open them, run:\n  {replay}\n")
            }
        }

        text.extend(self.processes.iter().map(|process| format!("\n{process}")));
        fs::write(dir.join(FILE), text)
    }

    /// The file with the stacks, in the directory of a run.
    #[must_use]
    pub fn file(dir: &Path) -> PathBuf {
        dir.join(FILE)
    }

    /// For each core in the directory of a run, its machine and the command that opens it.
    pub fn commands(&self, dir: &Path) -> impl Iterator<Item = (&str, String)> {
        let dir = dir.join(CORES);
        self.processes.iter().filter(|_| self.cores.is_some()).filter_map(move |process| {
            let arguments = process.core.as_ref()?.gdb_arguments(&dir);
            let words: Vec<_> = arguments.iter().map(|argument| quoted(argument)).collect();
            Some((&*process.host, format!("gdb {}", words.join(" "))))
        })
    }

    /// The innermost frames of the first marked thread, or of the only one, for the terminal.
    #[must_use]
    pub fn excerpt(&self) -> Option<String> {
        let process = self.processes.first()?;
        let is_alone = self.processes.len() == 1 && process.threads.len() == 1;

        let mut thread =
            process.threads.iter().find(|thread| thread.is_marked || is_alone)?.clone();
        if thread.frames.len() > FRAMES_SHOWN {
            thread.frames.splice(FRAMES_SHOWN.., ["...".to_owned()]);
        }
        Some(ProcessStacks { threads: vec![thread], ..process.clone() }.to_string())
    }
}

/// A section of the file. The idle threads of a pool have the same stack, which is shown once.
impl fmt::Display for ProcessStacks {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "== {}", printable(&self.title))?;

        let mut rest: Vec<_> = self.threads.iter().collect();
        rest.sort_by_key(|thread| !thread.is_marked);
        while let Some(&ThreadStack { is_marked, frames, .. }) = rest.first() {
            let alike: Vec<_> = rest
                .extract_if(.., |other| other.is_marked == *is_marked && other.frames == *frames)
                .collect();

            f.write_char('\n')?;
            let mark = if *is_marked { ">> " } else { "" };
            for thread in alike.iter().take(THREADS_NAMED) {
                writeln!(f, "{mark}{}", printable(&thread.name))?;
            }
            if alike.len() > THREADS_NAMED {
                writeln!(f, "and {} more", alike.len() - THREADS_NAMED)?;
            }
            for frame in frames {
                writeln!(f, "    {}", printable(frame))?;
            }
        }
        Ok(())
    }
}
