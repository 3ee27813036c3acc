//! Keeps secrets out of all output, and the user's directories and environment out of findings.
//!
//! Programs print what they like, so texts are searched for the values themselves. A path becomes
//! relative to the working directory, and the value of a variable becomes `${NAME}`.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::{env, fs, io};

use memchr::memmem;
use serde_json::Value;

use super::subject::Subject;
use crate::paths::relative;
use crate::secrets;
use crate::spec::scenario::{Call, CallKind, Scenario};

/// A value of fewer characters occurs by chance, as `1` and `true` do, and so is not replaced.
const LENGTH_MIN: usize = 8;

/// Paths in these directories are the same for every user, and stay absolute.
const SYSTEM_DIRS: [&str; 8] = ["/bin", "/dev", "/etc", "/lib", "/nix", "/opt", "/sbin", "/usr"];

/// What is replaced in the texts about a run.
#[derive(Clone, Debug, Default)]
pub struct Redaction {
    /// The longest first, since one value may contain another.
    rules: Vec<Rule>,
}

#[derive(Clone, Debug)]
struct Rule {
    private: String,
    public: String,
    is_dir: bool,
}

impl Redaction {
    /// Replaces the known [`secrets`].
    pub fn of_secrets() -> Self {
        Self::default().with_secrets()
    }

    /// Replaces the user's directories in the texts about a scenario.
    pub fn of_paths(scenario: &Scenario) -> Self {
        let mut files = Subject::files(scenario);
        files.push(scenario.source.clone().into());
        files.extend(env::current_exe()); // Its directory is in the `PATH` of servers.
        files.extend(scenario.workload.kind.file().map(Path::to_owned));

        let dirs = files.iter().filter_map(|file| file.parent());
        let here = env::current_dir().unwrap_or_default();
        let home = env::var_os("HOME").map(PathBuf::from);
        Self::new(
            rules_of_dirs(&here, home.as_deref(), dirs.chain(scenario.system().dir.as_deref())),
            &[],
        )
    }

    /// Replaces both, for the files of a finding.
    pub fn of(scenario: &Scenario) -> Self {
        Self::of_paths(scenario).with_secrets()
    }

    /// Also replaces all other variables of this process. An equal value may be a coincidence, so
    /// this is only for logs, which nothing executes or checks.
    pub fn of_logs(scenario: &Scenario) -> Self {
        // `PGUSER=postgres` must not remove the name of the system from its files.
        let vocabulary = vocabulary(scenario);
        let variables: Vec<_> =
            environment().filter(|(_, value)| !vocabulary.contains(value)).collect();
        Self::new(Self::of(scenario).rules, &variables)
    }

    fn with_secrets(mut self) -> Self {
        for (name, value) in secrets::known() {
            self.add(&name, &value, secrets::LENGTH_MIN);
        }
        self
    }

    fn new(of_dirs: Vec<Rule>, variables: &[(String, String)]) -> Self {
        // The rules of directories are enough for such a path, and it works without the variable.
        let is_known_path = |value: &str| {
            let path = Path::new(value);
            let is_covered = of_dirs.iter().any(|rule| path.starts_with(&rule.private));
            path.exists() && (path.is_relative() || is_of_system(path) || is_covered)
        };

        let mut redaction = Self { rules: of_dirs.clone() };
        redaction.rules.sort_by_key(|rule| Reverse(rule.private.len()));
        for (name, value) in variables.iter().filter(|(_, value)| !is_known_path(value)) {
            redaction.add(name, value, LENGTH_MIN);
        }
        redaction
    }

    /// Adds the rules for the forms of a value that have at least this many bytes.
    fn add(&mut self, name: &str, value: &str, length_min: usize) {
        // Logs are recorded line by line, messages are JSON, and reports are XML or HTML.
        let markup = maud::html! { (value) }.into_string();
        let mut forms = BTreeSet::from([escaped(value), markup, value.to_owned()]);
        forms.extend(value.lines().map(|line| line.trim().to_owned()));
        for private in forms.into_iter().filter(|form| form.len() >= length_min) {
            self.rules.push(Rule { private, public: placeholder(name), is_dir: false });
        }

        // The pattern of a point has only the words of a line or a path, and must stay valid.
        let words = CallKind::of(Call::Log, value).pattern;
        if words.contains(".*") && words.len() >= LENGTH_MIN && !value.starts_with('/') {
            self.rules.push(Rule { private: words, public: ".*".to_owned(), is_dir: false });
        }
        self.rules.sort_by_key(|rule| Reverse(rule.private.len()));
    }

    /// A text without private values.
    pub fn text(&self, text: &str) -> String {
        self.rules.iter().fold(text.to_owned(), |text, rule| rule.apply(&text))
    }

    /// Whether a text has a private value.
    pub fn changes(&self, text: &str) -> bool {
        self.text(text) != text
    }

    /// Removes the private values from a file.
    ///
    /// # Errors
    /// If it cannot be read or written.
    pub fn rewrite(&self, path: &Path) -> io::Result<()> {
        if self.rules.is_empty() {
            return Ok(());
        }
        self.file(path, &fs::read(path)?).map_or(Ok(()), |text| fs::write(path, text))
    }

    /// The content of a file without private values, or `None` if it has none.
    pub fn file(&self, path: &Path, bytes: &[u8]) -> Option<String> {
        let needed = self.needed_for(bytes)?;
        let text = String::from_utf8_lossy(bytes);
        if path.extension().is_some_and(|end| end == "html") {
            return Some(needed.page(&text));
        }
        if !path.extension().is_some_and(|end| end == "json" || end == "jsonl") {
            return Some(needed.text(&text));
        }

        // Only strings change, so that the file stays valid.
        let is_pretty = path.extension().is_some_and(|end| end == "json");
        let mut redacted = String::new();
        for value in serde_json::Deserializer::from_str(&text).into_iter() {
            let Ok(mut value) = value else { return Some(needed.text(&text)) };
            needed.json(&mut value);
            redacted += &if is_pretty { format!("{value:#}\n") } else { format!("{value}\n") };
        }
        Some(redacted)
    }

    /// A page without private values. Its code stays, since a value may be a word of JavaScript.
    /// The data in its scripts comes from files that have been redacted.
    fn page(&self, mut rest: &str) -> String {
        let mut redacted = String::new();
        while let Some((start, tag)) = ["script", "style"]
            .iter()
            .filter_map(|tag| Some((rest.find(&format!("<{tag}"))?, tag)))
            .min()
        {
            let end =
                rest[start..].find(&format!("</{tag}>")).map_or(rest.len(), |end| start + end);
            redacted += &self.text(&rest[..start]);
            redacted += &rest[start..end];
            rest = &rest[end..];
        }
        redacted + &self.text(rest)
    }

    /// Removes the private values from all strings of a value.
    pub fn json(&self, value: &mut Value) {
        match value {
            Value::String(text) => *text = self.text(text),
            Value::Array(items) => items.iter_mut().for_each(|item| self.json(item)),
            Value::Object(fields) => fields.values_mut().for_each(|field| self.json(field)),
            Value::Null | Value::Bool(_) | Value::Number(_) => {}
        }
    }

    /// The names of the variables whose placeholders are in a redacted text.
    pub fn variables_in<'a>(&'a self, text: &'a str) -> impl Iterator<Item = &'a str> {
        let used = self.rules.iter().filter(|rule| text.contains(&rule.public));
        used.filter_map(|rule| rule.public.strip_circumfix("${", '}'))
    }

    /// The rules that may apply to a file, if any do. Most large files need none.
    fn needed_for(&self, bytes: &[u8]) -> Option<Self> {
        let occurs = |text: &str| memmem::find(bytes, text.as_bytes()).is_some();
        let mut rules = self.rules.clone();
        rules.retain(|rule| occurs(rule.head()) || occurs(&escaped(rule.head())));
        (!rules.is_empty()).then_some(Self { rules })
    }
}

impl Rule {
    /// The start of the private text, which is enough to recognize it.
    fn head(&self) -> &str {
        match self.private.char_indices().nth(LENGTH_MIN) {
            Some((end, _)) if !self.is_dir => &self.private[..end],
            _ => &self.private,
        }
    }

    fn apply(&self, text: &str) -> String {
        let mut redacted = String::new();
        let mut rest = text;
        while let Some(start) = rest.find(self.head()) {
            redacted += &rest[..start];
            rest = &rest[start..];

            if let Some(length) = self.matched(&redacted, rest) {
                redacted += &self.public;
                rest = &rest[length..];
            } else {
                let mut characters = rest.chars();
                redacted.extend(characters.next());
                rest = characters.as_str();
            }
        }
        redacted + rest
    }

    /// The number of bytes to replace at the start of `rest`, which begins with the head.
    fn matched(&self, before: &str, rest: &str) -> Option<usize> {
        let equal = rest.chars().zip(self.private.chars()).take_while(|(seen, own)| seen == own);
        let length = equal.map(|(seen, _)| seen.len_utf8()).sum();
        let after = &rest[length..];

        // A message may quote only the start of a long line.
        let is_whole = length == self.private.len() || after.starts_with('…');

        // `/work` is no part of `/workload`, nor of `/usr/work` or `../work`.
        let is_in_name = |sign: char| sign.is_alphanumeric() || sign == '_' || sign == '-';
        let word = before.trim_end_matches(is_in_name);
        let is_other_path = self.private.starts_with('/')
            && (after.starts_with(is_in_name) && self.is_dir
                || before.ends_with('.')
                || word.len() < before.len() && word.ends_with('/'));
        (is_whole && !is_other_path).then_some(length)
    }
}

/// The words that the files of a run have in any environment.
fn vocabulary(scenario: &Scenario) -> String {
    let flags = Subject::of(scenario).line(&[]);
    let mut parts = vec![scenario.to_toml(), flags, scenario.id.clone(), scenario.label()];
    parts.push("splitbrain violated false".to_owned());
    parts.extend(scenario.topology().scopes().iter().filter_map(|scope| scope.system.text.clone()));
    parts.extend(scenario.checks().all().iter().map(ToString::to_string));
    parts.join("\n")
}

/// Rules for the working directory, the home directory, and other directories of a system.
fn rules_of_dirs<'a>(
    here: &Path,
    home: Option<&Path>,
    others: impl Iterator<Item = &'a Path>,
) -> Vec<Rule> {
    let mut public = BTreeMap::new();
    public.extend(home.map(|home| (home, placeholder("HOME"))));
    for dir in others.filter(|dir| !is_of_system(dir) && !dir.starts_with(here)) {
        // From outside, the way into the home directory has the name of the user.
        if home.is_none_or(|home| here.starts_with(home) || !dir.starts_with(home)) {
            public.insert(dir, relative(dir, here).display().to_string());
        }
    }
    public.insert(here, ".".to_owned());

    public
        .into_iter()
        .filter(|(dir, _)| dir.is_absolute() && dir.parent().is_some())
        .map(|(dir, public)| Rule { private: dir.display().to_string(), public, is_dir: true })
        .collect()
}

fn is_of_system(path: &Path) -> bool {
    SYSTEM_DIRS.iter().any(|dir| path.starts_with(dir))
}

/// A text as it appears inside a string of JSON.
fn escaped(text: &str) -> String {
    let quoted = Value::from(text).to_string();
    quoted[1..quoted.len() - 1].to_owned()
}

/// A text without the known [`secrets`].
#[must_use]
pub fn masked(text: &str) -> String {
    Redaction::of_secrets().text(text)
}

/// The variables of this process.
pub fn environment() -> impl Iterator<Item = (String, String)> {
    env::vars_os().filter_map(|(name, value)| name.into_string().ok().zip(value.into_string().ok()))
}

/// What stands for the value of a variable.
pub fn placeholder(name: &str) -> String {
    format!("${{{name}}}")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn redaction() -> Redaction {
        let others = ["/home/ada/build", "/usr/bin"].into_iter().map(Path::new);
        let dirs = rules_of_dirs("/home/ada/db".as_ref(), Some("/home/ada".as_ref()), others);
        let variables = [("JOB", "12345678"), ("CI", "true"), ("URL", "db://ada:pw@x")];
        let mut redaction =
            Redaction::new(dirs, &variables.map(|(name, value)| (name.into(), value.into())));
        redaction.add("PASS", "a\"b\"c", secrets::LENGTH_MIN);
        redaction
    }

    #[test]
    fn paths_become_relative_and_values_become_names() {
        for (private, public) in [
            ("--conf=/home/ada/db/x /home/ada/build/y", "--conf=./x ../build/y"),
            ("/home/ada/db2 /usr/bin/sh /mnt/home/ada", "${HOME}/db2 /usr/bin/sh /mnt/home/ada"),
            (r#"true a"b"c {"p":"a\"b\"c"}"#, r#"true ${PASS} {"p":"${PASS}"}"#),
            ("db://ada:p… db://adam", "${URL}… db://adam"),
        ] {
            assert_eq!(redaction().text(private), public);
        }
    }

    #[test]
    fn pattern_of_a_point_loses_the_words_of_a_value() {
        let redaction = Redaction::new(Vec::new(), &[("LOGIN".into(), "correct-horse".into())]);
        let kind = CallKind::of(Call::Log, "opens correct-horse.aof");
        assert_eq!(redaction.text(&kind.pattern), "opens.*.*.*aof");
    }

    #[test]
    fn code_of_a_page_stays() {
        let page = redaction().file("x.html".as_ref(), b"<script>12345678</script>12345678");
        assert_eq!(page.unwrap(), "<script>12345678</script>${JOB}");
    }

    #[test]
    fn json_stays_valid() {
        let line = br#"{"time":123456789,"text":"12345678 a\"b\"c"}"#;
        let redacted = redaction().file("x.jsonl".as_ref(), line).unwrap();
        assert_eq!(redacted, "{\"time\":123456789,\"text\":\"${JOB} ${PASS}\"}\n");
    }
}
