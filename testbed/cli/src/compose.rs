//! A Compose file as a system. `docs/testbed/compose.md` is the reference.
//!
//! ```text
//! compose.yaml ── compose config ──► project ──► the text of a system file ──► System
//!              └─ compose build ───► images
//! ```
//!
//! Compose itself resolves variables, anchors, includes and paths, and builds. The rest of the test
//! bed knows only the system file, which the directory of a run keeps.
//!
//! | file | content |
//! |---|---|
//! | `files.rs` | which files are read |
//! | `tool.rs` | the program Compose |
//! | `project.rs` | what it prints, in the spellings of its versions |
//! | `variables.rs` | which values come from outside the file |
//! | `fields.rs` | which fields are obeyed, which are left out, and which are refused |
//! | `convert.rs` | the system file |

mod convert;
mod fields;
mod files;
mod project;
mod tool;
mod variables;

use std::collections::BTreeMap;
use std::path::PathBuf;

use parking_lot::Mutex;
use testbed::error::Error;
use testbed::notice;
use testbed::run::variables::{DOT_ENV, Variables, of_file};
use testbed::secrets;
use testbed::spec::system::{System, SystemError};

pub(crate) use self::files::is_file;
use self::project::Project;
use self::tool::Compose;
use self::variables::Written;

/// The key of our settings, at the top of a file and in a service.
const EXTENSION: &str = "x-splitbrain";

/// Why a Compose file cannot be tested. The text follows its name.
#[derive(Debug, thiserror::Error)]
enum ComposeError {
    #[error("cannot read {}: {}; correct the path", .0.display(), .1)]
    Unreadable(PathBuf, std::io::Error),
    #[error("cannot write a temporary file for Compose: {0}; set TMPDIR")]
    NoProbe(std::io::Error),
    #[error("nothing can read it; install Docker Compose")]
    NoTool,
    #[error(
        "podman-compose does not resolve all fields, such as `env_file`; install Docker Compose, \
         which also works with Podman"
    )]
    PodmanCompose,
    #[error("version 1 of Compose drops {EXTENSION} when it merges files; install a newer one")]
    DropsExtensions,
    #[error("it has `{0}`, which a run cannot obey; test a file without that")]
    RefusedInFile(String),
    #[error("`{command}` fails; correct that first:{output}")]
    Tool { command: String, output: String },
    #[error("{0}; correct that field")]
    Invalid(String),
    #[error("it has no service that would start; add one, or set COMPOSE_PROFILES")]
    NoService,
    #[error(
        "{service} has {what}, which a run cannot obey; remove it, or if it does not matter, add \
         `{EXTENSION}: {{ ignore: [{ignored}] }}` to the service"
    )]
    Refused { service: String, what: String, ignored: String },
}

/// Reads a Compose file, and builds its images, unless this process has done so.
pub(crate) fn system(file: &str) -> Result<System, Error> {
    static TEXTS: Mutex<BTreeMap<String, (String, Variables)>> = Mutex::new(BTreeMap::new());

    let in_file = |why: &dyn std::fmt::Display| Error::Usage(format!("{file}: {why}"));
    let paths = files::paths(file).map_err(|error| in_file(&error))?;
    let path = &paths[0];
    let name = path.file_stem().unwrap_or_default().to_string_lossy();

    // The lines of the generated text would mean nothing to the user.
    let parse = |text: &str, variables: &Variables| {
        let parsed = System::parse_in(path.parent(), &name, file, text);
        let mut system = parsed.map_err(|error| match error {
            SystemError::Line(error) => in_file(&error.problem),
            other => other.into(),
        })?;
        system.variables.clone_from(variables);
        Ok::<_, Error>(system)
    };

    let mut texts = TEXTS.lock();
    if let Some((text, variables)) = texts.get(file) {
        return parse(text, variables);
    }

    let compose = Compose::find(&paths).map_err(|error| in_file(&error))?;
    let written = Written::in_files(&paths);

    // An error of Compose may quote a value.
    let used = secrets::environment().filter(|(name, _)| written.names.contains(name));
    secrets::note_variables(used.chain(of_file(&path.with_file_name(DOT_ENV))));

    let (project, resolved) = compose.config(&written.names).map_err(|error| in_file(&error))?;
    let variables = written.variables(&project, resolved);
    note_secrets(&project, &written, &variables);

    let text = convert::system_file(&project, &variables).map_err(|error| in_file(&error))?;
    let system = parse(&text, &variables)?;
    note_left_out(&project);
    compose.build(&project).map_err(|error| in_file(&error))?;

    texts.insert(file.to_owned(), (text, variables));
    Ok(system)
}

/// Names the fields that could change what a service does under Docker, but not in a run.
fn note_left_out(project: &Project) {
    let services = project.services.iter().filter(|(_, service)| !service.left_out.is_empty());
    let named =
        services.map(|(name, service)| format!("{} of {name}", service.left_out.join(", ")));
    let named = Vec::from_iter(named);
    if !named.is_empty() {
        notice!("note: a run leaves out {}", named.join("; "));
    }
}

/// Keeps the values from outside, and the files of all `secrets`, out of all output.
fn note_secrets(project: &Project, written: &Written, variables: &Variables) {
    // A service often has its own name as its password, and all output needs that name.
    secrets::note_public(project.services.keys().cloned());
    secrets::note_variables(variables.clone());

    // A short value is masked only after its name, and a service may have it under another one.
    let entries = project.services.values().flat_map(|service| service.environment.clone());
    let stated = entries.filter_map(|(name, value)| Some((name, value?)));
    secrets::note_variables(stated.filter(|(name, value)| {
        written.refers(name) && variables.values().any(|own| own == value)
    }));

    secrets::note_variables(project.secrets.iter().filter_map(|(name, source)| {
        let content = std::fs::read_to_string(source.file.as_ref()?).ok()?;
        Some((name.to_uppercase(), content.trim_end().to_owned()))
    }));
}
