//! `kv wal`: inspects a write-ahead log without changing it.

use std::io::{self, Write as _};

use clap::{Args, Subcommand};
use kv::wal::inspection::{Inspection, Part, inspect};
use kv::wal::record::Record;
use serde_json::{Value, json};

use super::data::{Dir, open};
use super::{Exit, output, print};

/// Inspect a write-ahead log without changing it.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  kv wal dump ./data
  kv wal verify ./data --json

Exit codes: 0 the log is intact; 1 it is damaged or missing.")]
pub(super) struct Wal {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Print every record with its file and byte offset
    Dump(Dir),
    /// Check every record of the log; the engine is not checked
    Verify(Dir),
}

impl Wal {
    pub(super) fn run(self) -> anyhow::Result<Exit> {
        let (Command::Dump(dir) | Command::Verify(dir)) = &self.command;
        let is_dump = matches!(self.command, Command::Dump(_));
        let files = open(&dir.dir)?;

        let mut out = io::BufWriter::new(io::stdout().lock());
        let mut records = 0_u64;
        let found = inspect(files.as_ref(), &mut |file, byte, part| {
            records += u64::from(matches!(part, Part::Record(_)));
            if is_dump {
                let (mut fields, text) = describe(&part);
                let line = if dir.json {
                    fields["file"] = json!(file);
                    fields["byte"] = json!(byte);
                    fields.to_string()
                } else {
                    format!("{file} {byte:>10}  {text}")
                };
                // A reader that has gone away (`| head`) is no error.
                let _ = writeln!(out, "{line}");
            }
        });
        let _ = out.flush();
        drop(out);

        let found = found?;
        print(&if dir.json {
            summary_as_json(&found, records).to_string()
        } else {
            summary(&found, records)
        });

        match found.damaged {
            None => Ok(Exit::Done),
            Some(_) => Ok(Exit::Failed),
        }
    }
}

/// Describes a part of the log, as JSON and as text.
fn describe(part: &Part<'_>) -> (Value, String) {
    let (mut fields, text) = match part {
        Part::Start { is_restart, end, promised, suspect } => {
            let (name, start) = if *is_restart {
                ("restart", "the log was reset, and continues")
            } else {
                ("start", "the log continues")
            };
            let fields = json!({
                "record": name,
                "end": output::version(*end),
                "promised": promised.0,
                "suspect": place_as_json(suspect.as_ref()),
            });
            let suspect = suspect.as_ref().map(under_repair).unwrap_or_default();
            let text = format!("{start} after {end}, {promised} promised{suspect}");
            (fields, text)
        }
        Part::Record(Record::EpochStart(_)) => {
            (json!({ "record": "epoch_start" }), "epoch start".to_owned())
        }
        Part::Record(Record::Set { key, value, .. }) => {
            let (key, value) = (output::text(key), output::text(value));
            let fields = json!({ "record": "set", "key": key, "value": value });
            (fields, format!("set {key} = {value}"))
        }
        Part::Record(Record::Delete { key, .. }) => {
            let key = output::text(key);
            let fields = json!({ "record": "delete", "key": key });
            (fields, format!("delete {key}"))
        }
        Part::Record(Record::Slots { change, rows, .. }) => {
            let (change, bytes) = (output::text(change), rows.len());
            let fields = json!({ "record": "slots", "change": change, "row_bytes": bytes });
            (fields, format!("slots {change}, {bytes} bytes of rows"))
        }
        Part::Record(Record::Truncate(end)) => {
            let fields = json!({ "record": "truncate", "after": output::version(*end) });
            (fields, format!("truncate after {end}"))
        }
        Part::Record(Record::Promise(epoch)) => {
            let fields = json!({ "record": "promise", "epoch": epoch.0 });
            (fields, format!("promise {epoch}"))
        }
        Part::Record(Record::SyncMark(byte)) => {
            let fields = json!({ "record": "sync_mark", "synced": byte });
            (fields, format!("synced up to byte {byte}"))
        }
        Part::Record(Record::RepairFinished) => {
            (json!({ "record": "whole" }), "repair finished".to_owned())
        }
        Part::Record(Record::DataLost) => {
            let text = "repair started: the disk was replaced, or is an older copy";
            (json!({ "record": "data_lost" }), text.to_owned())
        }
    };

    if let Part::Record(record) = part
        && let Some(version) = record.entry_version()
    {
        fields["version"] = output::version(version);
        return (fields, format!("{version}  {text}"));
    }
    (fields, text)
}

fn under_repair((file, byte): &(String, u64)) -> String {
    format!("; under repair since it was damaged at byte {byte} of {file}")
}

fn place_as_json(place: Option<&(String, u64)>) -> Value {
    json!(place.map(|(file, byte)| json!({ "file": file, "byte": byte })))
}

fn summary(found: &Inspection, records: u64) -> String {
    let bytes: u64 = found.files.iter().map(|(_, bytes)| bytes).sum();
    let count = found.files.len();
    let files = if count == 1 { "file" } else { "files" };
    let first = found.first.0;
    let Inspection { end, promised, .. } = found;
    let outcome = match found.damaged {
        None => "is intact",
        Some(_) => "has a damaged tail",
    };
    let mut line = format!(
        "the log {outcome}: {records} records in {count} {files} of {bytes} bytes, up to {end}, {promised} promised"
    );

    if first > 1 {
        line += &format!("; the entries before {first} are in the engine only");
    }
    if let Some((file, byte)) = &found.torn {
        line += &format!(
            "; a torn tail begins at byte {byte} of {file}: it was never synced, and the next start removes it"
        );
    }
    if let Some((file, byte)) = &found.damaged {
        line += &format!(
            "; the damaged data from byte {byte} of {file} on may have been synced: the next start moves it to `damaged/`, and \
             starts a repair"
        );
    }
    if let Some(place) = &found.suspect {
        line += &under_repair(place);
    }
    line
}

fn summary_as_json(found: &Inspection, records: u64) -> Value {
    let files = found.files.iter().map(|(file, bytes)| json!({ "file": file, "bytes": bytes }));
    json!({
        "outcome": if found.damaged.is_none() { "whole" } else { "damaged" },
        "records": records,
        "files": files.collect::<Vec<_>>(),
        "first": found.first.0,
        "end": output::version(found.end),
        "promised": found.promised.0,
        "torn": place_as_json(found.torn.as_ref()),
        "damaged": place_as_json(found.damaged.as_ref()),
        "suspect": place_as_json(found.suspect.as_ref()),
    })
}
