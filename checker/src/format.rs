//! Reading and converting history files. The format is detected from the content.
//!
//! Each reader parses its syntax into records: the raw fields of an event. Readers never panic, and
//! each error names the line and a remedy. `FORMAT.md` in the crate's root describes the formats.

mod edn;
mod json;
mod log;
mod plume;
mod record;

use std::{
    fs::File,
    io::{self, BufRead, BufReader, Read, Write},
    path::Path,
};

use clap::ValueEnum;

use self::record::Record;
use crate::{
    error::{Error, Problem},
    history::{Builder, FailedCas, History, NilRead, Reading, Source},
    map::Set,
    value::Value,
};

/// Size of the buffer of a file. The format is recognised by one buffer of content.
const BUFFER_BYTES: usize = 1 << 16;

/// Format of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Format {
    JsonLines,
    JsonArray,
    Edn,
    /// One operation a line: `0 :invoke :read nil`.
    JepsenLog,
    /// The same after `INFO  jepsen.util - `, as in Porcupine's test data.
    PorcupineLog,
    /// One step of a transaction a line: `w(key,value,session,transaction)`.
    Plume,
    /// The same as `w key value`, with lines between transactions and between sessions.
    Awdit,
}

/// A format that [`convert`] writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Output {
    /// JSON Lines: one object a line.
    #[value(alias = "json")]
    Jsonl,
    /// EDN: one map a line, as in Jepsen's `history.edn`.
    Edn,
}

impl Format {
    fn detect(start: &[u8]) -> Self {
        let start = start.trim_ascii_start();
        let mut significant = start.iter().filter(|byte| !byte.is_ascii_whitespace());
        match (significant.next(), significant.next(), significant.next()) {
            (Some(b'['), Some(b'{'), Some(b':' | b';')) | (Some(b'{'), Some(b':' | b';'), _) => {
                Self::Edn
            }
            (Some(b'['), Some(b'#' | b';' | b',' | b':'), _) | (Some(b'(' | b'#' | b';'), ..) => {
                Self::Edn
            }
            (Some(b'['), ..) => Self::JsonArray,
            (Some(b'{') | None, ..) => Self::JsonLines,
            (Some(b'r' | b'w'), Some(b'('), _) => Self::Plume,
            (Some(b'r' | b'w'), Some(b'0'..=b'9'), _) | (Some(b'='), Some(b'='), Some(b'=')) => {
                Self::Awdit
            }
            _ => log::detect(&String::from_utf8_lossy(start)).unwrap_or(Self::JsonLines),
        }
    }

    fn name(self) -> &'static str {
        match self {
            Self::JsonLines => "JSON Lines",
            Self::JsonArray => "a JSON array",
            Self::Edn => "EDN",
            Self::JepsenLog => "Jepsen's log",
            Self::PorcupineLog => "Porcupine's log",
            Self::Plume => "Plume's text",
            Self::Awdit => "AWDIT's text",
        }
    }

    /// How the tool that reads this format interprets it.
    fn reading(self) -> (NilRead, FailedCas) {
        match self {
            Self::JsonLines | Self::JsonArray | Self::Plume | Self::Awdit => {
                (NilRead::Absent, FailedCas::DidNotHappen)
            }
            Self::Edn | Self::JepsenLog => (NilRead::Any, FailedCas::DidNotHappen),
            Self::PorcupineLog => (NilRead::Absent, FailedCas::Mismatch),
        }
    }
}

/// Where an event is: its line, and its number if it shares the line with others.
#[derive(Clone, Copy, Debug)]
struct Place {
    line: usize,
    event: Option<usize>,
    /// Whether the file ends in a value that may be longer.
    may_be_cut: bool,
}

impl Place {
    fn line(line: usize) -> Self {
        Self { line, event: None, may_be_cut: false }
    }

    fn error(self, file: &str, problem: &Problem) -> Error {
        let event = self.event.map_or(String::new(), |event| format!("event {event}: "));
        Error::Line { file: file.to_owned(), line: self.line, problem: format!("{event}{problem}") }
    }
}

/// Finds the places of the events in a text, from its beginning to its end.
#[derive(Default)]
struct Places {
    offset: usize,
    newlines: usize,
    events: usize,
}

impl Places {
    /// The place of the next event, which begins at this offset.
    fn next(&mut self, text: &[u8], offset: usize) -> Place {
        let passed = memchr::memchr_iter(b'\n', &text[self.offset..offset]).count();
        (self.offset, self.newlines, self.events) =
            (offset, self.newlines + passed, self.events + 1);
        let shares_line = passed == 0 && self.events > 1;
        Place {
            line: self.newlines + 1,
            event: shares_line.then_some(self.events),
            may_be_cut: false,
        }
    }
}

/// Receives each event of a file, or the reason why it is unreadable. Returns whether to continue.
type Sink<'s> = dyn FnMut(Place, Result<&mut Record<'_>, Problem>) -> bool + 's;

/// A file whose format is known.
struct Input<R> {
    format: Format,
    content: BufReader<io::Chain<io::Cursor<Vec<u8>>, R>>,
}

impl<R: Read> Input<R> {
    fn new(mut content: R) -> io::Result<Self> {
        let mut start = Vec::new();
        content.by_ref().take(BUFFER_BYTES as u64).read_to_end(&mut start)?;
        if start.starts_with("\u{feff}".as_bytes()) {
            start.drain(..3);
        }
        let format = Format::detect(&start);
        let content = BufReader::new(io::Cursor::new(start).chain(content));
        Ok(Self { format, content })
    }

    /// Passes on all events. Returns the initial value of the keys, which most formats leave null.
    fn read(mut self, sink: &mut Sink<'_>) -> io::Result<Value> {
        let mut bytes = Vec::new();
        let mut log = match self.format {
            Format::JsonLines => None,
            Format::JepsenLog | Format::PorcupineLog => Some(log::Parser::default()),
            whole => {
                self.content.read_to_end(&mut bytes)?;
                match text(&bytes) {
                    Ok(text) if whole == Format::Edn => edn::read(text, sink),
                    Ok(text) if whole != Format::JsonArray => {
                        return Ok(plume::read(text, whole, sink));
                    }
                    Ok(text) => json::array(text, sink),
                    Err((line, problem)) => drop(sink(Place::line(line), Err(problem))),
                }
                return Ok(Value::Null);
            }
        };
        let mut line = 0;
        loop {
            // A buffer of whole lines.
            bytes.clear();
            self.content.by_ref().take(BUFFER_BYTES as u64).read_to_end(&mut bytes)?;
            self.content.read_until(b'\n', &mut bytes)?;
            if bytes.is_empty() {
                return Ok(Value::Null);
            }
            let (valid, mut start) = (text(&bytes).ok(), 0);
            let ends = memchr::memchr_iter(b'\n', &bytes).map(|at| at + 1);
            for end in ends.chain((!bytes.ends_with(b"\n")).then_some(bytes.len())) {
                let mut record = Record::default();
                let is_event = match valid
                    .map_or_else(|| text(&bytes[start..end]), |it| Ok(&it[start..end]))
                {
                    Ok(text) if text.trim_ascii().is_empty() => Ok(false),
                    Ok(text) => match &mut log {
                        Some(log) => log.line(text, &mut record),
                        None => json::line(text, &mut record),
                    },
                    Err((_, problem)) => Err(problem),
                };
                (line, start) = (line + 1, end);
                let place = Place {
                    may_be_cut: log.is_some() && bytes[end - 1].is_ascii_digit(),
                    ..Place::line(line)
                };
                if !matches!(is_event, Ok(false)) && !sink(place, is_event.map(|_| &mut record)) {
                    return Ok(Value::Null);
                }
            }
        }
    }
}

/// Decodes UTF-8. An error comes with its line.
fn text(bytes: &[u8]) -> Result<&str, (usize, Problem)> {
    str::from_utf8(bytes).map_err(|error| {
        let line = bytes[..error.valid_up_to()].split(|byte| *byte == b'\n').count();
        (line, if error.error_len().is_some() { Problem::NotText } else { Problem::Cut })
    })
}

fn unreadable(file: &str) -> impl Fn(io::Error) -> Error {
    move |reason| Error::Unreadable { path: file.into(), reason }
}

impl History {
    /// Reads a history from a file, and interprets it as the tool that writes this format does.
    ///
    /// # Errors
    /// If the file cannot be read, or at the first event that is invalid or impossible.
    pub fn read(path: &Path) -> Result<Self, Error> {
        let file = path.display().to_string();
        Self::parse(File::open(path).map_err(unreadable(&file))?, &file, &Reading::default())
    }

    /// Parses a history in any supported format. `file` is the name that errors show.
    ///
    /// # Errors
    /// The same as [`Self::read`].
    pub fn parse(content: impl Read, file: &str, reading: &Reading) -> Result<Self, Error> {
        match Self::parse_valid(content, file, reading, false)? {
            (_, Some(error)) => Err(error),
            (history, None) => Ok(history),
        }
    }

    /// Parses the valid events, and returns the error of the first other one. It ends the history
    /// unless `skips` is set.
    ///
    /// # Errors
    /// If the content cannot be read.
    pub fn parse_valid(
        content: impl Read,
        file: &str,
        reading: &Reading,
        skips: bool,
    ) -> Result<(Self, Option<Error>), Error> {
        let input = Input::new(content).map_err(unreadable(file))?;
        let format = input.format;
        let mut source =
            Source { file: file.to_owned(), format: Some(format.name()), ..Source::default() };
        let (mut builder, mut error) = (Builder::default(), None);
        let mut add = |place: Place, record: Result<&mut Record<'_>, Problem>| {
            source.unterminated = place.may_be_cut.then_some(place.line);
            let added =
                record.and_then(|record| record.add_to(&mut builder, place.line, &mut source));
            if let Err(problem) = &added {
                error.get_or_insert_with(|| place.error(file, problem));
            }
            added.is_ok() || skips
        };
        let initial = input.read(&mut add).map_err(unreadable(file))?;
        let (nil_read, failed_cas) = format.reading();
        let reading = Reading {
            nil_read: reading.nil_read.or(Some(nil_read)),
            failed_cas: reading.failed_cas.or(Some(failed_cas)),
            initial: if reading.initial.is_null() { initial } else { reading.initial.clone() },
            ..reading.clone()
        };
        let (history, invalid) = Self::build(builder, source, reading);
        Ok((history, error.or(invalid.map(|invalid| invalid.in_file(file)))))
    }
}

/// Converts a history to another format, keeping all fields and the nemesis's events.
///
/// Returns the new file, and the [`Reading`] under which it means the same as the original. In that
/// reading, only the fields that affect this history and differ from the new format's defaults are
/// set.
///
/// # Errors
/// The same as [`History::read`], and if the new format cannot distinguish two of the values.
pub fn convert(content: &[u8], file: &str, output: Output) -> Result<(Vec<u8>, Reading), Error> {
    let history = History::parse(content, file, &Reading::default())?;
    let mut converted = Vec::new();
    let mut write = |_, record: Result<&mut Record<'_>, Problem>| {
        let Ok(record) = record else { return false };
        let line = match output {
            Output::Jsonl => json::write(record),
            Output::Edn => edn::write(record),
        };
        writeln!(converted, "{line}").is_ok()
    };
    Input::new(content).and_then(|input| input.read(&mut write)).map_err(unreadable(file))?;
    let again = History::parse(&*converted, file, &Reading::default()).ok();
    if again.is_none_or(|again| different_values(&again) != different_values(&history)) {
        let problem = "distinct values, such as :a and \"a\", would become equal in the \
                       conversion; check the file without converting it";
        return Err(Error::File { file: file.to_owned(), problem: problem.to_owned() });
    }
    let format = if output == Output::Edn { Format::Edn } else { Format::JsonLines };
    let (nil_read, failed_cas) = format.reading();
    let operations = || history.operations().iter();
    let reads_nil =
        operations().any(|it| it.f() == "read" && it.output().is_some_and(|it| it.is_null()));
    let fails_cas = operations().any(|it| it.f() == "cas" && it.is_failed());
    let reading = Reading {
        nil_read: Some(history.nil_read()).filter(|it| reads_nil && *it != nil_read),
        failed_cas: Some(history.failed_cas()).filter(|it| fails_cas && *it != failed_cas),
        initial: history.reading().initial.clone(),
        ..Reading::default()
    };
    Ok((converted, reading))
}

/// The number of different keys and values in a history.
fn different_values(history: &History) -> (usize, usize) {
    let (mut keys, mut values) = (Set::default(), Set::default());
    for operation in history.operations() {
        keys.insert(history.key(operation));
        for value in [operation.input()].into_iter().chain(operation.output()) {
            value.collect_parts(&mut values);
        }
    }
    (keys.len(), values.len())
}
