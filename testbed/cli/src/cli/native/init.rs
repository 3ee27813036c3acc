//! The command `init`.

use std::fs::File;
use std::io::{self, ErrorKind, Write as _};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use checker::text::quoted;
use testbed::error::Error;
use testbed::schema::Format;
use testbed::spec::system::Marks;

use crate::cli::print;
use crate::init;

/// The files that Compose looks for, in its order.
const COMPOSE_FILES: [&str; 4] =
    ["compose.yaml", "compose.yml", "docker-compose.yml", "docker-compose.yaml"];

#[derive(clap::Args)]
pub(in crate::cli) struct Flags {
    /// Compose files, of which later ones override earlier ones [default: write an example]
    #[arg(value_name = "COMPOSE_FILE")]
    compose: Vec<PathBuf>,
    /// Write this file, which must not exist
    #[arg(short, long, value_name = "FILE", default_value = "system.toml")]
    output: PathBuf,
}

pub(super) fn run(Flags { compose, output }: &Flags) -> Result<ExitCode, Error> {
    if let Some(file) = compose.iter().find(|file| file.extension() == Some("toml".as_ref())) {
        let file = file.display();
        return Err(Error::Usage(format!("{file} is no Compose file; to write it, use -o {file}")));
    }

    let dir = Path::new(".").join(output).with_file_name("");
    let dir = dir.canonicalize().map_err(|error| unwritable(output, &error))?;
    let text = init::system_file(compose, &dir).map_err(|error| Error::Usage(error.to_string()))?;

    create(output, &text).map_err(|error| unwritable(output, &error))?;
    print(&format!("Wrote {}.\n", output.display()));

    let schema = output.with_file_name(Format::System.schema_file());
    match create(&schema, Format::System.schema()) {
        Ok(()) => print(&format!("Wrote {}, with which editors check it.\n", schema.display())),
        Err(error) if error.kind() == ErrorKind::AlreadyExists => {}
        Err(error) => return Err(unwritable(&schema, &error)),
    }

    let marks = Marks::of(&text);
    if !marks.is_empty() {
        print(&format!("\nThe file is not complete. {marks}\n"));
    }
    print_next_steps(output, compose.is_empty());
    Ok(ExitCode::SUCCESS)
}

fn print_next_steps(output: &Path, is_example: bool) {
    let file = quoted(&output.to_string_lossy());
    if !is_example {
        print(&format!(
            "\nNext, with the command of your tests in place of pytest:\n  \
             splitbrain run no-faults -s {file} -- pytest\n  \
             splitbrain soak -s {file} --for 5m -- pytest\n"
        ));
        return;
    }

    print(&format!(
        "\nNext:\n  splitbrain run no-faults -s {file}\n  splitbrain soak -s {file} --for 1m\n"
    ));
    if let Some(found) = COMPOSE_FILES.iter().find(|name| Path::new(name).is_file()) {
        print(&format!(
            "\nTo start from {found} instead:\n  splitbrain init {found} -o app.toml\n"
        ));
    }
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
