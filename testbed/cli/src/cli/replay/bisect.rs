//! `replay --bisect`: finds the time at which the failure of a run became inevitable.

use clap::Args;
use search::bisect::Search;
use search::finding::SavedFinding;
use search::pool::cores;
use search::shrink::main_symptom;
use testbed::error::Error;
use testbed::interrupt;
use testbed::plan::Omitted;
use testbed::run::backend::Backend;
use testbed::run::result::{RunResult, SeedReport, Symptom};
use testbed::run::runner::{check_not_aborted, check_started};
use testbed::spec::scenario::Scenario;

use crate::cli::print;
use crate::cli::progress::Progress;

/// Flags of a bisection.
#[derive(Debug, Args)]
pub(super) struct BisectFlags {
    /// Find the time at which the failure became inevitable
    ///
    /// Each fork replays the run up to some time, and draws other random numbers from then on. The
    /// share of the forks that fail rises where something happened that the failure needs.
    #[arg(
        long,
        conflicts_with_all = ["around", "keep", "until", "pcap", "calls"]
    )]
    pub(super) bisect: bool,
    /// Bisect with at most N forks, each of which costs as much as the run
    #[arg(
        long,
        value_name = "N",
        default_value_t = 48,
        value_parser = clap::value_parser!(u32).range(16..=100_000),
        requires = "bisect"
    )]
    forks: u32,
    /// Leave this out after a fork [default: as little as lets most forks pass at the start]
    #[arg(long, value_name = "PART", requires = "bisect")]
    without: Option<Omitted>,
    /// Bisect the violation of this check [default: the failure of the finding or the run]
    #[arg(long, value_name = "NAME", requires = "bisect")]
    check: Option<String>,
    /// Run up to N forks in parallel [default: one per core]
    #[arg(
        short,
        long,
        value_name = "N",
        value_parser = clap::value_parser!(u16).range(1..=1024),
        requires = "bisect"
    )]
    jobs: Option<u16>,
}

impl BisectFlags {
    /// Bisects a run, prints the result, and adds it to the files of the run.
    pub(super) fn run(
        &self,
        backend: &dyn Backend,
        finding: Option<&SavedFinding>,
        scenario: &Scenario,
        report: &SeedReport,
        result: &mut RunResult,
    ) -> Result<(), Error> {
        check_not_aborted(report)?;
        check_started(scenario, report)?;
        let (symptom, why) = self.symptom(finding, scenario, report)?;
        print(&format!("Seed {} {symptom}: {why}\n\n", report.seed));

        let progress = Progress::new();
        let search = Search {
            backend,
            scenario,
            seed: report.seed,
            result,
            symptom,
            without: self.without,
            forks_max: self.forks,
            jobs: self.jobs.map_or_else(cores, usize::from),
            progress: &|forks| progress.show(format!("{forks} of at most {} forks", self.forks)),
        };
        let bisection = search.run();
        drop(progress);
        let bisection = bisection?;

        if interrupt::is_requested() {
            print("Interrupted. This is the result of the forks so far.\n");
        }
        print(&format!("{bisection}\n"));
        let json = serde_json::to_vec(&bisection).expect("it has only texts and numbers");
        result.artifacts.insert(::report::bisection::FILE.to_owned(), json);
        Ok(())
    }

    /// The symptom to look for, and how the run shows it.
    fn symptom(
        &self,
        finding: Option<&SavedFinding>,
        scenario: &Scenario,
        report: &SeedReport,
    ) -> Result<(Symptom, String), Error> {
        let symptom = match &self.check {
            Some(name) => {
                let check = scenario.workload.kind.check(name);
                let check = check.map_err(|error| Error::Usage(error.to_string()))?;
                Some(Symptom::violation(check, report))
            }
            None => finding
                .and_then(|saved| Symptom::named(&saved.manifest.finding.what, report))
                .or_else(|| main_symptom(scenario, report))
                .filter(|found| !matches!(found, Symptom::Unknown(_))),
        };

        let why = symptom.as_ref().and_then(|symptom| symptom.why(report));
        symptom.zip(why).ok_or_else(|| {
            let wanted = self.check.as_deref().unwrap_or("a check");
            Error::Usage(format!(
                "nothing to bisect: seed {} does not violate {wanted}; replay it without --bisect \
                 to see its verdicts, or find a seed that fails with `run --runs N` or `soak`",
                report.seed
            ))
        })
    }
}
