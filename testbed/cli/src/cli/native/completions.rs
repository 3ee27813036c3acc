//! The scripts with which a shell completes commands, flags and built-in names.

use std::fmt::Write as _;

use checker::Guarantee;
use clap::builder::PossibleValue;
use clap::{Arg, Command};
use clap_complete::Shell;

use crate::cli::explain::Topic;
use crate::cli::parser;

/// Generates the script for a shell.
#[expect(clippy::disallowed_methods, reason = "clap takes only static names")]
pub(super) fn script(shell: Shell) -> String {
    let mut program = listed(Box::leak(Box::new(parser(None))));
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut program, "splitbrain", &mut script);
    let mut script = String::from_utf8_lossy_owned(script);

    // The generator for fish leaves out positional arguments.
    for command in program.get_subcommands().filter(|_| shell == Shell::Fish) {
        let values = command.get_positionals().flat_map(Arg::get_possible_values);
        let names = Vec::from_iter(values.map(|value| value.get_name().to_owned())).join(" ");
        if !names.is_empty() {
            let condition = format!("__fish_seen_subcommand_from {}", command.get_name());
            let _ = writeln!(script, "complete -c splitbrain -n '{condition}' -a '{names}'");
        }
    }
    script
}

/// A copy of a command with only what its help lists, and with the names that its arguments take.
/// The generators would offer hidden flags, too.
fn listed(command: &'static Command) -> Command {
    let name = command.get_name();
    let arguments = command.get_arguments().filter(|argument| !argument.is_hide_set());
    let subcommands = command.get_subcommands().filter(|inner| !inner.is_hide_set());

    Command::new(name)
        .about(command.get_about().cloned().unwrap_or_default())
        .args(arguments.map(|argument| completed(name, argument)))
        .subcommands(subcommands.map(listed))
}

/// A copy of an argument without its rules, which may refer to hidden ones.
#[expect(clippy::disallowed_methods, reason = "clap takes only static names")]
fn completed(command: &str, argument: &'static Arg) -> Arg {
    let topics: &[Topic] = match (command, argument.get_id().as_str()) {
        ("explain", "name") => &Topic::ALL,
        (_, "scenario" | "scenarios") => &[Topic::Scenarios],
        (_, "system") => &[Topic::Systems],
        (_, "workload") => &[Topic::Workloads],
        ("run" | "soak", "faults") => &[Topic::Faults],
        (_, "check") => &[Topic::Checks],
        _ => &[],
    };
    let mut names = Vec::from_iter(topics.iter().flat_map(|topic| topic.names(None)));
    if argument.get_id() == "backend" && argument.get_possible_values().is_empty() {
        names.extend(["virtual", "real", "local", "plain", "docker"].map(str::to_owned));
    }
    if argument.get_id() == "guarantee" {
        names.extend(Guarantee::ALL.iter().map(|guarantee| guarantee.name().to_owned()));
    }
    names.retain(|name| !name.contains(' '));

    let mut values = argument.get_possible_values();
    values.retain(|value| !value.is_hide_set());
    values.extend(names.into_iter().map(|name| PossibleValue::new(&*name.leak())));

    let mut copy = Arg::new(argument.get_id())
        .short(argument.get_short())
        .help(argument.get_help().cloned().unwrap_or_default())
        .action(argument.get_action().clone())
        .last(argument.is_last_set());
    if let Some(long) = argument.get_long() {
        copy = copy.long(long);
    }
    if argument.get_action().takes_values() && !values.is_empty() {
        copy = copy.value_parser(values);
    }
    copy
}

#[cfg(test)]
mod tests {
    use std::process;

    use super::*;

    /// What bash offers at the end of a line.
    fn offered(line: &str) -> String {
        let words = Vec::from_iter(line.split(' '));
        let [.., previous, current] = words[..] else { panic!("{line}") };
        let ask = format!(
            "COMP_WORDS=({line}); COMP_CWORD={}; _splitbrain splitbrain {current} {previous}; \
             echo ${{COMPREPLY[@]}}",
            words.len() - 1
        );

        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, script(Shell::Bash) + &ask).unwrap();
        let output = process::Command::new("bash").arg(file.path()).output().unwrap();
        String::from_utf8(output.stdout).unwrap()
    }

    #[test]
    fn built_in_names_are_completed() {
        for (line, name) in [
            ("splitbrain run lead", "leader-isolated"),
            ("splitbrain soak -s red", "redis-single"),
            ("splitbrain soak --faults p", "power_loss"),
            ("splitbrain test --faults p", "power_loss"),
            ("splitbrain check --check no_", "no_lost_write"),
            ("splitbrain explain no_", "no_lost_write"),
            ("splitbrain init --example s", "shop"),
        ] {
            assert!(offered(line).split_whitespace().any(|word| word == name), "{line}");
        }
        assert_eq!(offered("splitbrain run --see"), "--seed\n");

        for shell in [Shell::Zsh, Shell::Fish] {
            assert!(script(shell).contains("leader-isolated"), "{shell}");
        }
    }
}
