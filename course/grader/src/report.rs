//! Report on a solution: its score, and one run that exposes its mistake.

use std::fmt::Write as _;
use std::fs;
use std::path::Path;

use regex::Regex;

use crate::score::{Failure, PartScore};

/// Maximum number of lines of a run. The end of a longer one is shown.
const LINES_MAX: usize = 80;

/// The notation used in reports: a regular expression, and its line in the legend.
const LEGEND: [(&str, &str); 8] = [
    (r"\be\d+\b", "e2      epoch 2: the period of one writer"),
    (r"\bo\d+\b", "o3      offset 3: the third position in a log; o0 is before the first one"),
    (r"\be\d+\.o\d+", "e2.o3   the entry at offset 3, written in epoch 2; e0.o0 is no entry"),
    (r"\s\d\.\d\b", "2.3     the entry at offset 3, written in epoch 2"),
    (r"=start\b", "=start  the first entry of an epoch, its EpochStart"),
    (r"(\[|log:).*\| ", "|       the entries after it are not synced (reshard: not committed)"),
    (r"\bn\d+#\d", "n1#0    the first process of node n1; n1#1 is the one after a restart"),
    (r"\bx\d+\b", "x101    a session: a node's connection to the coordination service"),
];

/// The line about a part, with the first failure.
pub(crate) fn line(part: &PartScore) -> String {
    let PartScore { name, points, points_max, failure } = part;
    let summary = failure.as_ref().map_or("", |failure| failure.summary.as_str());
    // The tests of the labs compare what they find with what they expect, in this order.
    let summary = summary
        .replace("assertion `left == right` failed: ", "")
        .replace("\n  left: ", "\n   found: ")
        .replace("\n right: ", "\nexpected: ")
        .replace('\n', "\n                    ");
    format!("{name:<10} {points:>3}/{points_max:<3}  {summary}").trim_end().to_owned()
}

/// The sum of the points.
pub(crate) fn total(parts: &[PartScore]) -> u32 {
    parts.iter().map(|part| part.points).sum()
}

/// The whole report.
pub(crate) fn text(root: &Path, parts: &[PartScore]) -> String {
    let lines: Vec<String> = parts.iter().map(line).collect();
    format!("{}\n{}", lines.join("\n"), end(root, parts))
}

/// The part of the report after the lines: the sum, the run, the legend, the rule, and the command
/// that opens the run.
pub(crate) fn end(root: &Path, parts: &[PartScore]) -> String {
    let mut text = format!("{:<10} {:>3}/100\n", "total", total(parts));

    let failures = || parts.iter().filter_map(|part| part.failure.as_ref());
    let with_run = failures().find(|failure| failure.run.is_some());
    let Some(failure) = with_run.or_else(|| failures().next()) else {
        return text;
    };

    let Failure { summary, run, trace, .. } = failure;
    if let Some(run) = run {
        let lines: Vec<&str> = run.lines().collect();
        let shown = &lines[lines.len().saturating_sub(LINES_MAX)..];
        let _ =
            write!(text, "\nA run that breaks this solution:\n{summary}\n\n{}\n", shown.join("\n"));
    }

    let summaries: Vec<&str> = failures().map(|failure| failure.summary.as_str()).collect();
    text += &legend(&(summaries.join("\n") + &text));

    // A failed test names its rule exactly.
    let rule = failures().find_map(|failure| failure.rule.as_ref());
    if let Some(rule) = rule.and_then(|rule| rule_text(root, rule)) {
        let _ = write!(text, "\nThe rule:\n{rule}\n");
    }
    if let Some(trace) = trace {
        let _ = write!(text, "\nStep by step: cargo lab play --trace {}\n", trace.display());
    }
    text
}

/// Explains the notation that occurs in a text.
fn legend(text: &str) -> String {
    let used = LEGEND.iter().filter(|(pattern, _)| regex(pattern).is_match(text));
    let lines: String = used.map(|(_, line)| format!("  {line}\n")).collect();
    if lines.is_empty() { lines } else { format!("\nLegend:\n{lines}") }
}

fn regex(pattern: &str) -> Regex {
    Regex::new(pattern).expect("the pattern is valid")
}

/// The text of a rule in `docs/store/protocol.md`.
fn rule_text(root: &Path, rule: &str) -> Option<String> {
    let text = fs::read_to_string(root.join("docs/store/protocol.md")).ok()?;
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
            &crate::files::root(),
            &[part("tests", None), part("model", Some("1  n1 crashes"))],
        );
        assert!(text.starts_with("tests        5/50   tests fails\nmodel "), "{text}");
        assert!(text.contains("total       10/100\n"), "{text}");
        assert!(text.contains("model fails\n\n1  n1 crashes\n"), "{text}");
        assert!(text.contains("- **R14 Choosing.**") && !text.contains("R15 Starting"), "{text}");
        assert!(!text.contains("*(") && !text.contains("Legend"), "{text}");
    }

    #[test]
    fn legend_explains_only_the_short_forms_that_occur() {
        let forms = |text| {
            let legend = legend(text);
            let forms = legend.lines().skip(2).filter_map(|line| line.split_whitespace().next());
            forms.collect::<Vec<_>>().join(" ")
        };
        assert_eq!(forms("n3#0 is sealed at e1.o1 in x101"), "e2 o3 e2.o3 n1#0 x101");
        assert_eq!(forms("n2 lacks 1.2"), "2.3");
    }
}
