//! A report in the JUnit XML format, which CI services display.

use checker::text::printable;
use maud::{Html, html};

use super::{Case, Report};
use crate::judge::Judgement;
use crate::judge::Outcome::{Error, Fail, Inconclusive, KnownFailure, Pass};

const DECLARATION: Html =
    Html::from_already_escaped_const("<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n");

impl Report {
    /// The report as JUnit XML. It has a `failure` for the exit code 1, and an `error` for 2 and 3.
    #[must_use]
    pub fn junit(&self) -> String {
        let overall = self.overall_case();
        let cases: Vec<&Case> = overall.iter().chain(&self.cases).collect();
        let count = |outcome| cases.iter().filter(|case| case.outcome() == outcome).count();
        let errors = count(Some(Error)) + count(Some(Inconclusive));

        let xml = html! {
            (DECLARATION)
            testsuites {
                testsuite name="splitbrain" tests=(cases.len()) failures=(count(Some(Fail)))
                    errors=(errors) skipped=(count(None)) {
                    @for case in &cases {
                        // XML cannot represent most control characters.
                        @let text = case.to_string();
                        @let text = Vec::from_iter(text.lines().map(printable)).join("\n");
                        @let reason = printable(case.reason.lines().next().unwrap_or_default());
                        "\n"
                        testcase classname=(printable(&case.class)) name=(printable(&case.name)) {
                            @match case.outcome() {
                                Some(Pass | KnownFailure) => system-out { (text) },
                                Some(Fail) => failure message=(reason) { (text) },
                                Some(Error | Inconclusive) => error message=(reason) { (text) },
                                None => skipped message=(reason) {},
                            }
                        }
                    }
                    "\n"
                }
            }
            "\n"
        };
        xml.into_string()
    }

    /// A case for the command as a whole, unless another case has its outcome.
    pub(super) fn overall_case(&self) -> Option<Case> {
        if self.cases.iter().any(|case| case.outcome() == Some(self.outcome)) {
            return None;
        }

        Some(Case {
            class: self.tested.first().map_or("splitbrain", |table| &table.name).to_owned(),
            name: "overall".to_owned(),
            judgement: Some(Judgement {
                outcome: self.outcome,
                failed_checks: self.failed_checks.clone(),
            }),
            reason: self.headline.clone().unwrap_or_default(),
            title: self.to_string(),
            ..Case::default()
        })
    }
}
