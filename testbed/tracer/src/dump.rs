//! The dump of a process: its core, and what a debugger needs to know besides.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs::{self, File};
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::time::Duration;

use elf::ElfStream;
use elf::endian::LittleEndian;
use nix::unistd::Pid;
use root::Root;

use crate::config::Machine;
use crate::mapping::Mapping;
use crate::symbol::Location;
use crate::{core_file, sys};

/// A process at one moment. Ids are those that programs see.
#[derive(Debug)]
pub struct Dump {
    /// The name of its machine.
    pub machine: String,
    /// Its name.
    pub name: String,
    /// Its id.
    pub id: i32,
    /// The time of the run.
    pub time: Duration,
    /// The signal of its crash.
    pub signal: Option<i32>,
    /// The thread that has crashed, or that the caller has named.
    pub marked: Option<i32>,
    /// Its threads, the marked one first.
    pub threads: Vec<DumpedThread>,
    /// The language of its runtime.
    pub language: Language,
    /// Its program on the real machine.
    pub executable: PathBuf,
    /// Its program and its libraries.
    pub modules: Vec<Module>,
    /// Its core, or why that could not be written.
    pub core: io::Result<PathBuf>,
    /// Bytes of memory that the core lacks because of its limit.
    pub left_out: u64,
}

/// A thread of a [`Dump`].
#[derive(Debug)]
pub struct DumpedThread {
    /// Its id.
    pub id: i32,
    /// Its `pthread_t`.
    pub handle: u64,
    /// Its name.
    pub name: String,
    /// The address of its next instruction.
    pub address: u64,
    /// The function at that address, if a symbol table has it.
    pub function: Option<String>,
}

/// A file with code.
#[derive(Debug)]
pub struct Module {
    /// Its path on the real machine. If only its own machine has it, this is a copy by the core.
    pub path: PathBuf,
    /// The addresses from the start of the file to the end of its code.
    pub addresses: Range<u64>,
}

/// The runtimes whose stacks are not those of their threads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Language {
    /// Go.
    Go,
    /// Any language on the JVM.
    Java,
    /// Python.
    Python,
    /// All others.
    Native,
}

impl Language {
    pub(crate) fn of(pid: Pid) -> Self {
        let mappings = Mapping::all(pid);
        let has = |prefix: &str| {
            let code = mappings.iter().filter(|mapping| mapping.is_executable);
            code.filter_map(|mapping| mapping.path.file_name().and_then(OsStr::to_str))
                .any(|name| name.starts_with(prefix))
        };

        if has("libjvm.so") {
            Self::Java
        } else if has("python") || has("libpython") {
            Self::Python
        } else if is_go_program(pid) {
            Self::Go
        } else {
            Self::Native
        }
    }
}

/// The linker keeps this section even in a stripped program.
pub(crate) fn is_go_program(thread: Pid) -> bool {
    let Ok(file) = File::open(format!("/proc/{thread}/exe")) else { return false };
    let Ok(mut elf) = ElfStream::<LittleEndian, _>::open_stream(file) else { return false };
    elf.section_header_by_name(".go.buildinfo").is_ok_and(|section| section.is_some())
}

impl Dump {
    /// Writes the core of a process into a directory.
    pub(crate) fn take(
        process: &core_file::Process,
        machine: &Machine,
        time: Duration,
        directory: &Path,
    ) -> Self {
        let pid = process.pid;
        let name = sys::name(pid);
        let stem = format!("{}-{name}-{}", machine.name, process.inner_id)
            .replace(|letter: char| !letter.is_ascii_alphanumeric(), "-");

        // A debugger reads the files of a core on the host.
        let copies = directory.join(&stem);
        let lasting =
            |path: &Path| on_host(pid, &machine.root, path, &copies).unwrap_or(path.to_owned());
        let is_code = |mapping: &&Mapping| mapping.is_executable && mapping.inode != 0;

        let mut mappings = Mapping::all(pid);
        let code = mappings.iter().filter(is_code);
        let moved: BTreeMap<_, _> =
            code.map(|code| (code.path.clone(), lasting(&code.path))).collect();
        for mapping in &mut mappings {
            if let Some(path) = moved.get(&mapping.path) {
                mapping.path.clone_from(path);
            }
        }

        let core = directory.join(format!("{stem}.core"));
        let written = core_file::write(&core, process, &mappings);

        let code = mappings.iter().filter(is_code);
        let modules = code.map(|code| {
            let first = mappings.iter().find(|other| other.path == code.path).unwrap_or(code);
            let addresses = first.addresses.start..code.addresses.end;
            Module { path: code.path.clone(), addresses }
        });

        Self {
            machine: machine.name.clone(),
            name,
            id: process.inner_id,
            time,
            signal: Some(process.signal).filter(|signal| *signal != 0),
            marked: None,
            threads: process.threads.iter().map(DumpedThread::of).collect(),
            language: Language::of(pid),
            executable: lasting(&fs::read_link(format!("/proc/{pid}/exe")).unwrap_or_default()),
            modules: modules.collect(),
            left_out: *written.as_ref().unwrap_or(&0),
            core: written.map(|_| core),
        }
    }
}

impl DumpedThread {
    fn of(thread: &core_file::Thread) -> Self {
        let address = thread.registers.rip;
        Self {
            id: thread.inner_id,
            handle: thread.registers.fs_base,
            name: sys::name(thread.pid),
            address,
            function: match Location::of(thread.pid, address) {
                Location::Function { name, .. } => Some(name),
                Location::Stripped { .. } | Location::Generated { .. } => None,
            },
        }
    }
}

/// The path of a process's file on the host. One that ends with its machine is copied.
fn on_host(pid: Pid, root: &Root, path: &Path, directory: &Path) -> Option<PathBuf> {
    let file = sys::resolve(pid, path, 0)?;
    let version = |file: fs::Metadata| (file.len(), file.modified().ok());

    let seen = version(file.metadata().ok()?);
    if let Some(real) = root.source_of(path)
        && real.metadata().is_ok_and(|real| version(real) == seen)
    {
        return Some(real);
    }

    let copy = directory.join(path.file_name()?);
    if !copy.exists() {
        fs::create_dir_all(directory).ok()?;
        fs::copy(sys::path_of(&file), &copy).ok()?;
    }
    Some(copy)
}
