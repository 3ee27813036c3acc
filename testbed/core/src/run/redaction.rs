//! Keeps secrets out of all output, and the user's directories and environment out of findings.
//!
//! Programs print what they like, so texts are searched for the values themselves. A path becomes
//! relative to the working directory, and the value of a variable becomes `${NAME}`.

mod spelling;
pub(super) mod strings;

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::{env, fs, io};

use memchr::memmem;
use serde_json::Value;

use self::strings::Text;
use super::subject::{Subject, contexts};
use crate::paths::relative;
pub use crate::secrets::environment;
use crate::secrets::{self, Reach, Secret};
use crate::spec::scenario::{Call, CallKind, Scenario};
use crate::spec::system::{System, Template};

/// Least length of a form that is derived from a value, and of a value that no program was given.
const LENGTH_MIN: usize = 8;

/// The fields of a scenario that have a regular expression.
const PATTERNS: [&str; 2] = ["matching", "reply_to"];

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
    kind: Kind,
}

#[derive(Clone, Debug)]
enum Kind {
    Dir,
    /// A value, wherever it occurs.
    Value,
    /// A value that also occurs by chance.
    Short(Secret),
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
        for secret in secrets::known().iter() {
            if secret.reach == Reach::Everywhere {
                self.add(&secret.name, &secret.value);
            } else {
                let private = secret.value.clone();
                let public = placeholder(&secret.name);
                self.rules.push(Rule { private, public, kind: Kind::Short(secret.clone()) });
            }
        }
        self.sorted()
    }

    fn sorted(mut self) -> Self {
        self.rules.sort_by_key(|rule| Reverse(rule.private.len()));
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
        for (name, value) in variables.iter().filter(|(_, value)| !is_known_path(value)) {
            // Logs are recorded line by line.
            for line in value.lines().map(str::trim).filter(|line| line.len() >= LENGTH_MIN) {
                redaction.add(name, line);
            }
        }
        redaction.sorted()
    }

    /// Adds the rules for a value, and for what may be made of it.
    fn add(&mut self, name: &str, value: &str) {
        let encoded =
            spelling::in_base64(value).into_iter().filter(|form| form.len() >= LENGTH_MIN);
        for private in encoded.chain([value.to_owned()]) {
            self.rules.push(Rule { private, public: placeholder(name), kind: Kind::Value });
        }

        // The pattern of a point has only the words of a line or a path, and must stay valid.
        let words = CallKind::of(Call::Log, value).pattern;
        if words.contains(".*") && words.len() >= LENGTH_MIN && !value.starts_with('/') {
            self.rules.push(Rule { private: words, public: ".*".to_owned(), kind: Kind::Value });
        }
    }

    /// A text without private values.
    pub fn text(&self, text: &str) -> String {
        self.text_after("", text)
    }

    /// The same for a text that follows another, as an argument follows its flag.
    pub fn text_after(&self, before: &str, text: &str) -> String {
        self.rules.iter().fold(text.to_owned(), |text, rule| rule.apply(before, text))
    }

    /// The words of a command without private values.
    pub fn words(&self, words: &[String]) -> Vec<String> {
        let in_context = contexts(words).into_iter().zip(words);
        in_context.map(|(before, word)| self.text_after(&before, word)).collect()
    }

    /// A scenario or a system file without private values. It stays valid.
    pub fn toml(&self, file: &str) -> String {
        let string = |text: &Text| {
            let redacted = self.text_after(&text.context(), &text.value);
            if !PATTERNS.contains(&text.key()) {
                return redacted;
            }
            self.rules.iter().fold(redacted, |pattern, rule| pattern.replace(&rule.public, ".*"))
        };
        strings::changed(file, string, |comment| self.text(comment))
            .unwrap_or_else(|| self.text(file))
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
        if path.extension().is_some_and(|end| end == "toml") {
            return Some(needed.toml(&text));
        }
        if !path.extension().is_some_and(|end| end == "json" || end == "jsonl") {
            return Some(needed.text(&text)).filter(|redacted| *redacted != text);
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

    /// The rules that may apply to a file, if any do. Most large files need none.
    fn needed_for(&self, bytes: &[u8]) -> Option<Self> {
        let occurs = |text: &str| memmem::find(bytes, text.as_bytes()).is_some();
        let has_cut = occurs("…");

        let mut rules = self.rules.clone();
        rules.retain(|rule| {
            let runs = spelling::plain_runs(&rule.private);
            let has_context = match &rule.kind {
                Kind::Short(secret) if secret.reach == Reach::Nowhere => {
                    spelling::plain_runs(&secret.context).into_iter().all(occurs)
                }
                _ => true,
            };
            has_context && occurs(runs[0]) && (has_cut || runs.into_iter().all(occurs))
        });
        (!rules.is_empty()).then_some(Self { rules })
    }
}

impl Rule {
    fn apply(&self, before: &str, text: String) -> String {
        let starts = match self.kind {
            Kind::Dir => text.match_indices(&self.private).map(|(start, _)| start).collect(),
            Kind::Value | Kind::Short(_) => spelling::starts(&self.private, &text),
        };
        if starts.is_empty() {
            return text;
        }

        let mut redacted = before.to_owned();
        let mut done = 0;
        for start in starts {
            if start >= done {
                redacted += &text[done..start];
                done = start;
                if let Some(length) = self.matched(&redacted, &text[start..]) {
                    redacted += &self.public;
                    done += length;
                }
            }
        }
        redacted.split_off(before.len()) + &text[done..]
    }

    /// The number of bytes to replace at the start of `rest`.
    fn matched(&self, before: &str, rest: &str) -> Option<usize> {
        let length = spelling::length(&self.private, rest)?;
        let after = &rest[length..];

        // `/work` is no part of `/workload`, nor of `/usr/work` or `../work`.
        let is_in_name = |sign: char| sign.is_alphanumeric() || sign == '_' || sign == '-';
        let is_other_path = || {
            let word = before.trim_end_matches(is_in_name);
            after.starts_with(is_in_name)
                || before.ends_with('.')
                || word.len() < before.len() && word.ends_with('/')
        };
        let applies = match &self.kind {
            Kind::Dir => !is_other_path(),
            Kind::Value => true,
            Kind::Short(secret) => secret.is_masked(before, after),
        };
        applies.then_some(length)
    }
}

/// The text of a system as the directory of a run has it. Nothing runs that copy, so it loses each
/// value that Compose may have filled in, however short that is.
#[must_use]
pub fn saved_text(system: &System) -> Option<String> {
    let mut variables =
        Vec::from_iter(system.variables.iter().filter(|(_, value)| !value.is_empty()));
    variables.sort_by_key(|(_, value)| Reverse(value.len()));

    let string = |text: &Text| {
        let own = system.variables.get(text.key()).map(|value| Template::escape(value));
        if own.as_ref() == Some(&text.value) {
            return placeholder(text.key());
        }
        with_placeholders(&text.value, &variables)
    };
    let written = system.text.as_ref()?;
    let file = strings::changed(written, string, str::to_owned);
    Some(Redaction::of_secrets().toml(file.as_ref().unwrap_or(written)))
}

/// Replaces the values of variables, except for a short one within a longer word.
fn with_placeholders(text: &str, variables: &[(&String, &String)]) -> String {
    let mut replaced = String::new();
    let mut rest = text;
    while let Some(next) = rest.chars().next() {
        let found = variables.iter().find_map(|(name, value)| {
            let after = rest.strip_prefix(&Template::escape(value)).or(rest.strip_prefix(*value))?;
            let is_in_word = replaced.ends_with(char::is_alphanumeric)
                || after.starts_with(char::is_alphanumeric);
            (value.len() >= secrets::LENGTH_MIN || !is_in_word).then(|| (placeholder(name), after))
        });

        let (part, after) = found.unwrap_or_else(|| (next.to_string(), &rest[next.len_utf8()..]));
        replaced += &part;
        rest = after;
    }
    replaced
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
        .map(|(dir, public)| Rule { private: dir.display().to_string(), public, kind: Kind::Dir })
        .collect()
}

fn is_of_system(path: &Path) -> bool {
    SYSTEM_DIRS.iter().any(|dir| path.starts_with(dir))
}

/// A text without the known [`secrets`].
#[must_use]
pub fn masked(text: &str) -> String {
    Redaction::of_secrets().text(text)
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
        redaction.add("PASS", "a\"b\"c");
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
    fn scenario_stays_valid() {
        let file = "seed = 12345678 # 12345678\nname = '12345678'\npoint.matching = 'a12345678'";
        let redacted = "seed = 12345678 # ${JOB}\nname = \"${JOB}\"\npoint.matching = \"a.*\"";
        assert_eq!(redaction().toml(file), redacted);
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
