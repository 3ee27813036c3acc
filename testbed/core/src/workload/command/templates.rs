//! Test templates as Antithesis defines them: directories of commands whose prefixes say when they
//! run (`docs/testbed/your-tests.md`).
//!
//! Some commands exclude each other, so a directory has several timelines, and a run has one.

use std::ffi::OsStr;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::{fs, io};

use rand::RngExt as _;
use strum::IntoEnumIterator as _;

use crate::problem::listed;
use crate::seed::stream;

/// Where Antithesis has its files, and the templates among them.
const ROOT: &str = "/opt/antithesis";
const TEST_DIR: &str = "test/v1";

/// The prefix of files and directories that are neither commands nor templates.
const HELPER: &str = "helper_";

/// Number of parallel drivers that may run at once.
pub(crate) const DRIVER_SESSIONS: u64 = 4;

/// The beginning of a command's name, without the last `_`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::Display, strum::EnumIter)]
#[strum(serialize_all = "snake_case")]
pub(crate) enum Prefix {
    First,
    ParallelDriver,
    SerialDriver,
    SingletonDriver,
    Anytime,
    Eventually,
    Finally,
}

/// An executable file of a template.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TestCommand {
    pub(crate) prefix: Prefix,
    /// It begins with the directory as the user has named it.
    pub(crate) path: String,
}

/// The commands of one run, all from the same template.
#[derive(Clone, Debug)]
pub struct Timeline {
    pub(crate) first: Option<TestCommand>,
    /// One singleton driver, or else all parallel and serial ones.
    pub(crate) drivers: Vec<TestCommand>,
    pub(crate) anytime: Vec<TestCommand>,
    /// Whether the commands that still run at the end of the workload are killed.
    pub(crate) kills: bool,
    /// The command that runs after the faults.
    pub last: Option<TestCommand>,
}

impl Timeline {
    /// The driver, if it runs alone and only once.
    pub fn singleton(&self) -> Option<&TestCommand> {
        self.drivers.first().filter(|driver| driver.prefix == Prefix::SingletonDriver)
    }

    /// A name that the timelines share which put the same load on the system.
    pub fn load(&self) -> &str {
        &self.drivers.iter().chain(&self.anytime).next().expect("a template has one").path
    }
}

/// Why a directory cannot be the workload.
#[derive(Debug, thiserror::Error)]
pub enum TemplateError {
    /// A directory or a command cannot be read.
    #[error("cannot read {}: {source}", path.display())]
    Unreadable {
        /// Its path.
        path: PathBuf,
        /// Error of the operating system.
        source: io::Error,
    },
    /// Nothing in the directory is a test command.
    #[error(
        "{} is a directory without test templates; put a program before it, such as pytest, or \
         add commands that begin with one of {}", .0.display(), prefixes()
    )]
    Empty(PathBuf),
    /// The directory is both a template, and a directory of templates.
    #[error(
        "{} is a test template within another; move it, or let its name begin with {HELPER}",
        .0.display()
    )]
    Nested(PathBuf),
    /// A template has nothing to run during the faults.
    #[error(
        "the test template {} has nothing to run during the faults; add a parallel_driver_, \
         serial_driver_ or singleton_driver_ command", .0.display()
    )]
    NoDriver(PathBuf),
    /// An executable file has no known prefix. To ignore it could leave a check out.
    #[error(
        "{} is executable, but no test command; its name must begin with one of {}, or with \
         {HELPER} to be ignored", .0.display(), prefixes()
    )]
    NoPrefix(PathBuf),
    /// A command lacks the permission.
    #[error("the test command {} is not executable; run chmod +x on it", .0.display())]
    NotExecutable(PathBuf),
}

fn prefixes() -> String {
    listed(Prefix::iter().map(|prefix| format!("{prefix}_")))
}

/// The templates in a directory.
#[derive(Clone, Debug)]
pub struct Templates {
    /// The absolute path of what the commands may look for at [`seen_at`](Self::seen_at).
    pub dir: PathBuf,
    /// The path that this directory has in Antithesis.
    pub seen_at: PathBuf,
    commands: Vec<TestCommand>,
    /// At least one.
    timelines: Vec<Timeline>,
}

impl Templates {
    /// Reads a template, or a directory of templates.
    ///
    /// # Errors
    /// If there is none, or one is invalid.
    pub fn read(dir: &Path) -> Result<Self, TemplateError> {
        let dir = Some(dir.join(TEST_DIR)).filter(|inner| inner.is_dir()).unwrap_or(dir.to_owned());
        let is_single = is_template(&dir);
        let inner = Vec::from_iter(entries(&dir)?.into_iter().filter(|path| is_template(path)));
        let templates = match inner.first() {
            Some(nested) if is_single => return Err(TemplateError::Nested(nested.clone())),
            Some(_) => inner,
            None if is_single => vec![dir.clone()],
            None => return Err(TemplateError::Empty(dir)),
        };

        let mut all_commands = Vec::new();
        let mut all_timelines = Vec::new();
        for template in templates {
            let commands = commands(&template)?;
            all_timelines.extend(timelines(&commands).ok_or(TemplateError::NoDriver(template))?);
            all_commands.extend(commands);
        }

        let (dir, seen_at) = place(&dir.canonicalize().map_err(unreadable(&dir))?, is_single);
        Ok(Self { dir, seen_at, commands: all_commands, timelines: all_timelines })
    }

    /// The seeds from 1 to this number have each timeline once.
    #[must_use]
    pub fn timeline_count(&self) -> u64 {
        self.timelines.len() as u64
    }

    /// The timeline of a seed.
    pub fn timeline(&self, seed: u64) -> &Timeline {
        let count = self.timeline_count();
        let turn = seed.wrapping_sub(1);

        // Kinds of faults take turns, too. With a fixed order, a timeline might never meet some.
        let offset = stream(turn / count, "timelines", 0).random_range(0..count);
        &self.timelines[((turn % count + offset) % count) as usize]
    }

    /// The paths of all commands.
    pub fn paths(&self) -> impl Iterator<Item = &str> {
        self.commands.iter().map(|command| command.path.as_str())
    }

    /// Number of commands that may run at once. Each `anytime_` command has its own session.
    pub(crate) fn sessions(&self) -> u32 {
        let anytime = self.timelines.iter().map(|timeline| timeline.anytime.len()).max();
        DRIVER_SESSIONS as u32 + anytime.unwrap_or(0) as u32
    }
}

/// The template and the file of a command, without the user's directories.
pub fn short_name(path: &str) -> String {
    let path = Path::new(path);
    Path::new(path.parent().map_or("", name)).join(name(path)).display().to_string()
}

fn unreadable(path: &Path) -> impl FnOnce(io::Error) -> TemplateError {
    move |source| TemplateError::Unreadable { path: path.to_owned(), source }
}

fn name(path: &Path) -> &str {
    path.file_name().and_then(OsStr::to_str).unwrap_or_default()
}

fn prefix(path: &Path) -> Option<Prefix> {
    Prefix::iter().find(|prefix| name(path).starts_with(&format!("{prefix}_")))
}

/// The entries of a directory, sorted, without helpers and what tools leave behind.
fn entries(dir: &Path) -> Result<Vec<PathBuf>, TemplateError> {
    let listing = fs::read_dir(dir).and_then(Iterator::collect::<io::Result<Vec<_>>>);
    let mut paths =
        Vec::from_iter(listing.map_err(unreadable(dir))?.iter().map(fs::DirEntry::path));
    paths.retain(|path| {
        ![HELPER, ".", "__pycache__"].iter().any(|start| name(path).starts_with(start))
    });
    paths.sort();
    Ok(paths)
}

fn is_template(dir: &Path) -> bool {
    entries(dir)
        .is_ok_and(|paths| paths.iter().any(|path| !path.is_dir() && prefix(path).is_some()))
}

fn commands(template: &Path) -> Result<Vec<TestCommand>, TemplateError> {
    let mut commands = Vec::new();
    for path in entries(template)?.into_iter().filter(|path| !path.is_dir()) {
        let is_executable =
            path.metadata().map_err(unreadable(&path))?.permissions().mode() & 0o111 != 0;
        match prefix(&path) {
            Some(prefix) if is_executable => {
                commands.push(TestCommand { prefix, path: path.display().to_string() });
            }
            // The source of a compiled command may lie beside it, and comes later in the order.
            Some(_)
                if commands
                    .iter()
                    .any(|built| path.with_extension("") == Path::new(&built.path)) => {}
            Some(_) => return Err(TemplateError::NotExecutable(path)),
            None if is_executable => return Err(TemplateError::NoPrefix(path)),
            None => {}
        }
    }
    Ok(commands)
}

/// All ways to combine the commands of a template. `None` if some could never run.
fn timelines(commands: &[TestCommand]) -> Option<Vec<Timeline>> {
    let with = |prefixes: &[Prefix]| {
        Vec::from_iter(
            commands.iter().filter(|command| prefixes.contains(&command.prefix)).cloned(),
        )
    };
    let one_of = |prefix| match with(&[prefix]) {
        none if none.is_empty() => vec![None],
        some => some.into_iter().map(Some).collect(),
    };

    let anytime = with(&[Prefix::Anytime]);
    let mut loads =
        Vec::from_iter(with(&[Prefix::SingletonDriver]).into_iter().map(|one| vec![one]));
    loads.push(with(&[Prefix::ParallelDriver, Prefix::SerialDriver]));
    loads.retain(|drivers| !drivers.is_empty());
    if loads.is_empty() {
        // The last command needs a driver before it.
        if anytime.is_empty() || !with(&[Prefix::Eventually, Prefix::Finally]).is_empty() {
            return None;
        }
        loads.push(Vec::new());
    }

    // Even without `finally_`, some runs must let a slow driver get to its own verdict.
    let eventually = with(&[Prefix::Eventually]);
    let mut endings = Vec::from_iter(eventually.iter().map(|last| (true, Some(last.clone()))));
    for last in one_of(Prefix::Finally) {
        endings.push((false, last.or_else(|| eventually.first().cloned())));
    }

    let mut timelines = Vec::new();
    for first in one_of(Prefix::First) {
        for drivers in &loads {
            timelines.extend(endings.iter().cloned().map(|(kills, last)| Timeline {
                first: first.clone(),
                drivers: drivers.clone(),
                anytime: anytime.clone(),
                kills,
                last,
            }));
        }
    }
    Some(timelines)
}

/// The directory that has a counterpart in Antithesis, and that counterpart. Templates in a
/// `test/v1` may need the files around it, too.
fn place(dir: &Path, is_single: bool) -> (PathBuf, PathBuf) {
    let of_all = dir.parent().filter(|_| is_single).unwrap_or(dir);
    let test_dir = Path::new(ROOT).join(TEST_DIR);

    match of_all.ancestors().nth(2) {
        Some(root) if of_all.ends_with(TEST_DIR) => (root.to_owned(), ROOT.into()),
        _ if is_single => (dir.to_owned(), test_dir.join(name(dir))),
        _ => (dir.to_owned(), test_dir),
    }
}
