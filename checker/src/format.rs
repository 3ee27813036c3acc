//! Reading and converting history files. The format is detected from the content.
//!
//! Each reader parses its syntax into records: the raw fields of an event. Readers never panic, and
//! each error names the line and a remedy. `FORMAT.md` in the crate's root describes the formats.

mod edn;
mod json;
mod log;
mod plume;
mod record;
mod time;

use std::{
    fs::File,
    io::{self, BufRead, BufReader, Read, Write},
    path::Path,
};

use encoding_rs_io::DecodeReaderBytesBuilder;

use self::record::{Interpreter, Record};
use crate::{
    error::{Error, Problem},
    history::{Assumed, FailedCas, History, NilRead, Order, Reading, Source, Timing},
    map::Set,
    value::Value,
};

/// Size of the buffer of a file. The format is recognised by one buffer of content.
const BUFFER_BYTES: usize = 1 << 16;

/// Where files with a byte order mark were joined, all but the first mark are part of the text.
const BYTE_ORDER_MARK: char = '\u{feff}';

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
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Output {
    /// JSON Lines: one object a line.
    Jsonl,
    /// EDN: one map a line, as in Jepsen's `history.edn`.
    Edn,
}

/// What [`History::parse_valid`] does at an invalid event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OnInvalid {
    /// The history ends before it.
    Stop,
    /// It is left out, and reading goes on if the syntax allows that.
    Skip,
}

impl Format {
    /// Recognises a format by the first characters of a file that are not white space.
    fn detect(start: &[u8]) -> Self {
        let start = start.trim_ascii_start();
        let mut significant = start.iter().filter(|byte| !byte.is_ascii_whitespace());

        match (significant.next(), significant.next(), significant.next()) {
            // Both EDN and JSON open with brackets, but only EDN has keywords, comments and tags.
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

    /// What a read of nil means to the tool that reads this format.
    fn nil_read(self) -> NilRead {
        match self {
            Self::Edn | Self::JepsenLog => NilRead::Any,
            _ => NilRead::Absent,
        }
    }

    /// What a failed compare-and-set means to that tool.
    fn failed_cas(self) -> FailedCas {
        match self {
            Self::PorcupineLog => FailedCas::Mismatch,
            _ => FailedCas::DidNotHappen,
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

    fn fatal(self, problem: Problem) -> Fatal {
        Fatal { place: self, problem }
    }

    fn error(self, file: &str, problem: &Problem) -> Error {
        let event = self.event.map_or(String::new(), |event| format!("event {event}: "));
        Error::Line { file: file.to_owned(), line: self.line, problem: format!("{event}{problem}") }
    }
}

/// A problem that ends the reading of a file, since the next event cannot be found.
struct Fatal {
    place: Place,
    problem: Problem,
}

/// Finds the places of the events in a text, from its beginning to its end.
struct Places<'t> {
    text: &'t str,
    /// Offset of the latest event, in bytes.
    offset: usize,
    /// Line of the latest event.
    line: usize,
    events: usize,
}

impl<'t> Places<'t> {
    fn new(text: &'t str) -> Self {
        Self { text, offset: 0, line: 1, events: 0 }
    }

    /// The place of the next event, with which this rest of the text begins.
    fn next(&mut self, rest: &str) -> Place {
        let offset = self.text.len() - rest.len();
        let passed = &self.text.as_bytes()[self.offset..offset];
        let newlines = memchr::memchr_iter(b'\n', passed).count();
        self.offset = offset;
        self.line += newlines;
        self.events += 1;

        let shares_line = newlines == 0 && self.events > 1;
        Place { event: shares_line.then_some(self.events), ..Place::line(self.line) }
    }
}

/// Receives each event of a file, or the reason why it is unreadable. Returns whether to continue.
type Sink<'s> = dyn FnMut(Place, Result<&mut Record<'_>, Problem>) -> bool + 's;

/// The content as UTF-8 without a byte order mark. With such a mark, it may also be UTF-16.
pub(crate) fn as_utf8(content: impl Read) -> impl Read {
    DecodeReaderBytesBuilder::new().utf8_passthru(true).strip_bom(true).build(content)
}

/// A file whose format is known.
struct Input<R> {
    format: Format,
    content: BufReader<io::Chain<io::Cursor<Vec<u8>>, R>>,
}

impl<R: Read> Input<R> {
    fn new(mut content: R) -> io::Result<Self> {
        let mut start = Vec::new();
        content.by_ref().take(BUFFER_BYTES as u64).read_to_end(&mut start)?;

        // The content may be a pipe, which cannot be rewound, so its start is put back in front.
        let format = Format::detect(&start);
        let content = BufReader::new(io::Cursor::new(start).chain(content));
        Ok(Self { format, content })
    }

    /// Passes on all events. Returns the initial value of the keys, which most formats leave null.
    fn read(mut self, sink: &mut Sink<'_>) -> io::Result<Value> {
        match self.format {
            Format::JsonLines => read_lines(&mut self.content, None, sink)?,
            Format::JepsenLog | Format::PorcupineLog => {
                read_lines(&mut self.content, Some(log::Parser::default()), sink)?;
            }
            Format::JsonArray | Format::Edn | Format::Plume | Format::Awdit => {
                let mut bytes = Vec::new();
                self.content.read_to_end(&mut bytes)?;
                match read_whole(&bytes, self.format, sink) {
                    Ok(initial) => return Ok(initial),
                    Err(Fatal { place, problem }) => _ = sink(place, Err(problem)),
                }
            }
        }
        Ok(Value::Null)
    }
}

/// Reads a format whose events may span lines. Returns the initial value of the keys.
fn read_whole(bytes: &[u8], format: Format, sink: &mut Sink<'_>) -> Result<Value, Fatal> {
    let text = decode(bytes)?;
    match format {
        Format::Edn => edn::read(text, sink)?,
        Format::JsonArray => json::array(text, sink)?,
        _ => return Ok(plume::read(text, format, sink)),
    }
    Ok(Value::Null)
}

/// Reads a log, or JSON Lines if there is no parser of logs, without holding the file in memory.
fn read_lines(
    content: &mut dyn BufRead,
    mut log: Option<log::Parser>,
    sink: &mut Sink<'_>,
) -> io::Result<()> {
    let mut bytes = Vec::new();
    let mut line = 0;
    loop {
        // A buffer of whole lines.
        bytes.clear();
        content.take(BUFFER_BYTES as u64).read_to_end(&mut bytes)?;
        content.read_until(b'\n', &mut bytes)?;
        if bytes.is_empty() {
            return Ok(());
        }

        // Lines are decoded one by one only to find those that are not UTF-8.
        let decoded = str::from_utf8(&bytes).ok();
        let mut start = 0;
        for end in line_ends(&bytes) {
            let text = match decoded {
                Some(text) => Ok(&text[start..end]),
                None => decode(&bytes[start..end]),
            };
            let text = text.map(|text| text.trim_start_matches(BYTE_ORDER_MARK));
            line += 1;
            start = end;

            let mut record = Record::default();
            let is_event = match (text, &mut log) {
                (Err(fatal), _) => Err(fatal.problem),
                (Ok(text), _) if text.trim_ascii().is_empty() => Ok(false),
                (Ok(text), Some(log)) => log.line(text, &mut record),
                (Ok(text), None) => json::line(text, &mut record).map(|()| true),
            };
            if matches!(is_event, Ok(false)) {
                continue;
            }

            // Nothing closes the event of a log, so a number at the very end may lack digits.
            let may_be_cut = log.is_some() && bytes[end - 1].is_ascii_digit();
            let place = Place { may_be_cut, ..Place::line(line) };
            if !sink(place, is_event.map(|_| &mut record)) {
                return Ok(());
            }
        }
    }
}

/// The offset after each line. The last line need not end with a newline.
fn line_ends(bytes: &[u8]) -> impl Iterator<Item = usize> {
    let unterminated = (!bytes.ends_with(b"\n")).then_some(bytes.len());
    memchr::memchr_iter(b'\n', bytes).map(|newline| newline + 1).chain(unterminated)
}

/// Decodes UTF-8.
fn decode(bytes: &[u8]) -> Result<&str, Fatal> {
    str::from_utf8(bytes).map_err(|error| {
        let line = bytes[..error.valid_up_to()].split(|byte| *byte == b'\n').count();
        // An error without a length means that the input ends inside a character.
        let problem = if error.error_len().is_some() { Problem::NotText } else { Problem::Cut };
        Place::line(line).fatal(problem)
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
        match Self::parse_valid(content, file, reading, OnInvalid::Stop)? {
            (_, Some(error)) => Err(error),
            (history, None) => Ok(history),
        }
    }

    /// Parses the valid events, and returns the error of the first other one.
    ///
    /// # Errors
    /// If the content cannot be read.
    pub fn parse_valid(
        content: impl Read,
        file: &str,
        reading: &Reading,
        on_invalid: OnInvalid,
    ) -> Result<(Self, Option<Error>), Error> {
        let input = Input::new(as_utf8(content)).map_err(unreadable(file))?;
        let format = input.format;
        let source =
            Source { file: file.to_owned(), format: Some(format.name()), ..Source::default() };

        let mut interpreter = Interpreter::new(source, reading);
        let mut error = None;
        let mut add = |place: Place, record: Result<&mut Record<'_>, Problem>| {
            interpreter.source.unterminated = place.may_be_cut.then_some(place.line);
            let added = record.and_then(|record| interpreter.add(record, place.line));
            if let Err(problem) = &added {
                error.get_or_insert_with(|| place.error(file, problem));
            }
            added.is_ok() || on_invalid == OnInvalid::Skip
        };
        let initial = input.read(&mut add).map_err(unreadable(file))?;

        let assumed = Assumed {
            nil_read: reading.nil_read.is_none() && format.nil_read() == NilRead::Any,
            failed_cas: reading.failed_cas.is_none()
                && format.failed_cas() == FailedCas::DidNotHappen,
            ties: false,
        };
        let reading = Reading {
            nil_read: reading.nil_read.or(Some(format.nil_read())),
            failed_cas: reading.failed_cas.or(Some(format.failed_cas())),
            initial: if reading.initial.is_null() { initial } else { reading.initial.clone() },
            ..reading.clone()
        };

        let (builder, source, timing) = interpreter.finish();
        let timing = timing.map(|timing| Timing { may_lag: format == Format::Edn, ..timing });
        let (history, invalid) = Self::build(builder, source, reading, assumed, timing.as_ref());
        Ok((history, error.or(invalid.map(|invalid| invalid.in_file(file)))))
    }
}

/// Converts a history to another format, keeping all fields and the nemesis's events.
///
/// Returns the new file, and the [`Reading`] under which it means the same as the original does
/// under `reading`. In the new reading, only the fields that affect this history and differ from
/// the new format's defaults are set.
///
/// # Errors
/// The same as [`History::read`], and if the new format cannot distinguish two of the values.
pub fn convert(
    content: &[u8],
    file: &str,
    output: Output,
    reading: &Reading,
) -> Result<(Vec<u8>, Reading), Error> {
    let history = History::parse(content, file, reading)?;

    // The file is read a second time, because a history does not keep unknown fields.
    let mut converted = Vec::new();
    let mut write = |_, record: Result<&mut Record<'_>, Problem>| {
        let Ok(record) = record else { return false };
        let line = match output {
            Output::Jsonl => json::write(record),
            Output::Edn => edn::write(record),
        };
        writeln!(converted, "{line}").is_ok()
    };
    Input::new(as_utf8(content))
        .and_then(|input| input.read(&mut write))
        .map_err(unreadable(file))?;

    let again = History::parse(&*converted, file, reading).ok();
    let Some(again) = again.filter(|again| different_values(again) == different_values(&history))
    else {
        let problem = "distinct values, such as :a and \"a\", would become equal in the \
                       conversion; check the file without converting it";
        return Err(Error::File { file: file.to_owned(), problem: problem.to_owned() });
    };

    let format = match output {
        Output::Jsonl => Format::JsonLines,
        Output::Edn => Format::Edn,
    };
    let mut equivalent = equivalent_reading(&history, format);
    if history.source.is_sorted != again.source.is_sorted {
        equivalent.order = Some(if history.source.is_sorted { Order::Time } else { Order::Lines });
    }
    Ok((converted, equivalent))
}

/// The reading under which a history keeps its meaning in another format.
fn equivalent_reading(history: &History, format: Format) -> Reading {
    let operations = || history.operations().iter();
    let mut reading = Reading { initial: history.reading().initial.clone(), ..Reading::default() };

    let reads_nil =
        operations().any(|read| read.f() == "read" && read.output().is_some_and(Value::is_null));
    if reads_nil && history.nil_read() != format.nil_read() {
        reading.nil_read = Some(history.nil_read());
    }

    let fails_cas = operations().any(|operation| operation.f() == "cas" && operation.is_failed());
    if fails_cas && history.failed_cas() != format.failed_cas() {
        reading.failed_cas = Some(history.failed_cas());
    }
    reading
}

/// The number of different keys and values in a history.
fn different_values(history: &History) -> (usize, usize) {
    let mut keys = Set::default();
    let mut values = Set::default();
    for operation in history.operations() {
        keys.insert(history.key(operation));
        for value in [operation.input()].into_iter().chain(operation.output()) {
            value.collect_parts(&mut values);
        }
    }
    (keys.len(), values.len())
}
