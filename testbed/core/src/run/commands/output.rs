//! Finds the failed tests in the output of a test runner, and the lines that say why.
//!
//! The exit code is the verdict, and no text turns a pass into a failure or back. The output names
//! a failure. Only the runner's own count of its tests can show that a pass says nothing.

use std::sync::LazyLock;

use checker::text::{printable, shortened};
use regex_lite::Regex;

use crate::cluster::TestCase;
use crate::cluster::TestStatus::{self, Failed, Passed, Skipped};
use crate::spec::pattern::without_colours;

/// Maximum number of lines of an excerpt, and of characters of a line.
const LINES_MAX: usize = 12;
const LINE_CHARS_MAX: usize = 240;

/// Number of tests that get a whole excerpt, and the number of lines of each further one.
const DETAILED_TESTS: usize = 3;
const BRIEF_LINES: usize = 2;

/// The lines in which runners list their tests, with the groups `id` and `name`. The first pattern
/// that matches counts.
const LISTED: [(&str, TestStatus); 12] = [
    // The Test Anything Protocol
    (r"^(?:not )?ok \d+ (?:- )?(?<id>(?<name>[^#]*?)) ?# (?i:skip|todo)", Skipped),
    (r"^ok \d+ (?:- )?(?<id>(?<name>[^#]+?))(?: #.*)?$", Passed),
    (r"^not ok \d+ (?:- )?(?<id>(?<name>[^#]+))$", Failed),
    // Go
    (r"^ *--- SKIP: (?<id>(?<name>[^/ ]+)\S*) \(", Skipped),
    (r"^ *--- PASS: (?<id>(?<name>[^/ ]+)\S*) \(", Passed),
    (r"^ *--- FAIL: (?<id>(?<name>[^/ ]+)\S*) \(", Failed),
    // Rust
    (r"^test (?<id>(?<name>.+?))(?: - should panic)? \.\.\. ignored", Skipped),
    (r"^test (?<id>(?<name>.+?))(?: - should panic)? \.\.\. ok$", Passed),
    (r"^test (?<id>(?<name>.+?))(?: - should panic)? \.\.\. FAILED$", Failed),
    // unittest
    (r"^\w+ \((?<id>(?<name>[\w.]+))\) \.\.\. (?:skipped|expected failure)", Skipped),
    (r"^\w+ \((?<id>(?<name>[\w.]+))\) \.\.\. ok$", Passed),
    (r"^\w+ \((?<id>(?<name>[\w.]+))\) \.\.\. (?:FAIL|ERROR)$", Failed),
];

/// The last lines of Rust, Go, TAP, pytest and prove if they have run no test.
const NONE_PASSED: &str = concat!(
    r"^test result: ok\. 0 passed; 0 failed;|^testing: warning: no tests to run$|^1\.\.0( #.*)?$|",
    r"^(=+ )?(\d+ (skipped|deselected|warnings?),? )+in [\d.]+s( =+)?$|^Result: NOTESTS$"
);

/// Those of Rust, pytest and prove if they have.
const SOME_PASSED: &str = concat!(
    r"^test result: ok\. [1-9]\d* passed; 0 failed;|",
    r"^(=+ )?[1-9]\d* passed(, \d+ [a-z ]+)* in [\d.]+s( \(.*\))?( =+)?$|^Result: PASS$"
);

/// The last line of any session of pytest.
const END_OF_PYTEST: &str = r"^(=+ )?(\d+ \w+,? )+in [\d.]+s\b";

/// That of minitest and RSpec.
const END_OF_RUBY: &str =
    r"^(?<all>\d+) (?:runs|examples?), .*failures.*?(?: (?<skipped>\d+) (?:skips|pending))?$";

/// The last lines of unittest and pytest if they have skipped some tests.
const SKIPS_OF_UNITTEST: &str = r"^OK \(skipped=(?<skipped>\d+)";
const SKIPS_OF_PYTEST: &str = r"^(?:=+ )?(?:\d+ \w+, )*(?<skipped>\d+) skipped\b.* in [\d.]+s\b";

/// How a test runner reports a failed test. All fields are regular expressions for a line.
struct Format {
    /// Begins the report of a test, and captures its name.
    heading: &'static str,
    /// Ends the report.
    end: &'static str,
    /// The lines of the report that matter. If none matches, all do.
    telling: &'static str,
}

const FORMATS: [Format; 7] = [
    // pytest, and its summary, which is all that `--tb=no` leaves.
    Format {
        heading: r"^_+ (?:ERROR (?:at \w+ of|collecting) )?(\S*[^_ ].*?) _+$",
        end: r"^(=+|-+) .* (=+|-+)$",
        telling: r"^[>E] |^\S+:\d+: \w+$",
    },
    Format { heading: r"^(?:FAILED|ERROR) \S+?\.py::(\S+)", end: "", telling: "" },
    // unittest
    Format { heading: r"^(?:FAIL|ERROR): \w+ \((.*?)\)", end: r"^Ran \d+ test", telling: r"\w" },
    // Go. Subtests are indented, and count for their parent.
    Format { heading: r"^--- FAIL: (\S+)", end: r"^(FAIL|=== |--- |goroutine )", telling: "" },
    // Rust, with and without captured output.
    Format {
        heading: r"^---- (.+) stdout ----$",
        end: r"^(failures:|note: run with|stack backtrace:)",
        telling: "",
    },
    Format { heading: r"^test (.+) \.\.\. FAILED$", end: "", telling: "" },
    // The Test Anything Protocol, as of Node.js and Bats.
    Format { heading: r"^not ok \d+ (?:- )?([^#]+)$", end: r"^(ok |1\.\.|\s+stack:)", telling: "" },
];

/// The lines that a command has printed, without colours and empty lines.
pub(super) struct Output(Vec<String>);

/// A test that its runner reports as failed.
pub(super) struct FailedTest {
    pub(super) name: String,
    /// Further lines for a message.
    pub(super) excerpt: String,
}

impl Output {
    pub(super) fn new(text: &str) -> Self {
        let text = without_colours(text).replace('\t', "    ");
        let lines = text.lines().map(str::trim_end).filter(|line| !line.is_empty());
        Self(lines.map(str::to_owned).collect())
    }

    /// Its last lines, as further lines for a message.
    pub(super) fn end(&self) -> String {
        // The goroutines of a crash would push its reason out of sight.
        let is_trace = |line: &String| line.starts_with("goroutine ") && line.ends_with("]:");
        let end = self.0.iter().position(is_trace).unwrap_or(self.0.len());
        excerpt(&self.0[..end], LINES_MAX)
    }

    /// The failed tests, in the first format that finds any.
    pub(super) fn failed_tests(&self) -> Vec<FailedTest> {
        let mut found = FORMATS.iter().map(|format| self.failed_in(format));
        found.find(|tests| !tests.is_empty()).unwrap_or_default()
    }

    /// The failed tests of a JUnit report. The output often explains them more briefly.
    pub(super) fn explain(&self, cases: &[TestCase]) -> Vec<FailedTest> {
        let mut printed = self.failed_tests();

        let mut tests: Vec<FailedTest> = Vec::new();
        for TestCase { name, message, .. } in cases.iter().filter(|case| case.status == Failed) {
            if tests.iter().all(|test| test.name != *name) {
                let same = printed.iter().find(|test| test.name == *name);
                let excerpt =
                    same.map_or_else(|| Self::new(message).end(), |test| test.excerpt.clone());
                tests.push(FailedTest { name: name.clone(), excerpt });
            }
        }

        // Each session of pytest overwrites the report of the one before.
        let end = regex(END_OF_PYTEST);
        if self.0.iter().filter(|line| end.is_match(line)).count() > 1 {
            printed.retain(|earlier| tests.iter().all(|test| test.name != earlier.name));
            tests.extend(printed);
        }
        tests
    }

    fn failed_in(&self, format: &Format) -> Vec<FailedTest> {
        let [heading, end, telling] = [format.heading, format.end, format.telling].map(regex);

        let mut tests: Vec<FailedTest> = Vec::new();
        for (index, line) in self.0.iter().enumerate() {
            let Some(captures) = heading.captures(line) else { continue };

            // The cases of a parametrized test count as one. Their values may be random.
            let name = printable(&captures[1]);
            let name = name
                .split_once('[')
                .filter(|(test, _)| !test.is_empty())
                .map_or(&*name, |(test, _)| test);
            if tests.iter().any(|test| test.name == name) {
                continue;
            }

            let is_inside = |line: &&String| !heading.is_match(line) && !end.is_match(line);
            let mut report: Vec<_> =
                self.0[index + 1..].iter().take_while(is_inside).cloned().collect();
            if report.iter().any(|line| telling.is_match(line)) {
                report.retain(|line| telling.is_match(line));
            }

            // A runner that does not capture the output has printed it before.
            let report = if report.is_empty() { &self.0[..=index] } else { &report };
            let lines_max = if tests.len() < DETAILED_TESTS { LINES_MAX } else { BRIEF_LINES };
            tests.push(FailedTest { name: name.to_owned(), excerpt: excerpt(report, lines_max) });
        }
        tests
    }

    /// The tests that a runner has listed. Go and unittest list all only with `-v`.
    pub(super) fn listed_tests(&self) -> Vec<TestCase> {
        static PATTERNS: LazyLock<[(Regex, TestStatus); LISTED.len()]> =
            LazyLock::new(|| LISTED.map(|(pattern, status)| (regex(pattern), status)));

        let listed_in = |line: &String| {
            PATTERNS.iter().find_map(|(pattern, status)| {
                let found = pattern.captures(line)?;
                let [name, id] = ["name", "id"].map(|group| printable(&found[group]).into_owned());
                Some(TestCase {
                    name,
                    id,
                    status: *status,
                    is_of_report: false,
                    message: String::new(),
                })
            })
        };
        self.0.iter().filter_map(listed_in).collect()
    }

    /// Whether a runner has counted its tests, and none has run. `listed` are those that it names.
    pub(super) fn counts_no_test(&self, listed: &[TestCase]) -> bool {
        // For each suite of unittest: whether all its tests were skipped.
        let total = regex(r"^Ran (\d+) tests? in [\d.]+s$");
        let is_void = |[line, next]: &[String; 2]| {
            let count = &total.captures(line)?[1];
            Some(count == "0" || *next == format!("OK (skipped={count})"))
        };

        let mut voids = Vec::from_iter(self.0.array_windows().filter_map(is_void));
        voids.extend(listed.iter().map(|test| test.status == Skipped));

        let of_ruby = regex(END_OF_RUBY);
        for counts in self.0.iter().filter_map(|line| of_ruby.captures(line)) {
            let skipped = counts.name("skipped").map_or("0", |count| count.as_str());
            voids.push(counts["all"] == *skipped);
        }

        (voids.contains(&true) || self.has_line(NONE_PASSED))
            && !voids.contains(&false)
            && !self.counts_a_pass()
    }

    /// The number of tests that were skipped, by the list of a runner or else by its totals.
    pub(super) fn skipped(&self) -> usize {
        let listed = self.listed_tests().iter().filter(|test| test.status == Skipped).count();

        let totals = [SKIPS_OF_UNITTEST, SKIPS_OF_PYTEST, END_OF_RUBY].map(regex);
        let count_in = |line: &String| {
            let found = totals.iter().find_map(|total| total.captures(line))?;
            found.name("skipped")?.as_str().parse::<usize>().ok()
        };
        listed.max(self.0.iter().filter_map(count_in).fold(0, usize::saturating_add))
    }

    /// Whether the totals of some runner have a test that has passed.
    pub(super) fn counts_a_pass(&self) -> bool {
        self.has_line(SOME_PASSED)
    }

    fn has_line(&self, pattern: &str) -> bool {
        let pattern = regex(pattern);
        self.0.iter().any(|line| pattern.is_match(line))
    }
}

fn regex(pattern: &str) -> Regex {
    Regex::new(pattern).expect("the pattern is valid")
}

/// The last of some lines, each on a new line of a message.
fn excerpt(lines: &[String], most: usize) -> String {
    let mut text = String::new();
    for line in &lines[lines.len().saturating_sub(most)..] {
        text += "\n| ";
        text += &shortened(&printable(line), LINE_CHARS_MAX);
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Regression: a known failure of the last session hid those of the earlier ones.
    #[test]
    fn report_does_not_hide_an_earlier_session() {
        let session = |test| format!("FAILED a.py::{test}\n== 1 failed, 2 passed in 0.01s ==\n");
        let reported = Output::new("not ok 1 - last").listed_tests();

        let failed = Output::new(&(session("first") + &session("last"))).explain(&reported);
        assert_eq!(Vec::from_iter(failed.into_iter().map(|test| test.name)), ["last", "first"]);
    }

    #[test]
    fn skipped_tests_are_counted_once() {
        for (text, count) in [
            ("ok 1 - a # SKIP slow\nok 2 - b", 1),
            ("Ran 3 tests in 0.000s\n\nOK (skipped=2)", 2),
            ("test_a (m.T.test_a) ... skipped 'no db'\nOK (skipped=1)", 1),
            ("== 1 passed, 12 skipped, 1 warning in 0.01s ==", 12),
            ("12 examples, 0 failures, 2 pending", 2),
            ("12 examples, 0 failures", 0),
            ("3 skipped entries of the log", 0),
        ] {
            assert_eq!(Output::new(text).skipped(), count, "{text}");
        }
    }

    #[test]
    fn only_the_count_of_a_runner_shows_that_no_test_has_run() {
        for (text, has_none) in [
            ("ok 1 - a # SKIP slow\n1..1", true),
            ("ok 1 - a # SKIP slow\nok 2 - b", false),
            ("--- SKIP: TestA (0.00s)\nPASS", true),
            ("test result: ok. 0 passed; 0 failed; 2 ignored", true),
            ("test result: ok. 0 passed; 0 failed;\ntest result: ok. 3 passed; 0 failed;", false),
            ("Ran 2 tests in 0.000s\n\nOK (skipped=2)", true),
            ("Ran 2 tests in 0.000s\n\nOK (skipped=1)", false),
            ("1 skipped, 1 warning in 0.01s", true),
            ("1 passed in 0.01s\n1 skipped in 0.01s", false),
            ("== 1 passed, 2 warnings in 61.00s (0:01:01) ==\n1 skipped in 0.01s", false),
            ("3 passed the health check\n1 skipped in 0.01s", true),
            ("Result: NOTESTS", true),
            ("12 runs, 0 assertions, 0 failures, 0 errors, 12 skips", true),
            ("12 examples, 0 failures, 2 pending", false),
            ("0 examples, 0 failures", true),
            ("running 0 tests of the cache, all skipped", false),
        ] {
            let output = Output::new(text);
            assert_eq!(output.counts_no_test(&output.listed_tests()), has_none, "{text}");
        }
    }
}
