//! The scripts that a run would start must be able to run.

use std::path::Path;

use testbed::script::{WindowsScript, check_command, check_words};
use testbed::spec::scenario::Scenario;
use testbed::spec::system::{Description, Probe, Role, Template};

/// Checks the commands of the system files, of `--bin`, and the one after `--`.
pub(super) fn check(scenario: &Scenario) -> Result<(), WindowsScript> {
    let here = Path::new(".");

    for scope in scenario.topology().scopes() {
        for command in commands(scope.variant) {
            // The other placeholders name nothing among the user's files.
            let value = |name: &str| Some(scope.parameter(name).unwrap_or(format!("{{{name}}}")));
            check_command(&command.render(value), scope.dir())?;
        }
    }

    if let Some(node) = scenario.system().node_command() {
        let arguments = node.arguments.iter().map(String::as_str);
        check_words(node.path.to_str().into_iter().chain(arguments), here)?;
    }
    if let Some(command) = scenario.command() {
        check_words(command.words.iter().map(String::as_str), here)?;
        for path in command.templates.iter().flat_map(|templates| templates.paths()) {
            check_words([path].into_iter(), here)?;
        }
    }
    Ok(())
}

/// The shell commands of a system that see the user's files.
fn commands(system: &Description) -> Vec<&Template> {
    let own = [&system.setup, &system.bootstrap, &system.client().run];
    let mut commands = Vec::from_iter(own.into_iter().flatten());
    commands.extend(system.process.iter().chain(&system.observer).map(|process| &process.run));
    for (_, action) in system.actions.entries() {
        commands.extend(action.run.iter().chain(&action.heal));
    }

    let own = [&system.probe.ready, &system.probe.settled, &system.probe.last];
    let mut probes = Vec::from_iter(own.into_iter().flatten());
    for (_, role) in system.roles.entries() {
        if let Role::Probe(probe) = role {
            probes.push(probe);
        }
    }

    let parts = system.kinds.entries().chain(system.services.entries());
    for (_, part) in parts.filter(|(_, part)| part.image.is_none()) {
        commands.extend(part.commands().chain(&part.setup).chain(&part.init));
        probes.extend(&part.ready);
    }

    probes.retain(|probe| probe.is_command());
    commands.extend(probes.into_iter().flat_map(Probe::templates));
    commands
}
