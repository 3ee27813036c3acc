//! `init`: writes an example into the working directory.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use checker::text::quoted;
use clap::ValueEnum;
use testbed::error::Error;
use testbed::problem::listed;
use testbed::schema::Format;

use crate::cli::print;
use crate::cli::selection::here::{NODE_FILE, SYSTEM_FILE, compose_file};

#[derive(clap::Args)]
pub(in crate::cli) struct Flags {
    /// Write this example
    #[arg(long, value_name = "NAME", default_value = "sqlite")]
    example: Example,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Example {
    /// A small web server on SQLite; needs only Python
    Sqlite,
    /// A web shop on PostgreSQL and Redis, also as a Compose file
    Shop,
    /// A cluster of NATS JetStream, with a client in Python
    Nats,
    /// The storage engine LMDB, wrapped in C
    Lmdb,
    /// A node for Maelstrom's workload `broadcast`, with a race
    Broadcast,
    /// A program that records a history
    History,
    /// A workload of your own, for PostgreSQL
    Seats,
}

/// The text of a file in the repository's `examples/`.
macro_rules! sample {
    ($path:literal) => {
        include_str!(concat!("../../../samples/", $path))
    };
}

impl Example {
    /// The name and the text of each file.
    fn files(self) -> &'static [(&'static str, &'static str)] {
        match self {
            Self::Sqlite => &[(SYSTEM_FILE, sample!("sqlite/system.toml"))],
            Self::Shop => &[
                (SYSTEM_FILE, sample!("shop/shop.toml")),
                ("web.py", sample!("shop/web.py")),
                ("worker.py", sample!("shop/worker.py")),
                ("stores.py", sample!("shop/stores.py")),
                ("schema.sql", sample!("shop/schema.sql")),
                ("tests/test_shop.py", sample!("shop/tests/test_shop.py")),
                ("compose.yaml", sample!("shop/compose.yaml")),
                ("Dockerfile", sample!("shop/Dockerfile")),
            ],
            Self::Nats => &[
                (SYSTEM_FILE, sample!("nats/nats.toml")),
                ("client.py", sample!("nats/client.py")),
            ],
            Self::Lmdb => &[
                (NODE_FILE, sample!("engines/node.toml")),
                ("lmdb.c", sample!("engines/lmdb.c")),
                ("node.c", sample!("engines/node.c")),
                ("node.h", sample!("engines/node.h")),
                ("Makefile", sample!("engines/Makefile")),
                ("commits.toml", sample!("engines/commits.toml")),
            ],
            Self::Broadcast => &[
                (NODE_FILE, sample!("nodes/node.toml")),
                ("mine.py", sample!("nodes/racy_broadcast.py")),
                ("node.py", sample!("nodes/node.py")),
            ],
            Self::History => &[
                ("record.py", sample!("history/record.py")),
                ("transactions.edn", sample!("history/transactions.edn")),
            ],
            Self::Seats => &[
                ("seats.toml", sample!("workload/seats.toml")),
                ("seats.py", sample!("workload/seats.py")),
                ("rush.toml", sample!("workload/rush.toml")),
            ],
        }
    }

    /// What it needs besides Python, and the commands that test it.
    fn next_steps(self) -> (Option<&'static str>, &'static [&'static str]) {
        const SOAK: &str = "splitbrain soak";
        match self {
            Self::Sqlite => (None, &[SOAK, "splitbrain soak --set synchronous=off"]),
            Self::Shop => (
                Some("postgresql redis-server python3-flask python3-psycopg2 python3-redis"),
                &[SOAK, "splitbrain soak --set bug=cache"],
            ),
            Self::Nats => (Some("nats-server, and nats-py from PyPI"), &[SOAK]),
            Self::Lmdb => {
                (Some("build-essential liblmdb-dev libjansson-dev"), &["make lmdb", SOAK])
            }
            Self::Broadcast => (None, &[SOAK]),
            Self::History => {
                (None, &["python3 record.py > history.jsonl", "splitbrain check history.jsonl"])
            }
            Self::Seats => (
                Some("postgresql"),
                &["splitbrain run rush.toml -s postgres:repeatable-read -w seats.toml"],
            ),
        }
    }
}

pub(super) fn run(flags: &Flags) -> Result<ExitCode, Error> {
    let own_compose_file = compose_file();

    let schema = Format::System.schema_file();
    let mut files = Vec::new();
    let mut schema_path = None;
    for &(name, text) in flags.example.files() {
        if name == SYSTEM_FILE {
            schema_path = Some(PathBuf::from(&schema));
            files.push((PathBuf::from(name), format!("#:schema ./{schema}\n\n{text}")));
        } else {
            files.push((name.into(), text.to_owned()));
        }
    }

    // Half an example would be of no use, so nothing is written unless all of it can be.
    if let Some((path, _)) = files.iter().find(|(path, _)| path.symlink_metadata().is_ok()) {
        return Err(unwritable(path, &ErrorKind::AlreadyExists.into()));
    }
    let is_written = |name: &str| files.iter().any(|(path, _)| path == Path::new(name));
    for (new, rival) in [(SYSTEM_FILE, NODE_FILE), (NODE_FILE, SYSTEM_FILE)] {
        if is_written(new) && Path::new(rival).exists() {
            return Err(unwritable(rival.as_ref(), &ErrorKind::AlreadyExists.into()));
        }
    }
    let new_schema = schema_path.filter(|path| path.symlink_metadata().is_err());
    files.extend(new_schema.map(|path| (path, Format::System.schema().to_owned())));

    for (path, text) in &files {
        create(path, text).map_err(|error| unwritable(path, &error))?;
    }
    print(&format!("Wrote {}.\n", listed(files.iter().map(|(path, _)| path.display()))));

    print_next_steps(flags);
    if let Some(file) = own_compose_file {
        print(&format!("\nOr test {file}, with your tests:\n  {}\n", soak_of(file)));
    }
    Ok(ExitCode::SUCCESS)
}

fn print_next_steps(flags: &Flags) {
    let (packages, commands) = flags.example.next_steps();
    if let Some(packages) = packages {
        print(&format!("It needs these packages of Debian or Ubuntu: {packages}\n"));
    }

    print("\nNext:\n");
    for command in commands {
        print(&format!("  {command}\n"));
    }
}

fn soak_of(compose_file: &str) -> String {
    format!("splitbrain soak -s {} -- pytest", quoted(compose_file))
}

/// Writes a new file. A script becomes executable.
fn create(path: &Path, text: &str) -> io::Result<()> {
    fs::create_dir_all(path.parent().unwrap_or(Path::new("")))?;

    let mode = if text.starts_with("#!") { 0o777 } else { 0o666 };
    let mut file = File::options().write(true).create_new(true).mode(mode).open(path)?;
    file.write_all(text.as_bytes())
}

fn unwritable(path: &Path, error: &io::Error) -> Error {
    let path = path.display();
    Error::Usage(if error.kind() == ErrorKind::AlreadyExists {
        format!("{path} already exists; run init in an empty directory")
    } else {
        format!("cannot write {path}: {error}; run init in another directory")
    })
}
