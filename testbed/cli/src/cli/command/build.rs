//! `go test`, `cargo test` and their `run` as commands. They compile once, outside the runs.
//!
//! Both tools can start their programs through another one. Ours only records each call, so the
//! tools interpret their own flags. The runs then get a script that makes those calls.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;
use std::{env, io};

use checker::text::quoted;
use parking_lot::Mutex;
use rand::RngExt as _;
use testbed::error::Error;
use testbed::notice;
use testbed::paths::{Cache, relative};
use testbed::seed::stream;
use testbed::workload::shell_line;

/// Time after which the programs of a command are removed from the cache.
const KEPT_FOR: Duration = Duration::from_secs(7 * 24 * 3600);

/// The flags with which `go test` does more than to start its programs, or less.
const REFUSED_OF_GO: [&str; 6] = ["c", "coverprofile", "exec", "fuzz", "json", "n"];

/// An older Cargo runs doc tests by itself.
const CARGO_MINOR_MIN: u32 = 89;

/// The variables that describe the build or the recorder, and not the program.
const OF_BUILD: [&str; 7] =
    ["_", "CARGO_MAKEFLAGS", "OLDPWD", "PATH", "PWD", "RUST_TEST_THREADS", "SHLVL"];

/// What the runs have in place of the temporary directory of a build.
const SCRATCH: &str = "/tmp/splitbrain-build";

/// A command that compiles programs, and runs them.
struct Build<'a> {
    words: &'a [String],
    variables: &'a [(String, String)],
    is_go: bool,
    /// The index of the word `test` or `run`.
    verb: usize,
    is_test: bool,
}

/// A start of a program.
struct Call {
    dir: PathBuf,
    words: Vec<String>,
    /// The variables that the tool has set.
    variables: BTreeMap<String, String>,
    /// A copy of the program.
    copy: PathBuf,
    doc_test: Option<DocTest>,
}

/// A doc test that is a program by itself.
struct DocTest {
    name: String,
    should_panic: bool,
}

/// Builds the programs of a command, and returns the script that runs them. `None` if the command
/// compiles nothing. `variables` are those of `--env`.
pub(in crate::cli) fn build(
    words: &[String],
    variables: &[(String, String)],
) -> Result<Option<PathBuf>, Error> {
    // Each finding of a directory reads its command anew.
    static BUILT: Mutex<BTreeSet<PathBuf>> = Mutex::new(BTreeSet::new());

    let Some(build) = Build::of(words, variables) else { return Ok(None) };
    let once = || {
        let script = build.cache()?.join("run.sh");
        let mut built = BUILT.lock();
        if !built.contains(&script) {
            build.check()?;
            build.write(&script)?;
            built.insert(script.clone());
        }
        io::Result::Ok(Some(script))
    };
    once().map_err(|error| Error::Usage(format!("cannot build `{}`: {error}", shell_line(words))))
}

impl<'a> Build<'a> {
    fn of(words: &'a [String], variables: &'a [(String, String)]) -> Option<Self> {
        let is_go = match Path::new(&words[0]).file_name()?.to_str()? {
            "go" => true,
            "cargo" => false,
            _ => return None,
        };
        let is_verb = |index: &usize| {
            !words[*index].starts_with(['+', '-'])
                && !["-C", "-Z", "--color", "--config"].contains(&&*words[index - 1])
        };
        let verb = (1..words.len()).find(is_verb)?;
        let is_test = match &*words[verb] {
            "test" | "t" | "nextest" => true,
            "run" | "r" => false,
            _ => return None,
        };
        Some(Self { words, variables, is_go, verb, is_test })
    }

    /// The names of the flags of the tool itself.
    fn flags(&self) -> impl Iterator<Item = &str> {
        let own = self.words.iter().take_while(|word| !["--", "-args"].contains(&&***word));
        own.filter_map(|word| word.strip_prefix('-')?.trim_start_matches('-').split('=').next())
    }

    /// Refuses what would not work, or would run a test outside the runs.
    fn check(&self) -> io::Result<()> {
        let refuse = |why: &str| Err(io::Error::other(why));
        if !self.is_test {
            return Ok(());
        }
        if self.is_go && self.flags().any(|flag| flag == "bench") {
            return refuse(
                "a benchmark would hardly end, since computing takes no time; remove -bench",
            );
        }
        if self.is_go {
            let Some(flag) = self.flags().find(|flag| REFUSED_OF_GO.contains(flag)) else {
                return Ok(());
            };
            return refuse(&format!("-{flag} needs Go to run the tests itself; remove it"));
        }
        if self.words[self.verb] == "nextest" {
            return refuse("nextest runs the tests itself; use `cargo test`");
        }

        let version = self.about_cargo("release: ")?;
        let minor = version.split('.').nth(1).and_then(|minor| minor.parse().ok()).unwrap_or(0);
        let selects = |flag| ["all-targets", "bin", "bins", "lib", "test", "tests"].contains(&flag);
        if minor < CARGO_MINOR_MIN && !self.flags().any(selects) {
            return refuse(&format!("doc tests need Cargo 1.{CARGO_MINOR_MIN}; add --tests"));
        }
        Ok(())
    }

    /// The rest of a line of `cargo -vV`.
    fn about_cargo(&self, label: &str) -> io::Result<String> {
        let toolchain = self.words.get(1).filter(|word| word.starts_with('+'));
        let mut cargo = Command::new(&self.words[0]);
        let printed = cargo.args(toolchain).arg("-vV").stderr(Stdio::inherit()).output()?.stdout;

        let printed = String::from_utf8_lossy(&printed);
        let found = printed.lines().find_map(|line| line.strip_prefix(label));
        found.map(str::to_owned).ok_or(io::Error::other("`cargo -vV` does not work"))
    }

    /// Creates the directory of this command in the cache, and removes those that are out of use.
    fn cache(&self) -> io::Result<PathBuf> {
        let all = Cache::Builds.dir().ok_or(io::Error::other("there is no cache; set HOME"))?;
        for other in fs::read_dir(&all).into_iter().flatten().flatten() {
            if other.metadata()?.modified()?.elapsed().is_ok_and(|age| age > KEPT_FOR) {
                let _ = fs::remove_dir_all(other.path());
            }
        }

        let identity = format!("{:?}", (env::current_dir()?, self.words, self.variables));
        let dir = all.join(format!("{:016x}", stream(0, &identity, 0).random::<u64>()));
        fs::create_dir_all(&dir)?;
        dir.canonicalize()
    }

    /// Builds the programs, and writes the script. Each file is replaced in one step, since another
    /// command may be running it.
    fn write(&self, script: &Path) -> io::Result<()> {
        let cache = script.parent().expect("it is in the cache");
        let records = tempfile::tempdir_in(cache)?;

        let mut text = format!("built=${{0%/*}}\nstatus=0\nmkdir -p {SCRATCH}/gocoverdir\n");
        for (number, call) in self.record(records.path())?.into_iter().enumerate() {
            text += &self.line(call, cache, number)?;
        }
        text += "exit $status\n";

        let draft = records.path().join("draft");
        fs::write(&draft, text)?;
        fs::rename(draft, script)
    }

    /// Runs the tool, and returns the calls that it would have made.
    fn record(&self, dir: &Path) -> io::Result<Vec<Call>> {
        let recorder = dir.join("record.sh");
        fs::write(&recorder, include_str!("record.sh"))?;
        let status = self.command(&recorder)?.stdout(File::create(dir.join("stdout"))?).status()?;

        let printed = String::from_utf8_lossy_owned(fs::read(dir.join("stdout"))?);
        let listed = fs::read_to_string(dir.join("calls")).unwrap_or_default();
        let calls = listed.lines().map(|record| Call::read(record.as_ref(), &printed));
        let mut calls = calls.collect::<io::Result<Vec<_>>>()?;

        // Cargo fails if a doc test should panic, since the recorder does not.
        let doc_tests = calls.iter().flat_map(|call| &call.doc_test);
        let panicking = doc_tests.filter(|test| test.should_panic).count();
        let is_explained = panicking > 0 && printed.matches(" ... FAILED\n").count() == panicking;
        if !status.success() && !is_explained {
            notice!("{}", printed.trim_end());
            return Err(io::Error::other("it has failed; correct the errors above"));
        }
        if is_explained {
            notice!("note: ignore that error; the doc tests that should panic have not run yet");
        }
        if calls.is_empty() {
            return Err(io::Error::other("it has started no program; check its arguments"));
        }

        // Go works on several packages at once.
        if self.is_go {
            calls.sort_by(|one, other| one.dir.cmp(&other.dir));
        }
        Ok(calls)
    }

    fn command(&self, recorder: &Path) -> io::Result<Command> {
        // Go wants `-C DIR` before all other flags.
        let ours_at = match self.words.get(self.verb + 1) {
            Some(flag) if self.is_go && flag == "-C" => self.words.len().min(self.verb + 3),
            _ => self.verb + 1,
        };
        let mut ours = Vec::new();
        if self.is_go {
            ours.push(format!("-exec=sh '{}'", recorder.display()));
            // Only then do the programs list their tests.
            ours.extend(self.is_test.then(|| "-v".to_owned()));
        } else {
            // A runner that the user has configured for the host would win over one for all.
            for target in [&self.about_cargo("host: ")?, "cfg(all())"] {
                ours.push(format!("--config=target.'{target}'.runner=['sh', {recorder:?}]"));
            }
            let stops = self.is_test && self.flags().all(|flag| flag != "no-fail-fast");
            ours.extend(stops.then(|| "--no-fail-fast".to_owned()));
        }

        // Cargo names a doc test before it starts it, unless it is quiet or runs several at once.
        let hides_names =
            |word: &&String| self.is_test && !self.is_go && ["-q", "--quiet"].contains(&&***word);
        let words = self.words[1..ours_at].iter().chain(&ours).chain(&self.words[ours_at..]);

        let mut command = Command::new(&self.words[0]);
        command.args(words.filter(|word| !hides_names(word))).stdin(Stdio::null());
        command.envs(self.variables.iter().cloned()).env("RUST_TEST_THREADS", "1");
        Ok(command)
    }

    /// The line of the script for a call. A program that the tool has removed moves to the cache.
    fn line(&self, mut call: Call, cache: &Path, number: usize) -> io::Result<String> {
        let original = call.dir.join(call.words.remove(0));
        let mut program = quoted(&original.display().to_string()).to_string();
        if !original.exists() {
            let name = format!("{number}/{}", original.file_name().unwrap_or_default().display());
            fs::create_dir_all(cache.join(number.to_string()))?;
            fs::rename(&call.copy, cache.join(&name))?;
            program = format!("\"$built\"/{}", quoted(&name));

            let temporary = original.parent().unwrap_or(&original).display().to_string();
            for word in &mut call.words {
                *word = word.replace(&temporary, SCRATCH);
            }
        }

        // The run sets those of `--env` itself, and they may be secrets.
        let mut start = String::new();
        for (name, value) in &call.variables {
            if original == Path::new(value) {
                start += &format!("{}={program} ", quoted(name));
            } else if self.variables.iter().all(|(given, _)| given != name) {
                start += &format!("{}={} ", quoted(name), quoted(value));
            }
        }

        let dir = Path::new(".").join(relative(&call.dir, &env::current_dir()?));
        let dir = dir.display().to_string();
        let start = format!(
            "(cd {} && exec env {start}{program} {})",
            quoted(&dir),
            shell_line(&call.words)
        );
        Ok(match call.doc_test {
            None => format!("{start} || status=$(($? > status ? $? : status))\n"),
            Some(DocTest { name, should_panic }) => format!(
                "if {}{start}; then echo {test} ok; else echo {test} FAILED; status=101; fi\n",
                if should_panic { "! " } else { "" },
                test = quoted(&format!("test {name} ..."))
            ),
        })
    }
}

impl Call {
    /// Reads a record. `printed` is the output of the tool.
    fn read(record: &Path, printed: &str) -> io::Result<Self> {
        let list = |file| {
            let bytes = fs::read(record.join(file))?;
            let text = String::from_utf8_lossy(&bytes);
            io::Result::Ok(Vec::from_iter(text.split_terminator('\0').map(str::to_owned)))
        };

        let mut variables = BTreeMap::new();
        for (name, value) in list("environment")?.iter().filter_map(|entry| entry.split_once('=')) {
            let is_inherited = env::var_os(name).is_some_and(|own| own.to_string_lossy() == value);
            if !is_inherited && !OF_BUILD.contains(&name) {
                variables.insert(name.to_owned(), value.to_owned());
            }
        }

        let position = fs::read_to_string(record.join("printed"))?.trim().parse().unwrap_or(0);
        let doc_test = printed.split_at_checked(position).and_then(|(before, after)| {
            let name = before.lines().last()?.strip_circumfix("test ", " ... ")?;
            Some(DocTest { name: name.to_owned(), should_panic: after.starts_with("FAILED") })
        });

        let mut words = list("words")?;
        let dir = words.remove(0).into();
        Ok(Self { dir, words, variables, copy: record.join("program"), doc_test })
    }
}
