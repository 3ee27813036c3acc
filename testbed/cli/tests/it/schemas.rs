//! Mistakes in files: what the program suggests, and what a validator says with our schemas.

use std::path::Path;
use std::process::Command;

use clap::ValueEnum as _;
use serde_json::{Value, json};
use testbed::schema::Format;

use crate::program::Site;

const SYSTEM: &str = "process = [{ run = 'true' }]\n";
const SCENARIO: &str = "name = 'x'\n";
const WORKLOAD: &str = "checks.mine = 'true'\n";

/// Files whose last line is wrong, with what follows "did you mean".
const MISTAKES: [(Format, &str, &str); 17] = [
    (Format::System, "start-timeout = '1s'", "\"start_timeout\""),
    (Format::System, "tolerates = ['power-loss']", "\"power_loss\""),
    (Format::System, "promises = ['linearisable']", "\"linearizable\""),
    (Format::System, "[client]\nbuiltin = 'PostgreSQL'", "\"postgres\""),
    (Format::System, "[services.db]\ncommand = 'x'", "\"run\""),
    (Format::System, "[probe.ready]\ntcp = 'x'\nexpekt = 'x'", "\"expect\""),
    (Format::System, "[variant.a]\nclient.adress = 'x'", "\"address\""),
    (Format::System, "[disk]\npromises = []", "to write `promises` above the first table"),
    (Format::System, "[roles]\nnodes = 3", "to write `nodes` above the first table"),
    (Format::System, "ready = 'true'", "to write `ready` in [probe]"),
    (Format::Scenario, "duration = '5s'", "to write `duration` in [workload]"),
    (Format::Scenario, "[workload]\nkind = 'regster'", "\"register\""),
    (Format::Scenario, "[[fault]]\nat = '1s'\npartiton = { isolate = 'any' }", "\"partition\""),
    (Format::Scenario, "[[fault]]\nat = '1s'\nkill = 'any'\nuntill = '2s'", "\"until\""),
    (Format::Scenario, "[[fault]]\nat = '1s'\ndisk = { node = 'any', fault = 'ful' }", "\"full\""),
    (Format::Scenario, "[expect]\nlinearizable = 'hold'", "\"holds\""),
    (Format::Workload, "extends = 'sets'", "\"set\""),
];

/// The same, where it depends on the system what is right.
const MISTAKES_BEYOND_SCHEMAS: [(Format, &str, &str); 7] = [
    (Format::System, "setup = 'echo {frist_ip}'", "\"first_ip\""),
    (Format::System, "[parameters]\nsettle = '1s'", "to write `settle` above the first table"),
    (Format::Scenario, "[cluster]\nelection = 5", "\"election_ms\""),
    (Format::Scenario, "[cluster]\nvariant = 'serialisable'", "\"serializable\""),
    (Format::Scenario, "[cluster]\nclients = 5", "to write `clients` in [workload]"),
    (Format::Scenario, "[[fault]]\nat = '1s'\nkil = 'any'", "\"kill\""),
    (Format::Scenario, "[[fault]]\nat = '1s'\nkill = 'laeder'", "\"leader\""),
];

const VALIDATE: &str = "
import json, jsonschema, sys
schema, cases = json.load(open(sys.argv[1]))
jsonschema.Draft7Validator.check_schema(schema)
for name, document, is_valid in cases:
    errors = [error.message for error in jsonschema.Draft7Validator(schema).iter_errors(document)]
    if is_valid == bool(errors):
        print(name, errors)
";

fn file_with(format: Format, lines: &str) -> String {
    let head = match format {
        Format::System => SYSTEM,
        Format::Scenario => SCENARIO,
        Format::Workload => WORKLOAD,
    };
    format!("{head}{lines}")
}

#[test]
#[ignore = "needs virtual time"]
fn mistake_gets_its_line_and_a_suggestion() {
    let site = Site::new();
    for (format, lines, meant) in MISTAKES.into_iter().chain(MISTAKES_BEYOND_SCHEMAS) {
        let text = file_with(format, lines);
        site.write("bad.toml", &text);

        let ended = site.line(match format {
            Format::System => "run no-faults -s bad.toml",
            Format::Scenario => "run bad.toml -s etcd",
            Format::Workload => "run no-faults -s etcd -w bad.toml",
        });
        let place = format!("bad.toml:{}: ", text.lines().count());
        ended.assert(2, &[&place, &format!("{meant}?")]);
    }
}

/// The table of the fields of `FORMAT` or `FORMAT DEFINITION`.
fn table_of_fields(name: &str) -> String {
    let (format, definition) = name.split_once(' ').unwrap_or((name, ""));
    let format = Format::from_str(format, false).unwrap();
    let schema: Value = serde_json::from_str(format.schema()).unwrap();
    let table = if definition.is_empty() { &schema } else { &schema["definitions"][definition] };

    let mut text = "| Field | Meaning |\n|---|---|\n".to_owned();
    for (field, about) in table["properties"].as_object().expect(name) {
        let words = Vec::from_iter(about["description"].as_str().unwrap().split_whitespace());
        text += &format!("| `{field}` | {} |\n", words.join(" "));
    }
    text
}

/// A table that follows `<!-- fields: NAME -->` is generated. `BLESS=1` rewrites it.
#[test]
fn tables_of_fields_in_the_book_follow_the_schemas() {
    const MARK: &str = "<!-- fields: ";
    let book = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/testbed");

    for path in std::fs::read_dir(book).unwrap().map(|entry| entry.unwrap().path()) {
        let page = std::fs::read_to_string(&path).unwrap();
        let mut parts = page.split(MARK);
        let mut fresh = parts.next().unwrap().to_owned();
        for part in parts {
            let (name, rest) = part.split_once(" -->\n\n").unwrap();
            fresh += &format!("{MARK}{name} -->\n\n{}", table_of_fields(name));
            fresh.extend(rest.split_inclusive('\n').skip_while(|line| line.starts_with('|')));
        }

        if fresh != page {
            assert!(std::env::var_os("BLESS").is_some(), "{} is out of date", path.display());
            std::fs::write(path, fresh).unwrap();
        }
    }
}

/// Adds the TOML files below a directory, with their paths.
fn collect(dir: &Path, files: &mut Vec<(String, toml::Table)>) {
    for path in std::fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path()) {
        let is_skipped = path.is_symlink() || path.ends_with("target") || path.ends_with("runs");
        if path.is_dir() && !is_skipped {
            collect(&path, files);
        } else if path.extension() == Some("toml".as_ref())
            && let Ok(table) = std::fs::read_to_string(&path).unwrap().parse()
        {
            files.push((path.display().to_string(), table));
        }
    }
}

fn is_of(format: Format, file: &toml::Table) -> bool {
    let typical: &[&str] = match format {
        Format::System => &["process", "kinds", "docker", "client"],
        Format::Scenario => &["name"],
        Format::Workload => &["extends", "generator"],
    };
    typical.iter().any(|field| file.contains_key(*field))
}

#[test]
#[ignore = "needs jsonschema"]
fn schemas_accept_the_files_of_the_repository_and_refuse_mistakes() {
    let site = Site::new();
    let mut files = Vec::new();
    for dir in ["course", "docs", "examples", "kv", "scenarios", "sim", "testbed"] {
        collect(&Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(dir), &mut files);
    }

    for format in [Format::System, Format::Scenario, Format::Workload] {
        let valid = files.iter().filter(|(_, file)| is_of(format, file));
        let mut cases: Vec<_> = valid.map(|(path, file)| json!([path, file, true])).collect();
        assert!(!cases.is_empty());
        println!("{format}: {} files", cases.len());

        let wrong = MISTAKES.iter().filter(|(of, ..)| *of == format).map(|(_, lines, _)| *lines);
        for lines in wrong.chain([""]) {
            let file: toml::Table = file_with(format, lines).parse().unwrap();
            cases.push(json!([lines, file, lines.is_empty()]));
        }

        let schema = site.line(&format!("schema {format}")).text;
        site.write("cases.json", &format!("[{schema}, {}]", json!(cases)));
        let mut validator = Command::new("python3");
        let output =
            validator.args(["-c", VALIDATE]).arg(site.path("cases.json")).output().unwrap();
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert!(output.status.success() && text.is_empty(), "{text}");
    }
}
