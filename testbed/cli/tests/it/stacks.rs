//! Stacks and cores.
//!
//! Goal: a crash, a hang and `--until` lead an ordinary user to the right line, and nothing else is
//! taken for a crash. Method: the programs in `tests/stacks`, in which comments mark those lines.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::process::Command;

use crate::program::{Ended, Site};

/// A system whose client answers by itself.
const SYSTEM: &str = r#"
nodes = 1
start_timeout = "2s"
parameters.ready = "true"
probe.ready = "sleep 0.1; {ready}"
client.run = """sed -u 's/"type":"[a-z]*/&_ok/'"""
client.operations = ["echo"]
"#;

const SHORT: &str = "name = 'short'\n[workload]\nduration = '3s'\nclients = 1\n";

/// A program that is built in a site.
struct Program {
    site: Site,
    source: &'static str,
}

impl Program {
    fn build(compiler: &str, source: &'static str) -> Self {
        let mut site = Site::new();
        site.gdb = "gdb";
        site.write("short.toml", SHORT);
        let sources = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/stacks");
        fs::copy(sources.join(source), site.path(source)).unwrap();

        let program = Self { site, source };
        program.shell(&format!("{compiler} {source}"));
        program
    }

    fn faulty() -> Self {
        Self::build("cc -g -pthread -o faulty", "faulty.c")
    }

    fn shell(&self, script: &str) -> String {
        let mut shell = Command::new("sh");
        let output = shell.args(["-c", script]).current_dir(self.site.path("")).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    /// Runs a subcommand on a system with this server.
    fn serve(&self, server: &str, command: &str) -> Ended {
        self.site.write("mine.toml", &format!("{SYSTEM}[[process]]\nrun = '{server}'"));
        self.site.line(&format!("{command} short.toml --system mine.toml -w echo"))
    }

    /// `FILE:LINE` of the line that ends with a comment.
    fn line(&self, comment: &str) -> String {
        let source = self.read(self.source);
        let index = source.lines().position(|line| line.ends_with(&format!("// {comment}")));
        format!("{}:{}", self.source, index.unwrap() + 1)
    }

    fn read(&self, path: &str) -> String {
        fs::read_to_string(self.site.path(path)).unwrap()
    }
}

#[test]
#[ignore = "needs virtual time"]
fn crash_names_its_line_and_leaves_a_small_core_that_gdb_opens() {
    let program = Program::faulty();
    let ended = program.serve("cp faulty {dir}; exec {dir}/faulty crashes", "run --seed 1");
    let frame = format!("(SIGSEGV) in apply at {}\n", program.line("crashes"));
    ended.fails(&["node_stopped"], &[&frame, "replay: splitbrain"]);

    for file in [ended.after("stacks: "), ended.after("report: ")] {
        let text = program.read(file);
        assert!(text.contains(&program.line("joins")) && !text.contains("a secret"), "{text}");
    }

    let gdb = ended.after("core of n1: ");
    assert!(program.shell(&format!("{gdb} -batch -ex 'print *term'")).contains("= 40"));
    let core = program.site.path(gdb.rsplit(' ').next().unwrap()).metadata().unwrap();
    assert!(core.len() < 16 << 20 && core.mode() & 0o077 == 0, "{core:?}");
}

#[test]
#[ignore = "needs virtual time"]
fn wrappers_handlers_and_the_c_library_do_not_hide_the_faulty_line() {
    let program = Program::faulty();
    for (way, line) in [("aborts", "aborts"), ("raises", "crashes"), ("exits", "crashes")] {
        let ended = program.serve(&format!("timeout 99 ./faulty {way}; exit 1"), "replay --seed 1");
        assert!(ended.after("stopped by itself: ").contains(&program.line(line)), "{ended:?}");
    }
}

#[test]
#[ignore = "needs virtual time"]
fn survived_signal_and_kill_are_no_crashes() {
    let program = Program::faulty();
    let kill = "ops_per_second = 50\n[[fault]]\nat = '1.5s'\nkill = 'any'\nfor = '500ms'";
    program.site.write("short.toml", &format!("{SHORT}{kill}"));

    let ended = program.serve("./faulty survives", "replay --seed 1");
    ended.assert(0, &[]);
    assert!(!ended.text.contains("Stacks") && !ended.text.contains("SIGSEGV"), "{ended:?}");
}

#[test]
#[ignore = "needs virtual time"]
fn hang_shows_where_the_threads_are() {
    let program = Program::faulty();
    for ended in [
        program.serve("./faulty deadlocks", "replay --seed 1 --set ready=false"),
        program.site.line("replay no-faults -w echo --seed 1 --bin ./faulty -- deadlocks"),
    ] {
        let stacks = program.read(ended.after("Stacks: "));
        assert!(stacks.contains(&program.line("deadlocks")), "{stacks}");
    }

    let ended = program.site.line("replay no-faults -w echo --seed 1 --bin ./faulty -- loops");
    let stacks = program.read(ended.after("Stacks: "));
    assert!(stacks.contains(&program.line("loops")), "{stacks}");
}

#[test]
#[ignore = "needs virtual time"]
fn pattern_stops_right_at_its_write() {
    let program = Program::faulty();
    for (server, log, ready) in
        [("./faulty logs", "n1.log", true), ("./faulty logs 2>{dir}/own.log", "own.log", false)]
    {
        let command = format!("replay --seed 1 --until in.term.42$ --set ready={ready}");
        let ended = program.serve(server, &command);
        ended.assert(3, &["n1 logs: leads in term 42", ">> thread", &program.line("logs")]);
        assert!(program.read(&format!("{}/{log}", ended.after("Logs: "))).ends_with("term 42\n"));
    }

    for until in ["resigns", "1h"] {
        let command = format!("replay --seed 1 --until {until}");
        program.serve("./faulty logs", &command).explains(2, &[]);
    }
}

#[test]
#[ignore = "needs virtual time"]
fn crash_without_gdb_names_its_function_and_what_to_install() {
    let mut program = Program::faulty();
    program.site.gdb = "/no/gdb";
    let ended = program.serve("exec ./faulty crashes", "run --seed 1");
    ended.fails(&["node_stopped"], &["in apply of faulty", "install gdb", "core of n1: "]);
}

#[test]
#[ignore = "long, needs virtual time"]
fn finding_has_the_stacks_and_the_command_for_the_core() {
    let program = Program::faulty();
    let ended = program.serve("./faulty crashes", "soak --seed 1 --runs 2 --jobs 1 --out soak");
    ended.fails(&["node_stopped"], &[&program.line("crashes")]);
    assert_eq!(program.shell("ls soak/found").lines().count(), 1);
    assert_eq!(program.shell("find . -name '*core*'"), "");

    let stacks = program.read(ended.after("stacks: "));
    let replay = stacks.lines().find(|line| line.contains("splitbrain replay")).unwrap();
    program
        .site
        .line(replay.trim())
        .fails(&["node_stopped"], &["has the same", "Core of n1: gdb "]);
}

#[test]
#[ignore = "long, needs virtual time"]
fn go_and_java_show_their_own_frames() {
    for (program, server) in [
        (Program::build("go build -ldflags=-s", "stuck.go"), "./stuck"),
        (Program::build("javac", "Stuck.java"), "java Stuck"),
    ] {
        let ended = program.serve(server, "replay --seed 1 --until stuck");
        ended.assert(3, &[&program.line("logs")]);
        let stacks = program.read(ended.after("Stacks: "));
        assert!(stacks.contains(&program.line("waits")) && !stacks.contains("crashes"), "{stacks}");
    }
}
