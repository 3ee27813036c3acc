//! Checks one guarantee of a history, with the node events beside it. The lab `history` is graded
//! with this program, because it builds in seconds.
//!
//! `cargo run -p splitbrain-checker --example guarantee -- GUARANTEE HISTORY`
//!
//! It exits with 0 for `holds`, 1 for `violated`, 3 for `unknown`, and 2 after an error.

use std::{error::Error, path::Path, process::ExitCode};

use splitbrain_checker::{History, Limits, Verdict, check_all, node_events};

fn check() -> Result<Verdict, Box<dyn Error>> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [guarantee, path] = &arguments[..] else {
        return Err("pass a guarantee and a history".into());
    };

    let path = Path::new(path);
    let history = History::read(path)?;
    let events = match node_events::beside(path) {
        Some(path) => node_events::read(&path)?,
        None => Vec::new(),
    };

    let mut verdicts = check_all(&history, &events, &[guarantee.parse()?], &Limits::default());
    let (_, verdict) = verdicts.remove(0);
    Ok(verdict)
}

fn main() -> ExitCode {
    match check().inspect(|verdict| println!("{verdict}")) {
        Ok(Verdict::Holds) => ExitCode::SUCCESS,
        Ok(Verdict::Violated(_)) => ExitCode::from(1),
        Ok(Verdict::Unknown(_)) => ExitCode::from(3),
        Err(error) => {
            eprintln!("error: {error}");
            ExitCode::from(2)
        }
    }
}
