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
            tests.push(FailedTest { name: name.to_owned(), excerpt: excerpt(report, lines_max) });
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

    /// Whether Python or Node.js has given up for lack of a script or a module.
    pub(super) fn reports_missing_code(&self) -> bool {
        self.has_line(r"^(E +)?ModuleNotFoundError: |^Error: Cannot find module ")
            || self.has_line(r"^\S*python[\d.]*: (can't open file|No module named) ")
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
