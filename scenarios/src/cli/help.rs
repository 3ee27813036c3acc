//! The top-level `--help`, which groups the commands by task.
//!
//! clap lists all commands under one heading. This module writes that list itself, with the names
//! and summaries of clap's definitions.

use clap::Command;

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
    Group { heading: "Set up", commands: &["completions"] },
];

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

    /// clap does not wrap the text of a template.
    #[test]
    fn summaries_fit_in_80_columns() {
        for line in groups(&Arguments::command().styles(Styles::plain())).lines() {
            assert!(line.len() <= 80, "{line}");
        }
    }
}
