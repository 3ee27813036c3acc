//! The commands in the pages about the checker print what the pages show, and the pages teach every
//! guarantee and anomaly. `BLESS=1` rewrites the outputs.

use std::{fmt::Write, fs, path::Path, process::Command};

use checker::{Analysis, Guarantee, History, Options};

const PAGES: [&str; 2] = ["docs/store/guarantees.md", "docs/testbed/anomalies.md"];

/// The beginnings of the lines that the pages leave out, since they are alike in all examples.
const LEFT_OUT: [&str; 4] = ["checker/testdata/", "model: ", "reading: ", "ruled out, "];

/// The page with the present output after each command.
fn with_outputs(page: &str, root: &Path) -> String {
    let mut fresh = String::new();
    let mut is_output = false;
    for line in page.lines() {
        is_output &= !line.starts_with("```") && !line.starts_with("$ ");
        if !is_output {
            writeln!(fresh, "{line}").unwrap();
        }

        if let Some(command) = line.strip_prefix("$ ") {
            let command = command.replace("cargo splitbrain", "\"$0\"");
            let mut shell = Command::new("sh");
            let output = shell
                .args(["-c", &command, env!("CARGO_BIN_EXE_splitbrain")])
                .current_dir(root)
                .output()
                .unwrap();
            assert!(output.stderr.is_empty(), "{line}: {output:?}");
            let output = String::from_utf8(output.stdout).unwrap();
            let is_shown = |line: &&str| !LEFT_OUT.iter().any(|start| line.starts_with(start));
            fresh.extend(output.split_inclusive('\n').filter(is_shown));
            is_output = true;
        }
    }
    fresh
}

#[test]
fn pages_show_the_present_output_for_every_guarantee_and_anomaly() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let mut all = String::new();
    for name in PAGES {
        let page = fs::read_to_string(root.join(name)).unwrap();
        let fresh = with_outputs(&page, &root);
        if std::env::var_os("BLESS").is_some() {
            fs::write(root.join(name), &fresh).unwrap();
        } else {
            assert!(page == fresh, "{name} is out of date; run the test with BLESS=1");
        }
        all += &fresh;
    }

    for guarantee in Guarantee::ALL {
        assert!(
            all.contains(&format!("\n{guarantee:<24} violated: ")),
            "{guarantee} is not taught"
        );
    }

    for (path, ..) in super::of_models() {
        let analysis =
            Analysis::new(&History::read(&path).unwrap(), None, &Options::default()).unwrap();
        for anomaly in analysis.verdicts.iter().filter_map(|named| named.checked.anomalies.first())
        {
            assert!(
                all.contains(&format!(": {}: ", anomaly.name)),
                "{} is not taught",
                anomaly.name
            );
        }
    }
}
