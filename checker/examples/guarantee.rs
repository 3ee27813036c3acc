//! Checks one guarantee of a history, with the node events beside it. The lab `history` is graded
//! with this program, because it builds in seconds.
//!
//! `cargo run -p splitbrain-checker --example guarantee -- GUARANTEE HISTORY`
//!
//! It exits with 0 for `holds`, 1 for `violated`, 3 for `unknown`, and 2 after an error.

use std::{error::Error, path::Path, process::ExitCode};

use splitbrain_checker::{History, Limits, Verdict, check_all, node_events};

fn check() -> Result<Verdict, Box<dyn Error>> {
    let [guarantee, path] = &std::env::args().skip(1).collect::<Vec<_>>()[..] else {
        return Err("pass a guarantee and a history".into());
    };
    let history = History::read(Path::new(path))?;
    let events = node_events::beside(Path::new(path)).map(|path| node_events::read(&path));
    let events = events.transpose()?.unwrap_or_default();
    Ok(check_all(&history, &events, &[guarantee.parse()?], &Limits::default()).remove(0).1)
}

fn main() -> ExitCode {
    match check().inspect(|verdict| println!("{verdict}")) {
        Ok(verdict) if verdict.holds() => ExitCode::SUCCESS,
        Ok(verdict) if verdict.is_violated() => ExitCode::from(1),
        Ok(_) => ExitCode::from(3),
        Err(error) => {
            eprintln!("error: {error}");
            ExitCode::from(2)
        }
    }
}
