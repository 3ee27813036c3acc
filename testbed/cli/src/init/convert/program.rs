//! Runs the command of a container on this machine.
//!
//! Its code and its config are found through the mounts and the `COPY` instructions. Its named
//! volumes move to the node's disk, where faults reach them.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use testbed::installed::search_path;
use testbed::spec::system::Template;

use super::container::Container;
use super::{is_among, shell};
use crate::init::draft::Section;

/// The variable of a script that has the directory of the system file.
const ROOT: &str = "$root";

/// Variables that describe the file system of an image.
const OF_IMAGE: &str = "PATH HOME VIRTUAL_ENV GOPATH GOCACHE GOMODCACHE CARGO_HOME JAVA_HOME";

/// Words in the names of services that usually run once.
const OF_JOBS: &str = "migrate migration migrations migrator seed init setup test tests e2e";

pub(super) struct Program<'a> {
    container: &'a Container<'a>,
    /// The working directory, on this machine.
    dir: PathBuf,
    /// What replaces the paths of the container, inside double quotes.
    paths: BTreeMap<String, String>,
}

impl<'a> Program<'a> {
    pub(super) fn new(container: &'a Container<'a>) -> Self {
        let Container { service, image, .. } = container;
        let inner_dir = image.path(service.working_dir.as_deref().unwrap_or_default());
        let dir = container.source_of(&inner_dir).filter(|dir| dir.is_dir());
        let dir = dir.or(container.context.clone()).unwrap_or(container.project.dir.clone());

        let mut paths = BTreeMap::new();
        for (target, source) in
            image.copies.iter().chain(&container.mounts).chain([(&inner_dir, &dir)])
        {
            let source = format!("{ROOT}/{}", shell::in_quotes(&container.relative(source)));
            paths.insert(target.display().to_string(), source.trim_end_matches("/.").to_owned());
        }
        for volume in service.volumes.iter().filter(|volume| volume.holds_data()) {
            let target = volume.target.trim_end_matches('/').to_owned();
            paths.insert(target, format!("{{dir}}/data/{}", shell::in_quotes(&volume.source)));
        }

        paths.retain(|target, _| target.len() > 1);
        Self { container, dir, paths }
    }

    /// Fills the table of a program that keeps running.
    pub(super) fn describe(&self, section: &mut Section) {
        let Container { service, project, port, .. } = self.container;

        // The exit of a node would count as a crash.
        let is_named_as_job = service.name.split(['-', '_']).any(|word| is_among(word, OF_JOBS));
        let is_awaited = project.services.iter().any(|other| other.awaits_exit_of(service));
        if is_awaited || (is_named_as_job && port.is_none()) {
            section.mark(
                "a node must not exit; run a job in a service's `init`, and tests after `--`",
            );
        }

        let run = self.run(section);
        self.fill(section, run);
    }

    /// Fills in what is known of an image that we do not ship.
    pub(super) fn describe_unknown(&self, section: &mut Section) {
        section.mark(format!(
            "unknown image \"{}\"; put the command of the installed program in `run`, or delete \
             this table",
            self.container.image.base
        ));
        self.fill(section, self.script(&self.container.words));
    }

    fn fill(&self, section: &mut Section, run: String) {
        let replicas = self.container.service.replicas().unwrap_or("1");
        match replicas.parse::<u32>() {
            Ok(nodes) => section.set("nodes", nodes),
            Err(_) => section.mark(format!("it has {replicas} replicas; give a number as `nodes`")),
        }
        section.set("run", run);
        self.set_ready(section);
    }

    /// Returns the script, and marks what it lacks.
    pub(super) fn run(&self, section: &mut Section) -> String {
        match self.container.words.first() {
            None => section.mark("no file names its command; put it at the end of `run`"),
            Some(program) if !self.is_installed(program) => section.mark(format!(
                "{program} is not on this machine; install or build it, or change the command"
            )),
            Some(_) => {}
        }

        let script = self.script(&self.container.words);
        self.mark_unreached_mounts(&script, section);
        script
    }

    fn is_installed(&self, program: &str) -> bool {
        if !program.contains('/') {
            return std::env::split_paths(&search_path()).any(|dir| dir.join(program).is_file());
        }
        self.dir.join(program).is_file()
            || self.container.source_of(Path::new(program)).is_some_and(|path| path.is_file())
    }

    /// Marks the mounts whose paths only the program itself can have.
    fn mark_unreached_mounts(&self, script: &str, section: &mut Section) {
        let Container { service, project, image, mounts, .. } = self.container;
        let inner_dir = image.path(service.working_dir.as_deref().unwrap_or_default());

        for (target, source) in mounts {
            let below = target.strip_prefix(&inner_dir);
            let is_in_place = self.dir.starts_with(source)
                || source == target
                || below.is_ok_and(|path| self.dir.join(path) == *source);
            let source = self.container.relative(source);
            if !is_in_place && !script.contains(&format!("{ROOT}/{source}")) {
                let target = target.display();
                section
                    .mark(format!("nothing is mounted at {target}; let it use {source} instead"));
            }
        }

        for volume in service.volumes.iter().filter(|volume| volume.holds_data()) {
            let name = &volume.source;
            let all = project.services.iter().flat_map(|other| &other.volumes);
            let is_shared = all.filter(|other| other.source == *name).count() > 1
                || service.replicas().is_some_and(|count| count != "1");

            if is_shared {
                section.mark(format!("containers share the volume {name}; let it use {{shared}}"));
            } else if !script.contains(&format!("{{dir}}/data/{name}")) {
                let target = &volume.target;
                section.mark(format!("nothing is mounted at {target}; let it use {{dir}}/data"));
            }
        }
    }

    fn set_ready(&self, section: &mut Section) {
        let test = self.healthcheck();
        let line = shell::script_of(&test).map_or_else(|| test.join(" "), str::to_owned);

        if let Some(address) = fetched_address(&line) {
            section.set("ready.http", address);
        } else if !test.is_empty() {
            section.set("ready", format!("# It runs on {{name}}.\n{}", self.script(&test)));
        } else if let Some(port) = self.container.port {
            section.set("ready.tcp", format!("{{ip}}:{port}"));
        }
    }

    fn healthcheck(&self) -> Vec<String> {
        let Container { service, image, port, .. } = self.container;

        // That of the image is for its server, and not for a worker in the same image.
        let inherited = port.is_some().then_some(&image.healthcheck);
        let test = service.healthcheck.test.as_ref().or(inherited);
        match test.and_then(|test| test.split_first()) {
            _ if service.healthcheck.disable.as_deref() == Some("true") => Vec::new(),
            Some((kind, words)) if kind == "CMD" => words.to_vec(),
            Some((kind, words)) if kind == "CMD-SHELL" => {
                vec!["sh".into(), "-c".into(), words.join(" ")]
            }
            _ => Vec::new(),
        }
    }

    /// The script that runs a command with the directory and the variables of the container.
    fn script(&self, words: &[String]) -> String {
        let mut lines = Vec::new();
        let dir = self.container.relative(&self.dir);
        if dir != "." {
            lines.push(format!("cd {} || exit", shell::word(&dir)));
        }

        // Only `env` can set a name such as `log.level`.
        let mut command = Vec::new();
        for (name, value) in &self.container.environment {
            if !shell::is_variable(name) {
                command.extend(["env".to_owned(), format!("{name}={value}")]);
            } else if !is_among(name, OF_IMAGE) {
                lines.push(format!("export {name}={}", self.word(value)));
            }
        }

        command.extend_from_slice(words);
        if let Some(script) = shell::script_of(&command) {
            lines.push(self.with_local_paths(&Template::escape(script)));
        } else {
            let words: Vec<String> = command.iter().map(|word| self.word(word)).collect();
            lines.push(format!("exec {}", words.join(" ")));
        }

        let mut script = lines.join("\n");
        for path in self.paths.values().filter(|path| !path.starts_with(ROOT)) {
            if script.contains(path) {
                script =
                    format!("[ -d {path} ] || {{ mkdir {path} && sync {{dir}}/data; }}\n{script}");
            }
        }
        if script.contains(ROOT) { format!("root=$PWD\n{script}") } else { script }
    }

    fn word(&self, text: &str) -> String {
        let escaped = shell::in_quotes(text);
        let local = self.with_local_paths(&escaped);
        if local == escaped { shell::word(text) } else { format!("\"{local}\"") }
    }

    /// Replaces the paths of the container in a text. The path in `postgres://db/app` is none.
    fn with_local_paths(&self, mut text: &str) -> String {
        let mut result = String::new();
        while let Some(slash) = text.find('/') {
            result += &text[..slash];
            text = &text[slash..];

            let can_begin = result.is_empty()
                || result.ends_with([' ', '\n', '=', '"', ':', ','])
                || result.ends_with("//");
            let is_whole = |rest: &str| {
                rest.is_empty() || rest.starts_with(['/', ' ', '\n', '"', ':', ',', ';'])
            };
            let known = self.paths.iter().rev().find_map(|(inner, local)| {
                let rest = text.strip_prefix(inner).filter(|rest| can_begin && is_whole(rest))?;
                Some((local.as_str(), rest))
            });

            let (replacement, rest) = known.unwrap_or(text.split_at(1));
            result += replacement;
            text = rest;
        }
        result + text
    }
}

/// The `http` of a probe, if a health check only asks whether a page of the container succeeds.
fn fetched_address(line: &str) -> Option<String> {
    let mut words = shlex::split(line.trim_end_matches("|| exit 1"))?;

    // Without -f, curl accepts any status.
    let is_fail_flag = |word: &String| word.starts_with('-') && word.contains('f');
    let fails = words.iter().any(is_fail_flag);
    words.retain(|word| !word.starts_with('-') && word != "/dev/null");
    let [program, url] = &words[..] else { return None };
    if !(program == "wget" || (program == "curl" && fails)) || url.contains('$') {
        return None;
    }

    let url = url.trim_start_matches("http://");
    let rest =
        ["localhost", "127.0.0.1", "0.0.0.0"].iter().find_map(|host| url.strip_prefix(host))?;
    let port = if rest.starts_with(':') { "" } else { ":80" };
    Some(format!("{{ip}}{port}{}", Template::escape(rest)))
}
