//! What a Dockerfile says about running its image. Nothing is built.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::{fs, io};

use super::service::Build;
use super::variables::{Environment, Variables};

/// A stage of a Dockerfile. What it inherits from a registry is unknown.
#[derive(Clone, Default)]
pub(crate) struct Image {
    /// The image of a registry on which it is built.
    pub(crate) base: String,
    pub(crate) entrypoint: Vec<String>,
    pub(crate) command: Vec<String>,
    pub(crate) environment: Environment,
    pub(crate) working_dir: PathBuf,
    pub(crate) port: Option<u16>,
    /// As `test` in a Compose file.
    pub(crate) healthcheck: Vec<String>,
    /// The sources of its files and directories, by their paths in the image.
    pub(crate) copies: BTreeMap<PathBuf, PathBuf>,
}

impl Image {
    /// Reads the stage that a build selects.
    pub(crate) fn read(build: &Build, context: &Path) -> io::Result<Self> {
        let file = context.join(build.dockerfile.as_deref().unwrap_or("Dockerfile"));
        let text = build.dockerfile_inline.clone().map_or_else(|| fs::read_to_string(file), Ok)?;

        let mut arguments = Environment::new();
        let mut stages = BTreeMap::new();
        let mut stage = None;
        let mut image = Self::default();
        let mut has_own_command = false;
        for line in instructions(&text) {
            let Some((keyword, rest)) = line.split_once(char::is_whitespace) else { continue };
            let rest = rest.trim();
            let values = arguments.clone().into_iter().chain(image.environment.clone()).collect();
            let mut variables = Variables { values, ..Variables::default() };
            let words = serde_json::from_str(rest).ok().or_else(|| shlex::split(rest));
            let words =
                Vec::from_iter(words.iter().flatten().map(|word| variables.substitute(word)));

            match keyword.to_uppercase().as_str() {
                "FROM" if stage.is_some() && stage == build.target => break,
                "FROM" => {
                    stages.extend(stage.map(|name| (name, image)));
                    let mut operands = words.into_iter().filter(|word| !word.starts_with("--"));
                    let base = operands.next().unwrap_or_default();
                    image = stages.get(&base).cloned().unwrap_or(Self { base, ..Self::default() });
                    stage = operands.nth(1);
                    has_own_command = false;
                }
                "ARG" => {
                    for word in &words {
                        let (name, default) = word.split_once('=').unwrap_or((word, ""));
                        let given = build.args.get(name).cloned().flatten();
                        arguments.entry(name.to_owned()).or_insert(given.unwrap_or(default.into()));
                    }
                }
                "CMD" => {
                    image.command = command(rest);
                    has_own_command = true;
                }
                "ENTRYPOINT" => {
                    image.entrypoint = command(rest);
                    if !has_own_command {
                        image.command.clear();
                    }
                }
                "HEALTHCHECK" => {
                    let test = rest.split_once("CMD").map(|(_, test)| command(test.trim()));
                    let test = test.map(|words| [vec!["CMD".to_owned()], words].concat());
                    image.healthcheck = test.unwrap_or_default();
                }
                "ENV" => image.set_variables(&words),
                "WORKDIR" => image.working_dir = image.path(&words.join(" ")),
                "EXPOSE" => {
                    let port = |word: &String| word.trim_end_matches("/tcp").parse().ok();
                    image.port = image.port.or(words.iter().find_map(port));
                }
                "COPY" | "ADD" => image.copy(&words, context),
                _ => {}
            }
        }
        Ok(image)
    }

    /// Makes a path in the image absolute.
    pub(crate) fn path(&self, path: &str) -> PathBuf {
        Path::new("/").join(&self.working_dir).join(path).components().collect()
    }

    fn set_variables(&mut self, words: &[String]) {
        match words {
            [name, value @ ..] if !name.contains('=') => {
                self.environment.insert(name.clone(), value.join(" "));
            }
            _ => {
                let pairs = words.iter().filter_map(|word| word.split_once('='));
                self.environment.extend(pairs.map(|(name, value)| (name.into(), value.into())));
            }
        }
    }

    fn copy(&mut self, words: &[String], context: &Path) {
        let Some((target, sources)) = words.split_last() else { return };
        if sources.iter().any(|word| word.starts_with("--from")) {
            return;
        }

        // Whether another target is a directory depends on the base image, so its name must tell.
        let is_dir = target.ends_with(['/', '.'])
            || target.ends_with(".d")
            || target.ends_with("/bin")
            || self.path(target) == self.working_dir;
        for source in sources.iter().filter(|word| !word.starts_with("--")) {
            let source = context.join(source.trim_start_matches('/'));
            let mut target = self.path(target);
            if is_dir && !source.is_dir() {
                target.extend(source.file_name());
            }
            self.copies.insert(target, source);
        }
    }
}

/// The words of a command, which is a JSON list or a line for the shell.
fn command(text: &str) -> Vec<String> {
    serde_json::from_str(text).unwrap_or_else(|_| ["sh", "-c", text].map(str::to_owned).into())
}

/// Each instruction on one line, without comments and here-documents.
fn instructions(text: &str) -> Vec<String> {
    let mut lines = text.lines().filter(|line| !line.trim_start().starts_with('#'));

    let mut instructions = Vec::new();
    while let Some(first) = lines.next() {
        let mut instruction = first.trim().to_owned();
        while instruction.ends_with('\\') {
            instruction.pop();
            instruction += lines.next().unwrap_or_default().trim_end();
        }

        for word in instruction.split_whitespace().filter_map(|word| word.strip_prefix("<<")) {
            let end = word.trim_matches(['-', '"', '\'']);
            if end.starts_with(char::is_alphabetic) {
                lines.find(|line| line.trim() == end);
            }
        }
        instructions.push(instruction);
    }
    instructions
}
