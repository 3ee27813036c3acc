//! `kv repl`: an interactive session with one client, which keeps its session token between
//! commands.

use std::ops::ControlFlow;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::bail;
use bytes::Bytes;
use clap::{Args, ValueEnum as _};
use kv::client::{Client, ReplicaChoice};
use kv::credentials::Credentials;
use kv::scan::Scan;
use rustyline::completion::{Completer, Pair};
use rustyline::error::ReadlineError;
use rustyline::highlight::Highlighter;
use rustyline::hint::Hinter;
use rustyline::history::FileHistory;
use rustyline::validate::Validator;
use rustyline::{Context, Editor, Helper};

use super::arguments::{self, Level, Target};
use super::inspect::{describe, fetch_statuses, print_kill_outcome, slot_line};
use super::output::ValueForm;
use super::{Exit, output, print, print_error, scan};

mod words;

const HELP: &str = "\
get KEY             read a key
set KEY VALUE       set a key to the rest of the line; also `put`
delete KEY          delete a key; also `del`
scan [PREFIX]       list the keys
level [LEVEL]       print or set the consistency level of reads: local, lease, quorum or replica
slot KEY            print the slot, the shard and the writer of a key
info                print the nodes and the shards of the cluster
kill HOST:PORT      stop one node
help                print this list
exit                end the session, as Ctrl-D does

Commands are case-insensitive. Quote keys and values with spaces: \"a b\" or 'a b'. Within double
quotes, \\n, \\t, \\\", \\\\ and \\x00 are escapes.
Tab completes commands. The arrow keys select earlier lines, and Ctrl-R searches them.";

const COMMANDS: [&str; 10] =
    ["get", "set", "delete", "scan", "level", "slot", "info", "kill", "help", "exit"];

/// Start an interactive shell, with history and completion.
#[derive(Debug, Args)]
#[command(after_help = "\
Example:
  kv repl --node 127.0.0.1:7001 --node 127.0.0.1:7002

Reads at level `replica` are never older than what the same session has written or read.")]
pub(super) struct Repl {
    #[command(flatten)]
    target: Target,
}

impl Repl {
    pub(super) async fn run(self) -> anyhow::Result<Exit> {
        let access = self.target.credentials.load()?;
        let client = self.target.connect(ReplicaChoice::Random, &access).await?;
        let mut session = Session {
            client,
            level: Level::Lease,
            json: self.target.json,
            timeout: self.target.timeout,
            access,
        };

        let mut editor: Editor<WordCompleter, FileHistory> = Editor::new()?;
        editor.set_helper(Some(WordCompleter));
        let history = history_file();
        if let Some(path) = &history {
            let _ = editor.load_history(path); // The file is missing the first time.
        }

        eprintln!("`help` lists the commands, `exit` ends the session.");
        loop {
            match editor.readline("kv> ") {
                Ok(line) => {
                    let _ = editor.add_history_entry(line.as_str()); // History is optional.
                    if session.run(&line).await.is_break() {
                        break;
                    }
                }
                Err(ReadlineError::Interrupted) => {} // Ctrl-C discards the line.
                Err(ReadlineError::Eof) => break,
                Err(error) => return Err(error.into()),
            }
        }

        if let Some(path) = &history
            && let Err(error) = save(&mut editor, path)
        {
            eprintln!("note: cannot write the history to {}: {error}", path.display());
        }
        Ok(Exit::Done)
    }
}

fn save(
    editor: &mut Editor<WordCompleter, FileHistory>,
    path: &PathBuf,
) -> Result<(), ReadlineError> {
    if let Some(dir) = path.parent() {
        std::fs::create_dir_all(dir)?;
    }
    editor.save_history(path)
}

/// Path of the history file, in the state directory of the XDG base directory specification.
fn history_file() -> Option<PathBuf> {
    let state = std::env::var_os("XDG_STATE_HOME")
        .map(PathBuf::from)
        .filter(|path| path.is_absolute())
        .or_else(|| Some(std::env::home_dir()?.join(".local/state")))?;
    Some(state.join("kv").join("history"))
}

struct Session {
    client: Client,
    level: Level,
    json: bool,
    timeout: Duration,
    access: Credentials,
}

impl Session {
    /// Runs the command of a line. Breaks for `exit`.
    async fn run(&mut self, line: &str) -> ControlFlow<()> {
        let line = line.trim();
        let (command, rest) = line.split_once(char::is_whitespace).unwrap_or((line, ""));
        let rest = rest.trim_start();

        match command.to_lowercase().as_str() {
            "" => {}
            "exit" | "quit" => return ControlFlow::Break(()),
            "help" => print(HELP),
            "info" => self.info().await,
            "level" => self.choose_level(rest),
            "kill" => self.kill(rest).await,
            known @ ("get" | "set" | "put" | "delete" | "del" | "slot" | "scan") => {
                if let Err(error) = self.run_key_command(known, rest).await {
                    print_error(&error.to_string(), Some("`help` lists the arguments"));
                }
            }
            _ => print_error(
                &format!("unknown command `{command}`"),
                Some("`help` lists the commands"),
            ),
        }
        ControlFlow::Continue(())
    }

    /// Runs a command whose first argument is a key or a prefix.
    async fn run_key_command(&mut self, command: &str, text: &str) -> anyhow::Result<()> {
        let (key, rest) = words::first(text)?;
        let key = Bytes::from(key);

        match command {
            "set" | "put" if rest.is_empty() => bail!("`{command}` needs a key and a value"),
            "set" | "put" => {
                let outcome = self.client.set(key.clone(), words::value(rest)?.into()).await;
                output::write(&key, outcome, self.json);
            }
            _ if !rest.is_empty() => bail!("`{command}` takes one key; quote it if it has spaces"),
            "scan" => {
                let all = Scan { prefix: key, ..Scan::default() };
                scan::list(&mut self.client, all, None, self.timeout, self.json).await?;
            }
            "get" => {
                let outcome = self.client.get(key.clone(), self.level.into()).await;
                let form = if self.json { ValueForm::Json } else { ValueForm::Text };
                let verbose = !self.json;
                output::read(&key, outcome, &form, verbose)?;
            }
            "delete" | "del" => {
                let outcome = self.client.delete(key.clone()).await;
                output::write(&key, outcome, self.json);
            }
            _ => {
                // The remaining command is `slot`.
                kv::wire::check_key(&key)?;
                if let Err(fail) = self.client.refresh().await {
                    output::failed(&fail, self.json);
                }
                print(&slot_line(&key, self.client.cluster(), self.json));
            }
        }
        Ok(())
    }

    async fn info(&mut self) {
        match self.client.refresh().await {
            Ok(()) => {
                let nodes = fetch_statuses(&self.client, self.timeout).await;
                print(&describe(self.client.cluster(), &nodes, self.json));
            }
            Err(fail) => output::failed(&fail, self.json),
        }
    }

    async fn kill(&self, address: &str) {
        match arguments::address(address) {
            Ok(address) => {
                let outcome = Client::kill(&address, self.timeout, &self.access).await;
                print_kill_outcome(&address, outcome, self.json);
            }
            Err(error) => print_error(error, None),
        }
    }

    fn choose_level(&mut self, name: &str) {
        if !name.is_empty() {
            let ignore_case = true;
            match Level::from_str(name, ignore_case) {
                Ok(level) => self.level = level,
                Err(_) => {
                    return print_error(
                        &format!("unknown level `{name}`"),
                        Some("use local, lease, quorum or replica"),
                    );
                }
            }
        }

        print(&format!("read level: {}", level_name(self.level)));
    }
}

fn level_name(level: Level) -> String {
    level.to_possible_value().map_or_else(String::new, |value| value.get_name().to_owned())
}

/// Completes the words of a line.
struct WordCompleter;

impl Completer for WordCompleter {
    type Candidate = Pair;

    fn complete(
        &self,
        line: &str,
        position: usize,
        _context: &Context<'_>,
    ) -> rustyline::Result<(usize, Vec<Pair>)> {
        Ok(complete(line, position))
    }
}

/// Completions at a position of a line: commands for the first word, levels after `level`.
fn complete(line: &str, position: usize) -> (usize, Vec<Pair>) {
    let before = line.get(..position).unwrap_or(line).to_ascii_lowercase();
    let start = before.rfind(char::is_whitespace).map_or(0, |space| space + 1);
    let (earlier, word) = before.split_at(start);

    let words: Vec<String> = match earlier.trim() {
        "" => COMMANDS.iter().map(|command| (*command).to_owned()).collect(),
        "level" => Level::value_variants().iter().map(|level| level_name(*level)).collect(),
        _ => Vec::new(),
    };

    let pairs = words
        .into_iter()
        .filter(|candidate| candidate.starts_with(word))
        .map(|candidate| Pair { replacement: format!("{candidate} "), display: candidate })
        .collect();
    (start, pairs)
}

impl Hinter for WordCompleter {
    type Hint = String;
}
impl Highlighter for WordCompleter {}
impl Validator for WordCompleter {}
impl Helper for WordCompleter {}

#[cfg(test)]
mod tests {
    use super::*;

    fn candidates(line: &str) -> Vec<String> {
        let (_, pairs) = complete(line, line.len());
        pairs.into_iter().map(|pair| pair.display).collect()
    }

    #[test]
    fn commands_and_levels_are_completed() {
        assert_eq!(candidates("de"), ["delete"]);
        assert_eq!(candidates("  s"), ["set", "scan", "slot"]);
        assert_eq!(candidates("level l"), ["local", "lease"]);
        assert_eq!(candidates("get s"), Vec::<String>::new());
        assert_eq!(candidates("").len(), COMMANDS.len());
    }

    #[test]
    fn the_help_names_every_command() {
        for command in COMMANDS {
            assert!(HELP.lines().any(|line| line.starts_with(command)), "{command}");
        }
    }
}
