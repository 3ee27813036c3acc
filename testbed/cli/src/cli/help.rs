//! The top-level `--help`, which groups the commands by task.
//!
//! clap lists all commands under one heading. This module writes that list itself, with the names
//! and summaries of clap's definitions.

use clap::{Arg, Command};

use super::Simulator;

/// The commands for one task. Those that a program lacks or hides are left out of its help.
struct Group {
    heading: &'static str,
    commands: &'static [&'static str],
}

const GROUPS: [Group; 7] = [
    Group { heading: "Test a system", commands: &["run", "test", "soak", "merge"] },
    Group { heading: "Understand a failure", commands: &["replay", "shrink", "repeats"] },
    Group { heading: "Check a recorded history", commands: &["check", "report", "convert"] },
    Group { heading: "Try a cluster by hand", commands: &["up", "exec", "down"] },
    Group { heading: "Look things up", commands: &["list", "show", "explain"] },
    Group { heading: "Learn", commands: &["demo", "project"] },
    Group { heading: "Set up", commands: &["doctor", "init", "schema", "completions"] },
];

/// The flags that need real programs. A simulator hides them, but parses them to explain that.
const OF_PROGRAMS: [&str; 12] = [
    "system",
    "backend",
    "upgrade",
    "keep-data",
    "until",
    "pcap",
    "calls",
    "bisect",
    "forks",
    "without",
    "faults",
    "crash-points",
];

/// Adapts the help of `splitbrain` to a program with a simulator.
pub(super) fn of_simulator(program: Command, simulator: &dyn Simulator) -> Command {
    let name = program.get_name().to_owned();
    program
        .about("Run fault scenarios in the simulator; without a command, the whole suite")
        .mut_args(|flag| flag_of_simulator("run", flag))
        .mut_subcommands(|command| {
            let name = command.get_name().to_owned();
            command.mut_args(|flag| flag_of_simulator(&name, flag))
        })
        .mut_subcommand("demo", |demo| demo.hide(false))
        .mut_subcommand("list", |list| list.about("List the built-in scenarios"))
        .mut_subcommands(|command| match simulator.example(command.get_name()) {
            Some(arguments) => with_example(command, &name, arguments),
            None => command,
        })
}

/// Adapts one flag of a command.
fn flag_of_simulator(command: &str, flag: Arg) -> Arg {
    match (command, flag.get_long().unwrap_or_default()) {
        ("run" | "replay" | "shrink" | "soak", name) if OF_PROGRAMS.contains(&name) => {
            flag.hide(true)
        }
        ("replay", "guarantee" | "jobs") => flag.hide(true), // Both belong to --bisect.
        ("run", "seeds") => flag
            .help("Run the seeds A..B, both ends included [default: 1..100, or 1..3 for a suite]"),
        ("soak", "commit") => flag.help(
            "Record this commit in findings [default: HEAD of the clone, or the version of an \
             installed program]",
        ),
        _ => flag,
    }
}

/// Replaces the example with which the description of a command ends.
fn with_example(command: Command, program: &str, arguments: &str) -> Command {
    let about = command.get_long_about().unwrap_or_default().to_string();
    let description = about.split("Example: ").next().unwrap_or_default();
    let about = format!("{description}Example: {program} {} {arguments}", command.get_name());
    command.long_about(about)
}

/// Replaces the list of commands in a program's help by the groups.
pub(super) fn grouped(program: Command) -> Command {
    let groups = groups(&program);
    let name = program.get_name();
    let header = program.get_styles().get_header();

    let template = format!(
        "{{about-with-newline}}\n\
         {{usage-heading}} {{usage}}\n\n\
         {groups}\
         `{name} help COMMAND` describes a command and its flags.\n\n\
         {header}Options:{header:#}\n\
         {{options}}{{after-help}}"
    );
    program.help_template(template)
}

/// One paragraph for each group of which the program has a command.
fn groups(program: &Command) -> String {
    let header = program.get_styles().get_header();
    let literal = program.get_styles().get_literal();
    let width = visible(program).map(|command| command.get_name().len()).max().unwrap_or(0);

    let mut text = String::new();
    for Group { heading, commands } in GROUPS {
        let mut lines = String::new();
        for &name in commands {
            if let Some(command) = visible(program).find(|command| command.get_name() == name) {
                let summary = command.get_about().unwrap_or_default();
                lines += &format!("  {literal}{name:<width$}{literal:#}  {summary}\n");
            }
        }

        if !lines.is_empty() {
            text += &format!("{header}{heading}:{header:#}\n{lines}\n");
        }
    }
    text
}

fn visible(program: &Command) -> impl Iterator<Item = &Command> {
    program.get_subcommands().filter(|command| !command.is_hide_set())
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;
    use clap::builder::Styles;

    use super::*;
    use crate::cli::Arguments;

    #[test]
    fn each_command_is_in_exactly_one_group() {
        for command in visible(&Arguments::command()) {
            let name = command.get_name();
            let listed = GROUPS.iter().flat_map(|group| group.commands);
            assert_eq!(listed.filter(|listed| **listed == name).count(), 1, "{name}");
        }
    }

    #[test]
    #[cfg(not(madsim))]
    fn groups_name_only_commands_that_exist() {
        let program = Arguments::command();
        for name in GROUPS.iter().flat_map(|group| group.commands) {
            assert!(program.find_subcommand(name).is_some(), "{name}");
        }
    }

    #[test]
    fn hidden_commands_and_empty_groups_are_left_out() {
        let program = Command::new("small")
            .styles(Styles::plain())
            .subcommand(Command::new("run").about("Run it"))
            .subcommand(Command::new("demo").hide(true));
        assert_eq!(groups(&program), "Test a system:\n  run  Run it\n\n");
    }

    #[test]
    fn another_example_keeps_the_description() {
        let soak = Arguments::command().find_subcommand("soak").unwrap().clone();
        let about = with_example(soak, "sim", "--for 1s").get_long_about().unwrap().to_string();
        assert!(about.ends_with("each one\n\nExample: sim soak --for 1s"), "{about}");
    }

    /// clap does not wrap the text of a template.
    #[test]
    fn summaries_fit_in_80_columns() {
        for line in groups(&Arguments::command().styles(Styles::plain())).lines() {
            assert!(line.len() <= 80, "{line}");
        }
    }
}
