//! The output and the exit code of `doctor`.

use checker::text::wrapped;
use serde::Serialize;
use testbed::problem::listed;

use super::probe::{Diagnosis, Status};
use super::remedy::Remedy;

/// Width of the text, in columns. The commands of remedies are never wrapped.
const WIDTH: usize = 100;

#[derive(Serialize)]
pub(super) struct Report {
    pub(super) features: Vec<Check>,
    pub(super) systems: Vec<Check>,
    pub(super) remedies: Vec<Remedy>,
}

/// A feature or a system, with the result of its probe.
#[derive(Serialize)]
pub(super) struct Check {
    pub(super) name: String,
    /// Whether it counts for the exit code.
    pub(super) required: bool,
    #[serde(flatten)]
    pub(super) diagnosis: Diagnosis,
}

impl Report {
    pub(super) fn exit_code(&self) -> u8 {
        self.conclusion().0
    }

    pub(super) fn text(&self) -> String {
        let mut paragraphs = vec![
            String::from_iter(self.features.iter().map(Check::row)),
            String::from_iter(self.systems.iter().map(Check::row)),
        ];

        for Remedy { advice, commands } in &self.remedies {
            let commands = commands.iter().map(|command| format!("    {command}\n"));
            paragraphs.push(wrapped(advice, "", WIDTH) + "\n" + &String::from_iter(commands));
        }

        paragraphs.push(self.conclusion().1 + "\n");
        paragraphs.join("\n")
    }

    /// The exit code, and the sentence that explains it.
    fn conclusion(&self) -> (u8, String) {
        let required = || self.features.iter().chain(&self.systems).filter(|check| check.required);
        let names_with = |status| {
            let checks = required().filter(|check| check.diagnosis.status == status);
            Vec::from_iter(checks.map(|check| &check.name))
        };

        let failed = names_with(Status::No);
        let unknown = names_with(Status::Unknown);
        if !failed.is_empty() {
            (1, format!("Not ready for {}.", listed(failed)))
        } else if !unknown.is_empty() {
            (3, format!("Could not check {}.", listed(unknown)))
        } else {
            (0, format!("Ready for {}.", listed(required().map(|check| &check.name))))
        }
    }
}

impl Check {
    fn row(&self) -> String {
        let Diagnosis { status, detail } = &self.diagnosis;
        let word = match status {
            Status::Ok => "ok",
            Status::Limited => "limited",
            Status::Unknown => "unknown",
            Status::No => "no",
        };
        let head = format!("{:<16} {word:<8}", self.name);
        let detail = wrapped(detail, &" ".repeat(head.len()), WIDTH);

        // A version can be long, and only its beginning matters.
        let shown = match detail.split_once('\n') {
            Some((first_line, _)) if *status == Status::Ok => first_line,
            _ => &detail,
        };
        format!("{head}{}\n", shown.trim_start())
    }
}
