//! What Docker would run for a service: its image, with the changes of the Compose file.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use testbed::paths;

use crate::init::compose::{Environment, Image, Project, Service, Words};
use crate::init::draft::Section;

pub(super) struct Container<'a> {
    pub(super) project: &'a Project,
    pub(super) service: &'a Service,
    /// The directory from which the project builds the image, if it does.
    pub(super) context: Option<PathBuf>,
    pub(super) image: Image,
    /// The entrypoint and the command.
    pub(super) words: Vec<String>,
    pub(super) environment: Environment,
    pub(super) port: Option<u16>,
    /// The sources of bind mounts, secrets and configs, by their paths in the container.
    pub(super) mounts: BTreeMap<PathBuf, PathBuf>,
    /// The directory of the system file.
    system_dir: &'a Path,
}

impl<'a> Container<'a> {
    /// Marks the files that cannot be read in `section`.
    pub(super) fn new(
        project: &'a Project,
        service: &'a Service,
        system_dir: &'a Path,
        section: &mut Section,
    ) -> Self {
        // A worker often runs the image that another service builds.
        let alike = project
            .services
            .iter()
            .filter(|other| other.image.is_some() && other.image == service.image);
        let build = [service].into_iter().chain(alike).find_map(|other| other.build.as_ref());
        let context = build.map(|build| project.dir.join(&build.context));

        let image = match build.zip(context.as_ref()) {
            None => Image { base: service.image.clone().unwrap_or_default(), ..Image::default() },
            Some((build, context)) => Image::read(build, context).unwrap_or_else(|error| {
                section.note(format!("The Dockerfile was not read: {error}."));
                Image::default()
            }),
        };

        // A new entrypoint drops the command of the image.
        let command = service.command.clone().map(|command| command.0);
        let words = match &service.entrypoint {
            Some(Words(own)) => [own.clone(), command.unwrap_or_default()].concat(),
            None => [image.entrypoint.clone(), command.unwrap_or(image.command.clone())].concat(),
        };

        // Another program in the same image need not listen.
        let is_default = service.command.is_none() && service.entrypoint.is_none();
        let port = service.port().or(image.port.filter(|_| is_default));

        let mut environment = image.environment.clone();
        environment.extend(own_environment(project, service, section));
        let mounts = mounts(project, service, section);
        Self { project, service, context, image, words, environment, port, mounts, system_dir }
    }

    /// The name of the image, without registry, publisher, tag and digest.
    pub(super) fn image_name(&self) -> &str {
        let last = self.image.base.rsplit('/').next().unwrap_or_default();
        last.split([':', '@']).next().unwrap_or_default()
    }

    /// What a path of the container is on this machine.
    pub(super) fn source_of(&self, path: &Path) -> Option<PathBuf> {
        [&self.mounts, &self.image.copies].into_iter().find_map(|sources| {
            // Of the paths that contain another, the longest is sorted last.
            let (target, source) = sources.iter().rfind(|(target, _)| path.starts_with(target))?;
            Some(source.join(path.strip_prefix(target).ok()?).components().collect())
        })
    }

    /// The text of a file of the container.
    pub(super) fn read(&self, path: &str) -> Option<String> {
        fs::read_to_string(self.source_of(&self.image.path(path))?).ok()
    }

    /// A path of this machine, from the directory of the system file.
    pub(super) fn relative(&self, path: &Path) -> String {
        let relative = paths::relative(path, self.system_dir);
        if relative == Path::new("") { ".".to_owned() } else { relative.display().to_string() }
    }
}

/// The variables of `env_file` and `environment`.
fn own_environment(project: &Project, service: &Service, section: &mut Section) -> Environment {
    let mut variables = project.variables.clone();
    let mut environment = Environment::new();
    for file in &service.env_file {
        match fs::read_to_string(project.dir.join(&file.path)) {
            Ok(text) => environment.extend(variables.read_file(&text)),
            Err(_) if file.required.as_deref() == Some("false") => {}
            Err(error) => {
                section.mark(format!("cannot read {}: {error}; add its variables", file.path))
            }
        }
    }
    for name in variables.missing.difference(&project.variables.missing) {
        section.mark(format!("the variable {name} is not set; replace ${{{name}}} by its value"));
    }

    for (name, value) in &service.environment {
        if let Some(value) = value.as_ref().or(project.variables.values.get(name)) {
            environment.insert(name.clone(), value.clone());
        } else {
            section.note(format!("{name} has no value, and stays unset."));
            environment.remove(name);
        }
    }
    environment
}

fn mounts(
    project: &Project,
    service: &Service,
    section: &mut Section,
) -> BTreeMap<PathBuf, PathBuf> {
    let mut mounts = BTreeMap::new();
    for volume in service.volumes.iter().filter(|volume| volume.is_bind()) {
        let source = match volume.source.strip_prefix("~/").zip(std::env::home_dir()) {
            Some((path, home)) => home.join(path),
            None => project.dir.join(&volume.source),
        };
        mounts.insert(Path::new(&volume.target).components().collect(), source);
    }

    for (dir, files) in [("/run/secrets", &service.secrets), ("/", &service.configs)] {
        for file in files {
            let name = if file.target.is_empty() { &file.source } else { &file.target };
            if let Some(source) = project.files.get(&file.source) {
                mounts.insert(Path::new(dir).join(name), source.clone());
            } else {
                section.mark(format!("{} has no `file`; pass its content on", file.source));
            }
        }
    }
    mounts
}
