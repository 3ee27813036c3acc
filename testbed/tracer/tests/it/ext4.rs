//! The default disk against a real ext4.
//!
//! Goal: the model spares nothing that ext4 loses, and invents no loss.
//! Method: one program makes random file calls under the tracer, and on a loop device. A copy of
//! the mounted image is what a power loss leaves. It must equal the crash state `nothing`. After a
//! commit of the journal that the model has not seen, it must equal `sizes`.
//!
//! No page is old enough for write-back. But a commit takes one along if a truncation has cut it,
//! or a direct write has allocated it. So a few sequences may need that one page written back.

mod sequence;

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;
use std::time::Duration;

use splitbrain_tracer::{Command, DiskConfig, Survival};
use walkdir::WalkDir;

use crate::files::Site;
use crate::harness::{compile, traced};

static PROGRAM: LazyLock<PathBuf> = LazyLock::new(|| compile("cc", "file_calls.c", &[]));

/// Runs its arguments on a new ext4, and leaves its two states in directories. The image is large
/// because ext4 stops delaying allocations when space is short.
const ON_EXT4: &str = r#"
mkdir memory; mount -t tmpfs none memory; cd memory
mkdir disk
/sbin/mkfs.ext4 -q -T default -N 64 -J size=4 -E lazy_itable_init=0 image 1G
mount -o loop image disk
rmdir disk/lost+found

"$@"
cp image uncommitted
sync disk
cp image committed

for state in uncommitted committed; do
    mount -o loop $state disk
    cp -r disk ../$state
done
"#;

/// The content at each path, as runs of equal bytes, and `x` if it is executable. A directory has
/// no content.
type State = BTreeMap<PathBuf, String>;

fn state_of(dir: &Path) -> State {
    let describe = |run: &[u8]| format!("{}*{} ", run[0].max(b'0').escape_ascii(), run.len());

    let mut state = State::new();
    for entry in WalkDir::new(dir).min_depth(1).into_iter().map(Result::unwrap) {
        let is_file = entry.file_type().is_file();
        let content = if is_file { fs::read(entry.path()).unwrap() } else { Vec::new() };
        let mut runs: String = content.chunk_by(u8::eq).map(describe).collect();
        if is_file && fs::metadata(entry.path()).unwrap().mode() & 0o100 != 0 {
            runs.push('x');
        }
        state.insert(entry.path().strip_prefix(dir).unwrap().into(), runs);
    }
    state
}

/// The states that ext4 leaves, each with the crash state that stands for it.
fn on_ext4(calls: &[String]) -> [(Survival, State); 2] {
    let dir = tempfile::tempdir().unwrap();

    // The mounts and their loop devices go with the namespace, however the test ends.
    let mut shell = std::process::Command::new("unshare");
    shell.args(["--mount", "sh", "-ec", ON_EXT4, "sh"]).arg(&*PROGRAM).arg("disk").args(calls);
    let output = shell.current_dir(&dir).output().unwrap();
    assert!(output.status.success(), "{calls:?} give {output:?}");

    [(Survival::Nothing, "uncommitted"), (Survival::Sizes, "committed")]
        .map(|(survival, name)| (survival, state_of(&dir.path().join(name))))
}

fn on_model(calls: &[String], model: &DiskConfig) -> State {
    let site = Site::new(model.clone());
    site.disk.track();

    let mut arguments = vec![root::RUN.into()];
    arguments.extend(calls.iter().map(OsString::from));
    let command = Command { program: PROGRAM.clone(), arguments, ..Command::default() };
    traced(site.config(), &command).unwrap();

    site.disk.lose_power(Duration::ZERO).unwrap();
    state_of(site.dir.path())
}

/// How a model compares with ext4, from good to bad.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Comparison {
    Equal,
    EqualAfterWriteBack,
    /// With the calls and both states.
    Different(String),
}

fn compare_state(calls: &[String], real: &State, model: &DiskConfig) -> Comparison {
    let modelled = on_model(calls, model);
    if modelled == *real {
        return Comparison::Equal;
    }

    let explains = |variant: &Vec<String>| on_model(variant, model) == *real;
    if modelled.keys().eq(real.keys()) && sequence::with_write_back(calls).iter().any(explains) {
        return Comparison::EqualAfterWriteBack;
    }

    let calls = ('A'..).zip(calls).map(|(letter, call)| format!("{letter}: {call}"));
    let calls = Vec::from_iter(calls).join(", ");
    let survival = model.survival.unwrap();
    Comparison::Different(format!("{calls}\n  ext4: {real:?}\n  {survival:?}: {modelled:?}"))
}

/// Compares both states of a sequence, and returns the worse result.
fn compare(calls: &[String], model: &DiskConfig) -> Comparison {
    let [uncommitted, committed] = on_ext4(calls).map(|(survival, real)| {
        let survival = model.survival.or(Some(survival));
        compare_state(calls, &real, &DiskConfig { survival, ..model.clone() })
    });
    uncommitted.max(committed)
}

fn assert_agreement(sequences: u64) {
    let mut written_back = 0;
    let mut differences = Vec::new();
    for seed in 1..=sequences {
        match compare(&sequence::draw(seed), &DiskConfig::default()) {
            Comparison::Equal => {}
            Comparison::EqualAfterWriteBack => written_back += 1,
            Comparison::Different(how) => differences.push(format!("seed {seed}: {how}")),
        }
    }

    println!("{written_back} of {sequences} sequences need a write-back");
    assert!(differences.is_empty(), "{}", differences.join("\n"));
    assert!(written_back <= sequences.div_ceil(30), "the model loses pages that ext4 keeps");
}

#[test]
#[ignore = "long, needs loop devices"]
fn model_leaves_what_ext4_leaves() {
    assert_agreement(15);
}

/// Regression: both changes were durable at once, and a `chmod` gave `fsync` nothing to commit.
#[test]
#[ignore = "long, needs loop devices"]
fn exchange_and_chmod_enter_the_journal() {
    let setup = ["create a - 0 1", "create b - 0 2", "syncfs a"];
    let sequences: [&[&str]; 3] = [
        &["exchange a b", "chmod a", "fdatasync a"],
        &["create c - 0 3", "exchange c a", "fsync b", "sync-directory ."],
        &["remove a", "chmod b", "fsync b"],
    ];

    for sequence in sequences {
        let calls = Vec::from_iter(setup.iter().chain(sequence).map(ToString::to_string));
        assert_eq!(compare(&calls, &DiskConfig::default()), Comparison::Equal);
    }
}

#[test]
#[ignore = "nightly, needs loop devices"]
fn model_leaves_what_ext4_leaves_in_a_thousand_sequences() {
    assert_agreement(1000);
}

#[test]
#[ignore = "long, needs loop devices"]
fn comparison_rejects_a_kinder_and_a_stricter_model() {
    // Regression: names were durable at once, as they are in this crash state.
    let kinder = DiskConfig { survival: Some(Survival::Sizes), ..DiskConfig::default() };
    let stricter = DiskConfig { needs_directory_syncs: true, ..DiskConfig::default() };

    let calls = ["create a - 0 1", "fsync a", "rename a b"].map(String::from);
    assert_eq!(compare(&calls, &DiskConfig::default()), Comparison::Equal);
    for model in [kinder, stricter] {
        assert!(matches!(compare(&calls, &model), Comparison::Different(_)), "{model:?}");
    }
}
