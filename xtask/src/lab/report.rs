//! Report about a solution: its points, and one run that shows its mistake.

use std::fmt::Write as _;
use std::fs;
use std::path::Path;

use super::score::{Failure, PartScore};

/// Maximum number of lines of a run. The end of a longer one is shown.
const LINES_MAX: usize = 80;

/// The line about a part, with the first failure.
pub(super) fn line(part: &PartScore) -> String {
    let PartScore { name, points, points_max, failure } = part;
    let summary = failure.as_ref().map_or("", |failure| failure.summary.as_str());
    let summary = summary.replace('\n', "\n                    ");
    format!("{name:<10} {points:>3}/{points_max:<3}  {summary}").trim_end().to_owned()
}

/// The sum of the points.
pub(super) fn total(parts: &[PartScore]) -> u32 {
    parts.iter().map(|part| part.points).sum()
}

/// The whole report.
pub(super) fn text(root: &Path, parts: &[PartScore]) -> String {
    let lines: Vec<String> = parts.iter().map(line).collect();
    format!("{}\n{}", lines.join("\n"), end(root, parts))
}

/// The part of the report after the lines: the sum, the run, its rule, and the command that opens
/// it.
pub(super) fn end(root: &Path, parts: &[PartScore]) -> String {
    let mut text = format!("{:<10} {:>3}/100\n", "total", total(parts));
    let failures = || parts.iter().filter_map(|part| part.failure.as_ref());
    let with_run = failures().find(|failure| failure.run.is_some());
    let Some(failure) = with_run.or_else(|| failures().next()) else {
        return text;
    };
    let Failure { summary, run, trace, .. } = failure;
    // A failed test names its rule exactly.
    let rule = failures().find_map(|failure| failure.rule.as_ref());
    if let Some(run) = run {
        let lines: Vec<&str> = run.lines().collect();
        let shown = &lines[lines.len().saturating_sub(LINES_MAX)..];
        let _ =
            write!(text, "\nA run that breaks this solution:\n{summary}\n\n{}\n", shown.join("\n"));
    }
    if let Some(rule) = rule.and_then(|rule| rule_text(root, rule)) {
        let _ = write!(text, "\nThe rule:\n{rule}\n");
    }
    if let Some(trace) = trace {
        let _ = write!(text, "\nStep by step: cargo model play --trace {}\n", trace.display());
    }
    text
}

/// The text of a rule in `docs/protocol.md`.
fn rule_text(root: &Path, rule: &str) -> Option<String> {
    let text = fs::read_to_string(root.join("docs/protocol.md")).ok()?;
    let start = text.find(&format!("\n- **{rule} "))? + 1;
    let rest = &text[start + 1..];
    let ends = ["\n- **R", "\n\n## "];
    let end = ends.iter().filter_map(|end| rest.find(end)).min();
    Some(text[start..start + 1 + end.unwrap_or(rest.len())].trim_end().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn report_shows_a_run_and_its_rule() {
        let part = |name: &str, run: Option<&str>| PartScore {
            name: name.to_owned(),
            points: 5,
            points_max: 50,
            failure: Some(Failure {
                summary: format!("{name} fails"),
                run: run.map(str::to_owned),
                rule: Some("R14".to_owned()),
                trace: None,
            }),
        };
        let text = text(
            &crate::steps::root(),
            &[part("tests", None), part("model", Some("1  n1 crashes"))],
        );
        assert!(text.starts_with("tests        5/50   tests fails\nmodel "), "{text}");
        assert!(text.contains("total       10/100\n"), "{text}");
        assert!(text.contains("model fails\n\n1  n1 crashes\n"), "{text}");
        assert!(text.contains("- **R14 Choosing.**") && !text.contains("R15 Starting"), "{text}");
    }
}
