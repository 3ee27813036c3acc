//! Formatting of results: short text, or one line of JSON.

use std::path::PathBuf;

use anyhow::Context as _;
use kv::error::{ClientError, Indeterminate, Outcome};
use kv::request::Reply;
use kv_core::{Refusal, Version};
use serde_json::{Value, json};

use super::{Exit, print, print_error, usage, write_stdout};

/// Form in which a value is written.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum ValueForm {
    /// A line of JSON.
    Json,
    /// Readable text, for a terminal.
    Text,
    /// The bytes of the value, to stdout.
    Raw,
    /// The bytes of the value, to a file.
    File(PathBuf),
}

/// Prints the result of a read.
pub(super) fn read(
    key: &[u8],
    outcome: Outcome<Reply>,
    form: &ValueForm,
    verbose: bool,
) -> anyhow::Result<Exit> {
    let json = *form == ValueForm::Json;
    let Some(read) = result_or_report(outcome, json) else {
        return Ok(Exit::Failed); // A read has no effect, so it is never unknown.
    };

    let found = read.value.is_some();
    if json {
        print(&read_as_json(key, &read).to_string());
    } else if let Some(value) = &read.value {
        match form {
            ValueForm::File(path) => {
                // A value can be anything, so no other file is known to be an earlier one.
                let is_same = |_: &[u8]| std::fs::read(path).is_ok_and(|old| old == *value);
                user_files::check_replaceable(path, "this value", is_same).map_err(|error| {
                    usage(format!("{error}; name another file, or redirect stdout to replace it"))
                })?;
                user_files::replace(path, value)
                    .with_context(|| format!("cannot write {}", path.display()))?;
            }
            ValueForm::Raw => {
                write_stdout(value);
            }
            ValueForm::Text | ValueForm::Json => print(&text(value)),
        }
    } else {
        eprintln!("not found: there is no key `{}`", text(key));
    }

    if verbose && !json {
        let version = version_text(&read);
        let Reply { shard, node, token, .. } = read;
        eprintln!("version {version}, answered by {node} of shard {shard}, applied up to {token}");
    }
    Ok(if found { Exit::Done } else { Exit::Failed })
}

fn read_as_json(key: &[u8], read: &Reply) -> Value {
    let mut line = json!({ "outcome": "ok", "key": text(key), "found": read.value.is_some() });
    put_value(&mut line, read.value.as_deref());
    line["version"] = read.version.map_or(Value::Null, version);
    line["etag"] = etag(read);
    line["token"] = version(read.token);
    line["shard"] = json!(read.shard.0);
    line["node"] = json!(read.node.0);
    line
}

/// Prints the outcome of a write.
pub(super) fn write(key: &[u8], outcome: Outcome<Reply>, json: bool) -> Exit {
    let is_unknown = matches!(outcome, Outcome::Info(_));
    let Some(written) = result_or_report(outcome, json) else {
        return if is_unknown { Exit::Unknown } else { Exit::Failed };
    };

    if json {
        let line = json!({
            "outcome": "ok",
            "key": text(key),
            "version": version(written.token),
            "etag": etag(&written),
            "shard": written.shard.0,
            "node": written.node.0,
        });
        print(&line.to_string());
    } else {
        let version = version_text(&written);
        let Reply { shard, node, .. } = written;
        print(&format!("ok: version {version} of shard {shard}, written by {node}"));
    }
    Exit::Done
}

/// Returns the result. If there is none, prints the reason and returns `None`.
fn result_or_report<T>(outcome: Outcome<T>, json: bool) -> Option<T> {
    match outcome {
        Outcome::Ok(result) => Some(result),
        Outcome::Fail(fail) => {
            failed(&fail, json);
            None
        }
        Outcome::Info(reason) => {
            unknown(&reason, json);
            None
        }
    }
}

/// Prints the reason of the outcome `fail`.
pub(super) fn failed(fail: &ClientError, json: bool) {
    let message = fail.to_string();
    if json {
        let mut line = json!({ "outcome": "fail", "error": fail.name(), "message": message });
        if let ClientError::Mismatch(present) = fail {
            line["etag"] = etag(present);
        }
        print(&line.to_string());
    } else {
        print_error(&message, hint(fail));
    }
}

/// Prints the reason of the outcome `info`.
pub(super) fn unknown(reason: &Indeterminate, json: bool) {
    let message = reason.to_string();
    if json {
        print(
            &json!({ "outcome": "info", "error": reason.name(), "message": message }).to_string(),
        );
    } else {
        eprintln!("unknown: {message}");
        eprintln!("hint: read the key before you write it again");
    }
}

/// Hint that helps with an error.
pub(super) fn hint(fail: &ClientError) -> Option<&'static str> {
    match fail {
        ClientError::Unreachable { .. } => Some(
            "check the address and that a node is running there (`kv cluster` and `kv serve` \
             start nodes); a node with TLS needs --tls-ca FILE",
        ),
        ClientError::NoWriter { .. } => {
            Some("`kv info` shows which nodes are up; an election needs a few seconds")
        }
        ClientError::TooFewNodes { .. } => {
            Some("start the missing nodes; `kv info` shows which are up")
        }
        ClientError::TlsFailed { .. } => Some(
            "check that --tls-ca is the CA of the node's certificate, and that the certificate contains the host in --node",
        ),
        ClientError::Refused(Refusal::RolledBack) => {
            Some("`kv info` shows which replicas are down")
        }
        _ => None,
    }
}

/// Formats bytes for display: printable text unchanged, anything else escaped.
pub(super) fn text(bytes: &[u8]) -> String {
    let is_unprintable = |letter: char| letter.is_control() && !"\n\t".contains(letter);
    match std::str::from_utf8(bytes) {
        Ok(text) if !text.contains(is_unprintable) => text.to_owned(),
        _ => bytes.escape_ascii().to_string(),
    }
}

/// A version as JSON.
pub(super) fn version(version: Version) -> Value {
    json!({ "epoch": version.epoch.0, "offset": version.offset.0 })
}

/// The ETag of a reply as JSON.
fn etag(reply: &Reply) -> Value {
    json!(reply.etag.map(|etag| etag.to_string()))
}

/// The ETag of a value, or the version of a delete.
fn version_text(reply: &Reply) -> String {
    let deleted = || reply.version.map_or("none".to_owned(), |version| version.to_string());
    reply.etag.map_or_else(deleted, |etag| etag.to_string())
}

fn put_value(line: &mut Value, value: Option<&[u8]>) {
    match value {
        None => line["value"] = Value::Null,
        Some(value) => crate::json::put_bytes(line, "value", value),
    }
}

/// Formats rows as a table with aligned columns.
pub(super) fn table(headings: &[&str], rows: &[Vec<String>]) -> String {
    let headings: Vec<String> = headings.iter().map(|heading| (*heading).to_owned()).collect();
    let lines: Vec<&Vec<String>> = std::iter::once(&headings).chain(rows).collect();

    let width = |column: usize| {
        lines
            .iter()
            .filter_map(|line| line.get(column))
            .map(|cell| cell.chars().count())
            .max()
            .unwrap_or(0)
    };
    let widths: Vec<usize> = (0..headings.len()).map(width).collect();

    let line = |cells: &Vec<String>| {
        let padded: Vec<String> =
            cells.iter().zip(&widths).map(|(cell, width)| format!("{cell:width$}")).collect();
        padded.join("  ").trim_end().to_owned()
    };
    lines.into_iter().map(line).collect::<Vec<_>>().join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_is_shown_as_it_is_and_the_rest_escaped() {
        assert_eq!(text("grüße\n".as_bytes()), "grüße\n");
        assert_eq!(text(b"\x1b[2J"), "\\x1b[2J");
        assert_eq!(text(&[0xff, b'a', 0]), "\\xffa\\x00");
    }

    #[test]
    fn columns_line_up() {
        let rows = [vec!["n1".to_owned(), "up".to_owned()], vec!["n10".to_owned(), String::new()]];
        assert_eq!(table(&["NODE", "STATE"], &rows), "NODE  STATE\nn1    up\nn10");
    }

    #[test]
    fn a_value_that_is_not_text_has_another_name_in_json() {
        let mut line = json!({});
        put_value(&mut line, Some(&[0xff, 0x01]));
        assert_eq!(line, json!({ "value_hex": "ff01" }));
    }
}
