//! The command `init`.

use std::fs::File;
use std::io::{self, ErrorKind, Write as _};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use checker::text::quoted;
use testbed::error::Error;
use testbed::schema::Format;

use crate::cli::print;
use crate::compose;

/// A system that needs only Python.
const EXAMPLE: &str = include_str!("init/example.toml");

/// The files that Compose looks for, in its order.
const COMPOSE_FILES: [&str; 4] =
    ["compose.yaml", "compose.yml", "docker-compose.yml", "docker-compose.yaml"];

#[derive(clap::Args)]
pub(in crate::cli) struct Flags {
    /// Version 0.4 converted Compose files
    #[arg(hide = true)]
    files: Vec<String>,
    /// Write this file, which must not exist
    #[arg(short, long, value_name = "FILE", default_value = "system.toml")]
    output: PathBuf,
}

pub(super) fn run(Flags { files, output }: &Flags) -> Result<ExitCode, Error> {
    if let Some(file) = files.first() {
        return Err(Error::Usage(if compose::is_file(file) {
            format!("a Compose file needs no conversion; run `{}`", soak_of(file))
        } else {
            format!("init reads no file; to write {file}, use -o {file}")
        }));
    }

    let text = format!("#:schema ./{}\n\n{EXAMPLE}", Format::System.schema_file());
    create(output, &text).map_err(|error| unwritable(output, &error))?;
    print(&format!("Wrote {}.\n", output.display()));

    let schema = output.with_file_name(Format::System.schema_file());
    match create(&schema, Format::System.schema()) {
        Ok(()) => print(&format!("Wrote {}, with which editors check it.\n", schema.display())),
        Err(error) if error.kind() == ErrorKind::AlreadyExists => {}
        Err(error) => return Err(unwritable(&schema, &error)),
    }

    let file = quoted(&output.to_string_lossy());
    print(&format!(
        "\nNext:\n  splitbrain run no-faults -s {file}\n  splitbrain soak -s {file} --for 1m\n"
    ));
    if let Some(found) = COMPOSE_FILES.iter().find(|name| Path::new(name).is_file()) {
        print(&format!("\nOr test {found}, with your tests:\n  {}\n", soak_of(found)));
    }
    Ok(ExitCode::SUCCESS)
}

fn soak_of(compose_file: &str) -> String {
    format!("splitbrain soak -s {} -- pytest", quoted(compose_file))
}

fn create(path: &Path, text: &str) -> io::Result<()> {
    File::create_new(path)?.write_all(text.as_bytes())
}

fn unwritable(path: &Path, error: &io::Error) -> Error {
    let path = path.display();
    Error::Usage(if error.kind() == ErrorKind::AlreadyExists {
        format!("{path} already exists; remove it, or name another file with -o")
    } else {
        format!("cannot write {path}: {error}; name another file with -o")
    })
}
