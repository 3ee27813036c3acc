//! Finds the failed tests in the output of a test runner, and the lines that say why.
//!
//! The exit code is the verdict. The output names a failure, and shows when a command has tested
//! nothing or contradicts its exit code.

use std::sync::LazyLock;

use checker::text::{printable, shortened};
use regex_lite::Regex;

/// Maximum number of lines of an excerpt, and of characters of a line.
const LINES_MAX: usize = 12;
const LINE_CHARS_MAX: usize = 240;

/// Number of tests that get a whole excerpt, and the number of lines of each further one.
const DETAILED_TESTS: usize = 3;
const BRIEF_LINES: usize = 2;

/// What the resolvers of C, Python, Go, Rust, Java and Node.js say if a lookup fails.
const LOOKUP_ERRORS: [&str; 6] =
    ["name resolution", "gaierror", "lookup ", "resolve host", "UnknownHost", "EAI_AGAIN"];

/// Patterns of the lines in which Python and Node.js say that a script or a module is missing.
const MISSING_CODE: [&str; 3] = [
    r"^(E +)?ModuleNotFoundError: ",
    r"^\S*python[\d.]*: (can't open file|No module named) ",
    r"^Error: Cannot find module ",
];

/// Patterns of the lines that may follow such an error without reporting another one.
const ERROR_TRAILERS: [&str; 4] = [
    // The stack trace of Node.js.
    r"^(\s|Require stack:|- /|\}$|Node\.js v)",
    // A package of Python raises the error again, in its own words.
    r"^(Traceback |The above exception |During handling |(E +)?ImportError: )",
    // pytest names the place.
    r"^> |^\S+:\d+: (ModuleNotFound|Import)Error$",
    // A wrapper passes the exit code on.
    r"^(make(\[\d+\])?:|npm) ",
];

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
    Format { heading: r"^(?:FAILED|ERROR) \S+?::(\S+)", end: "", telling: "" },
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
    /// Whether it has failed for lack of a script or a module.
    lacks_code: bool,
}

impl Output {
    pub(super) fn new(text: &str) -> Self {
        static COLOUR: LazyLock<Regex> = LazyLock::new(|| regex(r"\x1b\[[0-9;]*m"));

        let text = COLOUR.replace_all(text, "").replace('\t', "    ");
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
            tests.push(FailedTest {
                name: name.to_owned(),
                excerpt: excerpt(report, lines_max),
                lacks_code: ends_with_missing_code(report),
            });
        }
        tests
    }

    /// A test that has failed beyond doubt. The headings of pytest are no proof, since `-rA` prints
    /// them for passed tests, too.
    pub(super) fn surely_failed_test(&self) -> Option<FailedTest> {
        FORMATS[1..].iter().find_map(|format| self.failed_in(format).into_iter().next())
    }

    /// Whether unittest, Go or Rust says that it has run no test. They exit with 0 then.
    pub(super) fn reports_no_test(&self) -> bool {
        self.has_line(r"^(Ran|running) 0 tests|^testing: warning: no tests to run")
            && !self.has_line(r"^(Ran|running) [1-9]\d* test|^--- PASS")
    }

    /// Whether the lack of a script or a module explains every failure. Many programs log that an
    /// optional module is missing and go on, which must not hide a real failure.
    pub(super) fn reports_missing_code(&self) -> bool {
        let tests = self.failed_tests();
        if tests.is_empty() {
            ends_with_missing_code(&self.0)
        } else {
            tests.iter().all(|test| test.lacks_code)
        }
    }

    fn has_line(&self, pattern: &str) -> bool {
        let pattern = regex(pattern);
        self.0.iter().any(|line| pattern.is_match(line))
    }

    /// Whether the failed lookup of a name explains why the command has failed. Many libraries try
    /// one and go on, which must not hide a real failure.
    pub(super) fn blames_lookup_of(&self, name: &str) -> bool {
        let mut excerpts =
            self.failed_tests().into_iter().map(|test| test.excerpt).collect::<Vec<_>>();
        if excerpts.is_empty() {
            excerpts.push(self.end());
        }

        let blames = |text: &String| {
            text.contains(name) || LOOKUP_ERRORS.iter().any(|error| text.contains(error))
        };
        self.0.is_empty() || excerpts.iter().any(blames)
    }
}

/// Whether the last thing that some lines report is a missing script or module.
fn ends_with_missing_code(lines: &[String]) -> bool {
    static MISSING: LazyLock<Regex> = LazyLock::new(|| regex(&MISSING_CODE.join("|")));
    static TRAILER: LazyLock<Regex> = LazyLock::new(|| regex(&ERROR_TRAILERS.join("|")));

    lines.iter().rfind(|line| !TRAILER.is_match(line)).is_some_and(|line| MISSING.is_match(line))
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

    const PYTHON: &str = "Traceback (most recent call last):\n  File \"a.py\", line 1\n\
                          ModuleNotFoundError: No module named 'fast'";
    const NODE: &str = "Error: Cannot find module 'fast'\nRequire stack:\n- /a.js\n    \
                        at require (node:internal) {\n  code: 'MODULE_NOT_FOUND'\n}";
    const PYTEST_IMPORT: &str = "___ test_fast ___\n>   import fast\n\
                                 E   ModuleNotFoundError: No module named 'fast'\n\
                                 a.py:2: ModuleNotFoundError";
    const PYTEST_ASSERTION: &str = "___ test_sum ___\nE   assert 1 == 2\na.py:5: AssertionError";

    #[test]
    fn missing_module_that_ends_a_command_is_its_reason() {
        for parts in [
            &["starting", PYTHON, "make: *** [Makefile:2: test] Error 1"][..],
            &[NODE, "Node.js v20.19.0"],
            &[PYTEST_IMPORT, "=== 1 failed in 0.01s ==="],
            &["ERROR: a (unittest.loader._FailedTest.a)", PYTHON, "---", "Ran 1 test in 0.000s"],
        ] {
            assert!(Output::new(&parts.join("\n")).reports_missing_code(), "{parts:?}");
        }
    }

    /// Regression: each of these was a usage error.
    #[test]
    fn missing_module_hides_no_other_failure() {
        for parts in [
            &[PYTHON, "wrong sum"][..],
            &[NODE, "AssertionError [ERR_ASSERTION]: 1 == 2", "Node.js v20.19.0"],
            &[PYTEST_ASSERTION, "--- Captured stderr call ---", PYTHON],
            &[PYTEST_ASSERTION, PYTEST_IMPORT],
            &[PYTHON, "not ok 1 - sum"],
        ] {
            assert!(!Output::new(&parts.join("\n")).reports_missing_code(), "{parts:?}");
        }
    }
}
