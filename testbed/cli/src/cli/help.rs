//! The layout of the help: commands are grouped by task, and `-h` has only the common flags.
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

const GROUPS: [Group; 4] = [
    Group { heading: "Test a system", commands: &["init", "soak", "run", "test", "check"] },
    Group { heading: "Understand a failure", commands: &["replay", "shrink", "explain"] },
    Group { heading: "Check your set-up", commands: &["doctor", "repeats", "cluster"] },
    Group { heading: "Learn", commands: &["demo", "project"] },
];

/// The flags that `-h` shows for a command with many. `--help` shows all.
const COMMON_FLAGS: [(&str, &str); 8] = [
    ("soak", "system bin workload set nodes faults for fail-fast seed"),
    ("run", "system bin workload set nodes seed runs"),
    ("test", "bin workload nodes faults time-limit seed runs"),
    ("check", "model consistency set out json"),
    ("replay", "system bin seed around report until bisect"),
    ("shrink", "system bin seed check out"),
    ("repeats", "system bin workload set seed runs"),
    ("up", "system set nodes backend"),
];

/// The flags that `test` has only because Maelstrom has them, or its challenges need them.
const OF_MAELSTROM: &str = "node-count nodes-file time-limit rate concurrency latency latency-dist \
                            nemesis-interval topology key-count max-txn-length max-writes-per-key \
                            consistency-models strict availability max-msgs-per-op \
                            max-median-latency max-latency log-stderr log-net-send log-net-recv";

/// The flags that need real programs. A simulator hides them, but parses them to explain that.
const OF_PROGRAMS: [&str; 11] = [
    "system",
    "backend",
    "upgrade",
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
        ("replay", "check" | "jobs") => flag.hide(true), // Both belong to --bisect.
        ("replay", "keep") => flag.hide(true),           // Simulated nodes have no files.
        ("run", "keep") => flag.help("With `all`, also save the runs that pass"),
        ("run", "matrix") => flag.hide(false),
        ("run", "runs") => {
            flag.help("Make N runs, with consecutive seeds [default: 100, or 3 for a suite]")
        }
        (_, "variant") => flag.visible_alias("fencing"),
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

/// Hides the rare flags of each command from `-h`, and lists those of Maelstrom apart.
pub(super) fn shortened(command: Command) -> Command {
    let name = command.get_name().to_owned();
    let common = COMMON_FLAGS.iter().find(|(known, _)| *known == name).map(|(_, flags)| *flags);

    command.mut_subcommands(shortened).mut_args(|flag| {
        let Some(long) = flag.get_long() else { return flag };
        let is_in = |flags: &str| flags.split(' ').any(|listed| listed == long);
        let is_fencing = flag.get_visible_aliases().is_some_and(|names| names.contains(&"fencing"));
        let is_rare = common.is_some_and(|common| !is_in(common)) && !is_fencing;

        if name == "test" && is_in(OF_MAELSTROM) {
            return flag.hide(false).hide_short_help(is_rare).help_heading("Maelstrom's options");
        }
        flag.hide_short_help(is_rare)
    })
}

/// Replaces the list of commands in a program's help by the groups.
pub(super) fn grouped(program: Command) -> Command {
    let groups = groups(&program);
    let name = program.get_name();

    let template = format!(
        "{{about-with-newline}}\n\
         {{usage-heading}} {name} [COMMAND]\n\n\
         {groups}\
         `{name} help COMMAND` describes a command and all its flags."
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
    use std::collections::BTreeSet;

    use clap::CommandFactory as _;
    use clap::builder::Styles;

    use super::*;
    use crate::cli::{Arguments, parser};

    /// A command and all its listed subcommands.
    fn with_subcommands(command: &Command) -> Vec<Command> {
        let inner = visible(command).filter(|inner| inner.get_name() != "help");
        inner.flat_map(with_subcommands).chain([command.clone()]).collect()
    }

    #[test]
    fn there_are_few_commands_and_flags() {
        let mut program = parser(None);
        program.build();
        assert!(visible(&program).filter(|command| command.get_name() != "help").count() <= 12);

        let mut flags = BTreeSet::new();
        for command in with_subcommands(&program) {
            let listed = command.get_arguments().filter(|flag| !flag.is_hide_set());
            let own = listed.filter(|flag| flag.get_help_heading().is_none());
            flags.extend(own.filter_map(|flag| flag.get_long().map(str::to_owned)));
        }
        assert!(flags.len() <= 55, "{} flags: {flags:?}", flags.len());
    }

    #[test]
    fn short_help_fits_on_a_screen() {
        let mut program = parser(None).term_width(100);
        program.build();
        for mut command in with_subcommands(&program) {
            let help = command.render_help().to_string();
            assert!(help.lines().count() <= 25, "{help}");
        }
    }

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
        assert!(about.ends_with("all findings.\n\nExample: sim soak --for 1s"), "{about}");
    }

    /// clap does not wrap the text of a template.
    #[test]
    fn summaries_fit_in_80_columns() {
        for line in groups(&Arguments::command().styles(Styles::plain())).lines() {
            assert!(line.len() <= 80, "{line}");
        }
    }
}
