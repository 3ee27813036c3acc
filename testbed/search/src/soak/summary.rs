//! What a soak has tested, in words.

use std::time::Duration;

use checker::text::{counted, seconds};
use testbed::output::report::Table;

use super::coverage::in_lines;
use super::tally::Tally;
use testbed::problem::listed;
use testbed::units::nanoseconds;

impl Tally {
    /// One line about a soak in progress.
    #[must_use]
    pub fn progress(&self) -> String {
        let faults = counted(self.fault_count() as usize, "fault");
        let mut line = format!("{}, {faults}", self.counted_runs());
        if self.found > 0 {
            line += &format!(", {} failed ({} distinct)", self.found, self.distinct.len());
        }
        line
    }

    /// Whether enough has been tested for a verdict.
    #[must_use]
    pub fn is_conclusive(&self) -> bool {
        self.counts().doubt().is_none()
    }

    /// Its part of the report.
    pub(super) fn table(&self) -> Table {
        let seeds = match self.seeds {
            None => String::new(),
            Some((low, high)) if low == high => format!(", seed {low}"),
            Some((low, high)) => format!(", seeds {low} to {high}"),
        };
        let time = clock(self.elapsed);
        let found = if self.found > 0 { format!(", {} found", self.found) } else { String::new() };

        Table {
            name: self.name.clone(),
            title: format!("{} in {time}{found}{seeds}", self.counted_runs()),
            rows: if self.runs > 0 { self.rows() } else { Vec::new() },
        }
    }

    /// What the soak has tested, and what not. A row without a title continues the one before.
    fn rows(&self) -> Vec<(&'static str, String)> {
        let mut rows = Vec::new();
        let mut row = |title, value: String| rows.push((title, value));

        let time = if self.is_real_time { "real time" } else { "virtual time" };
        row(time, clock(self.tested));
        if !self.open.is_empty() {
            row(
                "cut short",
                format!("{}, without a verdict", counted(self.open.len(), "more run")),
            );
        }
        let operations = |prefix: &str| {
            let all = self.operations.iter();
            listed(
                all.filter_map(|(name, ok)| Some(format!("{ok} {}", name.strip_prefix(prefix)?))),
            )
        };
        if self.workloads.is_empty() {
            row("ok operations", operations(""));
        }
        for (index, (name, runs)) in self.workloads.iter().enumerate() {
            let runs = counted(runs.all as usize, "run");
            let text = format!("{name}, in {runs}: {}", operations(&format!("{name}.")));
            row(if index == 0 { "ok operations" } else { "" }, text);
        }
        for (name, passes) in &self.commands {
            row("", format!("{} {name}", passes.unwrap_or(0)));
        }
        if let Some(sentence) = &self.judged {
            row("judged", sentence.clone());
        }
        for (excuse, runs) in &self.excused {
            row("excused", format!("in {}: {excuse}", counted(*runs as usize, "run")));
        }
        if !self.timeouts.is_empty() {
            let timeouts =
                listed(self.timeouts.iter().map(|timeout| seconds(nanoseconds(*timeout))));
            row("timeouts", format!("{timeouts}, in the first run"));
        } else if self.assumes_timeout {
            row("timeouts", "none seen, so the faults aim at 1 s".to_owned());
        }
        if let Some(failover) = self.failover {
            let mut text = format!("takes {}", seconds(nanoseconds(failover)));
            if self.pace > 1 {
                text += &format!(", so the runs are {} times as long", self.pace);
            }
            row("failover", text);
        }
        if self.late_runs > 0 {
            let runs = counted(self.late_runs as usize, "run");
            row("late", format!("in {runs}; the recovery took up to {} s", self.latest.as_secs()));
        }
        for (name, runs) in &self.listed {
            row("known", format!("in {}: {name}", counted(*runs as usize, "run")));
        }

        match (self.fault_count(), self.faults_at_points) {
            (0, _) => {}
            (total, 0) => row("faults", total.to_string()),
            (total, aimed) => row("faults", format!("{total}, of which {aimed} at a system call")),
        }
        let fired = self.faults.iter().filter(|(_, count)| **count > 0);
        for (title, line) in
            in_lines("", fired.map(|(name, count)| format!("{count} {name}")).collect())
        {
            row(title, line);
        }
        if self.crash_points > 0 {
            let kinds = format!(
                "{} of their {}",
                self.crash_kinds_tried,
                counted(self.crash_kinds as usize, "kind")
            );
            row(
                "crash points",
                format!("{} of {}, with {kinds}", self.crash_points_tried, self.crash_points),
            );
        }
        if self.crash_points_missed > 0 {
            row("", format!("{} more did not fire", self.crash_points_missed));
        }
        if !self.disk_models.is_empty() {
            let mut models = listed(&self.disk_models);
            if self.stricter_runs > 0 {
                models +=
                    &format!(", and strict in {}", counted(self.stricter_runs as usize, "run"));
            }
            row("disk model", models);
        }
        let mut changes = format!("{} seen", counted(self.leader_changes as usize, "change"));
        for (service, count) in &self.failovers_of_services {
            changes += &format!(", and {count} in {service}");
        }
        if self.expects_failover
            || self.leader_changes > 0
            || !self.failovers_of_services.is_empty()
        {
            row("leader", changes);
        }
        for (title, text) in self.coverage.rows(&self.faults, self.writes_files != Some(false)) {
            row(title, text);
        }
        if !self.ruts.skipped.is_empty() {
            let seeds = counted(self.ruts.skipped.values().sum::<u64>() as usize, "seed");
            let features = listed(self.ruts.skipped.keys());
            row("skipped", format!("{seeds} that would probably fail as others have: {features}"));
        }
        for name in &self.shims {
            row(
                "cost",
                format!("{name} is a shim, which is slow to start; put the real one first in PATH"),
            );
        }
        if let Some(note) = self.cost.note(self.runs) {
            row("cost", note);
        }

        if self.assertions.count() > 0 {
            let failed = self.assertions.failed().count();
            row("assertions", format!("{}, of which {failed} failed", self.assertions.count()));
            for message in self.assertions.unmet() {
                row("", format!("never happened: \"{message}\""));
            }
        }
        rows
    }

    /// Advice for a user whose failures may come from faults that the system need not survive.
    pub(super) fn hint(&self) -> Option<String> {
        let has_crashes =
            ["kill", "restart", "power_loss"].iter().any(|name| self.faults.contains_key(*name));

        // A single node has no links to cut.
        let others =
            if self.faults.contains_key("partition") { "partition,network,pause" } else { "pause" };
        (self.found > 0 && has_crashes && self.writes_files == Some(false)).then(|| {
            format!(
                "the nodes have written no file. If they need not survive a crash, add \
                 --faults {others}"
            )
        })
    }
}

/// Hours, minutes and seconds.
fn clock(time: Duration) -> String {
    let seconds = time.as_secs();
    format!("{:02}:{:02}:{:02}", seconds / 3600, seconds / 60 % 60, seconds % 60)
}
