//! Damage to the files of an engine. It returns the right data, or an error that names the repair.

use std::fs;
use std::path::{Path, PathBuf};

use kv::engine::{Engine, EngineError, EngineKind};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};

use super::process::{Child, FAILED};
use super::{Content, END, KEYS, apply, batch, batches_in, in_dir, open, temporary_dir};

const DAMAGES: u64 = 200;
const BATCHES: u64 = 8;
const SECTOR_BYTES: usize = 512;

/// The directories of the test: the engine after half of the batches, after all, and damaged.
const EARLIER: &str = "earlier";
const INTACT: &str = "intact";
const DAMAGED: &str = "damaged";

/// The beginnings of a child's lines.
const DONE: &str = "damage: ";
const RIGHT: &str = "right";

pub(super) fn check(kind: EngineKind) {
    let root = temporary_dir();
    let intact = root.path().join(INTACT);
    for numbers in [0..BATCHES / 2, BATCHES / 2..BATCHES] {
        copy(&intact, &root.path().join(EARLIER));
        let engine = open(kind, &in_dir(&intact)).expect("it can be opened");
        numbers.for_each(|number| engine.write(batch(number)).expect("it can be written"));
    }

    let mut refusals = 0;
    for number in 0..DAMAGES {
        let event = format!("damage {number}");
        let lines = Child::start(kind, &number.to_string(), root.path(), None).rest(&event);

        let is_refused = |line: &String| line.starts_with(FAILED) && line.contains("kv repair");
        let is_fine = match &lines[..] {
            [done, last] => done.starts_with(DONE) && (last == RIGHT || is_refused(last)),
            _ => false,
        };
        assert!(is_fine, "{kind} does not withstand {event}:\n{}", lines.join("\n"));
        refusals += u64::from(lines.iter().any(is_refused));
    }
    assert!(refusals > 0, "no damage has reached the data of {kind}");
}

/// The task of a child: damages a copy of the engine, reads it, and reports.
pub(super) fn suffer(kind: EngineKind, root: &Path, number: u64) {
    let print_panic = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        if !kv::engine::catches_panic() {
            print_panic(panic);
        }
    }));

    let dir = root.join(DAMAGED);
    copy(&root.join(INTACT), &dir);

    let mut rng = StdRng::seed_from_u64(number);
    let read = if number % 4 == 3 {
        let engine = open(kind, &in_dir(&dir)).expect("it can be opened");
        damage(root, rng.random_range(0..HARMS_WHILE_OPEN), &mut rng);
        is_right(engine.as_ref(), BATCHES)
    } else {
        damage(root, rng.random_range(0..HARMS), &mut rng);
        // A node replays lost batches from its log, or stops if that lacks them.
        open(kind, &in_dir(&dir)).and_then(|engine| is_right(engine.as_ref(), 0))
    };

    match read {
        Ok(true) => eprintln!("{RIGHT}"),
        Ok(false) => eprintln!("it returns wrong data"),
        Err(error) => eprintln!("{FAILED}{}", error.to_string().replace('\n', " ")),
    }
}

/// Whether scans and single reads find the content after `batches_min` or more batches.
fn is_right(engine: &dyn Engine, batches_min: u64) -> Result<bool, EngineError> {
    let pairs = engine.scan(b""..END, usize::MAX)?;
    let Some(batches) = batches_in(&pairs, batches_min..=BATCHES) else { return Ok(false) };

    let mut expected = Content::new();
    (0..batches).for_each(|number| apply(&mut expected, batch(number)));
    for key in (0..KEYS).map(u16::to_be_bytes) {
        if engine.get(&key)?.as_ref() != expected.get(&key[..]) {
            return Ok(false);
        }
    }
    Ok(true)
}

/// The number of ways in which [`damage`] harms a file. The first ones keep its length.
const HARMS: u8 = 7;
const HARMS_WHILE_OPEN: u8 = 3;

/// Damages one file, in place.
fn damage(root: &Path, harm: u8, rng: &mut StdRng) {
    // Large files are struck more often, but small ones are, too.
    let files = files_in(&root.join(DAMAGED));
    let weight = |file: &PathBuf| fs::metadata(file).map_or(0.0, |it| (it.len() as f64).sqrt());
    let path = files.choose_weighted(rng, weight).expect("the engine has a file with content");
    let name = path.strip_prefix(root.join(DAMAGED)).expect("it is in that directory");

    // Space that was never written is no target.
    let mut bytes = fs::read(path).unwrap_or_default();
    let written = Vec::from_iter((0..bytes.len()).step_by(7).filter(|at| bytes[*at] != 0));
    let at = written.choose(rng).copied().unwrap_or(0);
    let start = at - at % SECTOR_BYTES;
    let sector = start..bytes.len().min(start + SECTOR_BYTES);

    let what = match harm {
        0 | 3 => {
            bytes.get_mut(at).into_iter().for_each(|byte| *byte ^= 1 << rng.random_range(0..8));
            "a flipped bit"
        }
        1 => {
            bytes[sector].fill(0);
            "a sector of zeros"
        }
        2 => {
            rng.fill(&mut bytes[sector]);
            "a sector of noise"
        }
        4 => {
            let mut earlier = fs::read(root.join(EARLIER).join(name)).unwrap_or_default();
            earlier.resize(bytes.len(), 0);
            let end = bytes.len().min(start + 16 * SECTOR_BYTES);
            bytes[start..end].copy_from_slice(&earlier[start..end]);
            "sectors with their earlier content"
        }
        5 => {
            bytes.truncate(at);
            "a cut"
        }
        _ => {
            eprintln!("{DONE}{} is removed", name.display());
            return fs::remove_file(path).expect("a file can be removed");
        }
    };
    eprintln!("{DONE}{what} at byte {at} of {}", name.display());
    fs::write(path, bytes).expect("a file can be written");
}

/// All files below a directory, in order.
fn files_in(dir: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path());
    let below = |path: PathBuf| if path.is_dir() { files_in(&path) } else { vec![path] };

    let mut files = Vec::from_iter(entries.flat_map(below));
    files.sort();
    files
}

/// Replaces a directory by a copy of another.
fn copy(from: &Path, to: &Path) {
    let _ = fs::remove_dir_all(to); // It may not exist.
    for file in files_in(from) {
        let copy = to.join(file.strip_prefix(from).expect("it is in that directory"));
        fs::create_dir_all(copy.parent().unwrap_or(to)).expect("a directory can be created");
        fs::copy(file, copy).expect("a file can be copied");
    }
}
