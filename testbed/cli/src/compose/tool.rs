//! Runs the program Compose.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use checker::text::{printable, quoted};
use serde::Deserialize;
use serde_json::{Value, json};
use tempfile::NamedTempFile;
use testbed::notice;
use testbed::run::redaction::masked;
use testbed::run::variables::{DOT_ENV, Variables};

use super::project::Project;
use super::{ComposeError, EXTENSION};

/// The ways to call it, the usual one first.
const PROGRAMS: [&[&str]; 3] =
    [&["docker", "compose"], &["docker-compose"], &["podman", "compose"]];

/// Number of the last lines of its output that an error shows.
const LINES_SHOWN: usize = 15;

/// A service that we add to the file, so that Compose prints the values of some variables.
const PROBE: &str = "splitbrain-variables";

/// The variables of the services, as text. Version 1 prints `12e45` without quotes, and a plain
/// reading would take that for a number.
#[derive(Deserialize)]
struct Environments {
    services: BTreeMap<String, Environment>,
}

#[derive(Deserialize)]
struct Environment {
    environment: Option<BTreeMap<String, Option<String>>>,
}

/// Compose with some files. Each changes those before it.
pub(super) struct Compose<'a> {
    program: &'static [&'static str],
    files: &'a [PathBuf],
    /// Their texts.
    texts: Vec<String>,
}

impl<'a> Compose<'a> {
    pub(super) fn find(files: &'a [PathBuf]) -> Result<Self, ComposeError> {
        let read = |file: &PathBuf| {
            user_files::read_text(file)
                .map_err(|error| ComposeError::Unreadable(file.clone(), error))
        };
        let texts = files.iter().map(read).collect::<Result<_, _>>()?;

        let mut error = ComposeError::NoTool;
        for program in PROGRAMS {
            let version = Command::new(program[0]).args(&program[1..]).arg("version").output();
            let Some(version) = version.ok().filter(|output| output.status.success()) else {
                continue;
            };
            if !String::from_utf8_lossy(&version.stdout).contains("podman-compose version") {
                return Ok(Self { program, files, texts });
            }
            error = ComposeError::PodmanCompose;
        }
        Err(error)
    }

    /// The file as Compose understands it, and the values that Compose has for some variables.
    pub(super) fn config(
        &self,
        names: &BTreeSet<String>,
    ) -> Result<(Project, Variables), ComposeError> {
        let printed = self.run(None, &["config"])?;
        let mut config: Value = serde_norway::from_str(&printed).map_err(invalid)?;
        let as_text: Environments = serde_norway::from_str(&printed).map_err(invalid)?;
        for (name, service) in as_text.services {
            config["services"][name]["environment"] = json!(service.environment);
        }
        let mut config = unescaped(config);

        // Version 1 leaves out the extensions at the top.
        if let Some(fields) =
            config.as_object_mut().filter(|fields| !fields.contains_key(EXTENSION))
        {
            let written: Value = serde_norway::from_str(&self.texts[0]).unwrap_or_default();
            fields.extend(written.get(EXTENSION).map(|own| (EXTENSION.to_owned(), own.clone())));
        }

        let project = Project::new(config, self.files[0].parent().unwrap_or(&self.files[0]))?;
        let has_extension = self.texts.iter().any(|text| text.contains(EXTENSION));
        if project.is_of_version_1() && self.files.len() > 1 && has_extension {
            return Err(ComposeError::DropsExtensions);
        }
        Ok((project, self.values(names)?))
    }

    /// Asks Compose for the values of some variables. That is a call of its own, since version 1
    /// drops the extensions of a service when it merges two files.
    fn values(&self, names: &BTreeSet<String>) -> Result<Variables, ComposeError> {
        // Without a `.env`, Compose has only our environment.
        let is_set = |name: &String| Some((name.clone(), std::env::var(name).ok()?));
        if !self.files[0].with_file_name(DOT_ENV).exists() && !Path::new(DOT_ENV).exists() {
            return Ok(names.iter().filter_map(is_set).collect());
        }

        let addition = json!({ "services": { PROBE: { "image": PROBE, "environment": names } } });
        let mut probe = NamedTempFile::with_suffix(".yaml").map_err(ComposeError::NoProbe)?;
        write!(probe, "{addition}").map_err(ComposeError::NoProbe)?;

        let printed = self.run(Some(probe.path()), &["config"])?;
        let mut all: Environments = serde_norway::from_str(&printed).map_err(invalid)?;
        let values = all.services.remove(PROBE).and_then(|probe| probe.environment);
        let unescaped = |(name, value): (String, Option<String>)| {
            Some((name, unescaped(json!(value?)).as_str()?.to_owned()))
        };
        Ok(values.into_iter().flatten().filter_map(unescaped).collect())
    }

    /// Builds the images that have a `build`, so that a run tests the present code.
    pub(super) fn build(&self, project: &Project) -> Result<(), ComposeError> {
        let built = project.services.iter().filter(|(_, service)| service.build.is_some());
        let mut names = Vec::from_iter(built.map(|(name, _)| name.as_str()));

        // Several builds of one name would race for it.
        names.sort_by_key(|name| project.image_of(name));
        names.dedup_by_key(|name| project.image_of(name));

        if !names.is_empty() {
            notice!("building {}", names.join(", "));
            self.run(None, &[&["build"], &names[..]].concat())?;
        }
        Ok(())
    }

    /// Returns what a subcommand prints. `addition` is a further file, which no error shows.
    fn run(&self, addition: Option<&Path>, arguments: &[&str]) -> Result<String, ComposeError> {
        let files = Vec::from_iter(self.files.iter().map(|file| file.to_string_lossy()));
        let flags = Vec::from_iter(files.iter().flat_map(|file| ["-f", file]));
        let words = [self.program, &flags, arguments].concat();
        let failed = |output: String| {
            let lines = Vec::from_iter(output.lines().filter(|line| !line.trim().is_empty()));
            let last = lines[lines.len().saturating_sub(LINES_SHOWN)..].iter();
            let output = String::from_iter(last.map(|line| format!("\n| {}", printable(line))));
            let command = Vec::from_iter(words.iter().map(|word| quoted(word))).join(" ");
            ComposeError::Tool { command, output: masked(&output) }
        };

        let mut command = Command::new(words[0]);
        command.args(&words[1..words.len() - arguments.len()]);
        if let Some(addition) = addition {
            command.arg("-f").arg(addition);
        }
        let output = command.args(arguments).stdin(Stdio::null()).output();
        let output = output.map_err(|error| failed(error.to_string()))?;
        let [stdout, stderr] = [&output.stdout, &output.stderr]
            .map(|bytes| String::from_utf8_lossy(bytes).into_owned());
        if !output.status.success() {
            return Err(failed(stdout + &stderr));
        }

        // An unset variable becomes an empty text, and Compose only warns of that.
        for warning in
            stderr.lines().filter(|line| arguments == ["config"] && line.contains("variable"))
        {
            notice!("warning: Compose says: {}", printable(warning));
        }
        Ok(stdout)
    }
}

/// Compose prints a file that it could read again, with each `$` doubled.
fn unescaped(value: Value) -> Value {
    match value {
        Value::String(text) => text.replace("$$", "$").into(),
        Value::Array(items) => items.into_iter().map(unescaped).collect(),
        Value::Object(fields) => {
            fields.into_iter().map(|(name, value)| (name, unescaped(value))).collect()
        }
        other => other,
    }
}

fn invalid(error: serde_norway::Error) -> ComposeError {
    ComposeError::Invalid(error.to_string())
}
