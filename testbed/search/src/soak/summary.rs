//! The end of a soak's output: what was tested, and each distinct failure.

use std::fmt::Write as _;
use std::path::Path;
use std::time::Duration;

use checker::text::{counted, seconds};

use super::dir;
use super::tally::{StricterFailure, Tally};
use testbed::problem::listed;
use testbed::units::nanoseconds;

/// Size of the plot in characters.
const PLOT_WIDTH: u32 = 60;
const PLOT_HEIGHT: usize = 4;

/// A character of the plot, by the eighths that are filled.
const BLOCKS: [char; 9] = [' ', '▁', '▂', '▃', '▄', '▅', '▆', '▇', '█'];

impl Tally {
    /// One line about a soak in progress.
    #[must_use]
    pub fn progress(&self) -> String {
        format!(
            "{}, {}, {}, {} failed ({} distinct)",
            self.counted_runs(),
            counted(self.fault_count() as usize, "fault"),
            counted(self.behaviour.count(), "behaviour"),
            self.found,
            self.distinct.len()
        )
    }

    /// The summary of a soak that has written to `out`.
    #[must_use]
    pub fn summary(&self, out: &Path) -> String {
        let mut text = String::new();
        self.write_coverage(&mut text)
            .and_then(|()| self.write_results(&mut text, out))
            .expect("writing to a string cannot fail");
        text
    }

    /// Writes what the soak has tested, as a table.
    fn write_coverage(&self, text: &mut String) -> std::fmt::Result {
        write!(text, "\n{} in {}, {} found", self.counted_runs(), clock(self.elapsed), self.found)?;
        match self.seeds {
            None => return writeln!(text),
            Some((low, high)) if low == high => writeln!(text, ", seed {low}")?,
            Some((low, high)) => writeln!(text, ", seeds {low} to {high}")?,
        }

        let plot = self.plot().into_iter().map(|line| ("", line));
        for (title, value) in self.rows().into_iter().chain(plot) {
            writeln!(text, "  {title:<15}{value}")?;
        }
        Ok(())
    }

    /// What the soak has tested, and what not. A row without a title continues the one before.
    pub(super) fn rows(&self) -> Vec<(&'static str, String)> {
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
        if !self.timeouts.is_empty() {
            let timeouts =
                listed(self.timeouts.iter().map(|timeout| seconds(nanoseconds(*timeout))));
            row("timeouts", format!("{timeouts}, in the first run"));
        }

        let total = self.fault_count();
        row("faults", format!("{total}, of which {} at a system call", self.faults_at_points));
        for line in Vec::from_iter(&self.faults).chunks(5) {
            row("", listed(line.iter().map(|(name, count)| format!("{count} {name}"))));
        }
        if !self.faults.contains_key("power_loss") {
            row("not tested", "no power_loss, so a missing fsync cannot show".to_owned());
        }
        if self.crash_points > 0 {
            row("crash points", format!("{} of {}", self.crash_points_tried, self.crash_points));
        }
        if self.crash_points_missed > 0 {
            row("", format!("{} more did not fire", self.crash_points_missed));
        }
        if !self.disk_models.is_empty() {
            row("disk model", listed(&self.disk_models));
        }
        if self.stricter_runs > 0 {
            let runs = counted(self.stricter_runs as usize, "more run");
            row("", format!("{runs} under stricter models"));
        }
        for (title, text) in self.coverage.rows(&self.faults) {
            row(title, text);
        }
        row("leader", format!("{} seen", counted(self.leader_changes as usize, "change")));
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

        if let Some(last) = self.behaviour.last_news() {
            let count = self.behaviour.count();
            row("behaviours", format!("{count}, the last new one at {}", clock(last)));
        }
        rows
    }

    /// The number of behaviours over the time of the soak.
    fn plot(&self) -> Vec<String> {
        if self.behaviour.count() == 0 {
            return Vec::new();
        }

        let eighths = |column: u32| {
            let count = self.behaviour.count_at(self.elapsed * column / PLOT_WIDTH);
            count * PLOT_HEIGHT * 8 / self.behaviour.count()
        };
        let line = |row: usize| {
            let blocks = (1..=PLOT_WIDTH)
                .map(|column| BLOCKS[eighths(column).saturating_sub(row * 8).min(8)]);
            format!("│{}", String::from_iter(blocks))
        };

        let mut lines: Vec<String> = (0..PLOT_HEIGHT).rev().map(line).collect();
        lines.push(format!("0{:>width$}", clock(self.elapsed), width = PLOT_WIDTH as usize));
        lines
    }

    /// Advice for a user whose failures may come from faults that the system need not survive.
    pub(super) fn hint(&self) -> Option<&'static str> {
        let has_crashes =
            ["kill", "restart", "power_loss"].iter().any(|name| self.faults.contains_key(*name));
        (self.found > 0 && has_crashes && self.writes_files == Some(false)).then_some(
            "the nodes have written no file. If they need not survive a crash, add \
             --faults partition,network,pause",
        )
    }

    /// Writes the inconclusive runs, each distinct failure, and the verdict.
    fn write_results(&self, text: &mut String, out: &Path) -> std::fmt::Result {
        let mut block = |title: String, count: u64, lines: &[String]| {
            writeln!(text, "\n{title}, in {count} of {}", self.counted_runs())?;
            lines
                .iter()
                .flat_map(|line| line.lines())
                .try_for_each(|line| writeln!(text, "    {line}"))
        };
        for (what, runs) in &self.inconclusive {
            block(format!("inconclusive: {what}"), runs.count, &runs.lines)?;
        }
        for (number, failure) in (1..).zip(&self.distinct) {
            let mut title = format!("FAILURE {number}: {}", failure.what);
            if let Some(workload) = &failure.workload {
                write!(title, " (workload {workload})")?;
            }
            block(title, failure.count, &failure.lines)?;
        }
        for failure in &self.stricter {
            write!(text, "\n{failure}")?;
        }

        if let Some(hint) = self.hint() {
            writeln!(text, "\nnote: {hint}")?;
        }

        if self.found > 0 {
            writeln!(text, "\nkept in {}", dir::found(out).display())
        } else if let Some(doubt) = self.doubt() {
            writeln!(text, "\nInconclusive: no failure was found, but {doubt}.")
        } else if self.stricter.is_empty() {
            writeln!(text, "\nNo failure was found.")
        } else {
            let models = listed(&self.disk_models);
            writeln!(text, "\nNo failure was found under the disk model {models}.")
        }
    }
}

impl std::fmt::Display for StricterFailure {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { model, what, count, lines } = self;
        let runs = counted(*count as usize, "run");
        writeln!(f, "only under the stricter disk model {model}: {what}, in {runs}")?;

        for line in lines.iter().flat_map(|line| line.lines()) {
            writeln!(f, "    {line}")?;
        }
        writeln!(f, "    to count it as a failure and shrink it, add --disk-model {model}")
    }
}

/// Hours, minutes and seconds.
pub(super) fn clock(time: Duration) -> String {
    let seconds = time.as_secs();
    format!("{:02}:{:02}:{:02}", seconds / 3600, seconds / 60 % 60, seconds % 60)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn single_run_is_named_in_the_singular() {
        let mut tally = Tally { runs: 1, seeds: Some((7, 7)), ..Tally::default() };
        tally.faults.insert("kill".to_owned(), 1);
        tally.inconclusive.entry("too few operations succeeded".to_owned()).or_default().count = 1;

        assert!(tally.progress().starts_with("1 run, 1 fault, 0 behaviours"));
        let summary = tally.summary(Path::new("out"));
        for part in ["\n1 run in ", ", seed 7\n", "in 1 of 1 run\n", "1 run was inconclusive"] {
            assert!(summary.contains(part), "{summary}");
        }
    }
}
