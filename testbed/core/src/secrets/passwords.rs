//! Finds passwords by the syntax around them: that of URLs, connection strings, headers and JSON,
//! and that of the flags with which programs take one.

use std::sync::LazyLock;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use percent_encoding::percent_decode_str;
use regex_lite::Regex;

/// The ends of the fields and flags that take a password, without separators.
const OF_PASSWORDS: &str = "masterauth passphrase passwd password pw pwd requirepass";
/// The same for tokens. These also name harmless settings, whose values are short words.
const OF_TOKENS: &str = "accesskey accountkey apikey auth authorization cookie credential \
                         credentials masterkey privatekey secret secretkey token";

/// The beginnings of the names of programs, with the short flag that takes their password.
const SHORT_FLAGS: [(&str, &str); 12] = [
    ("bcp", "-P"),
    ("cqlsh", "-p"),
    ("keydb-", "-a"),
    ("ldap", "-w"),
    ("login", "-p"),
    ("mongo", "-p"),
    ("mosquitto_", "-P"),
    ("rabbitmqadmin", "-p"),
    ("redis-", "-a"),
    ("sqlcmd", "-P"),
    ("sshpass", "-p"),
    ("valkey-", "-a"),
];

/// The flags that take `user:password`.
const LOGIN_FLAGS: [&str; 4] = ["--proxy-user", "--user", "-U", "-u"];

/// Least length of a token that takes the place of the user in a URL.
const TOKEN_LENGTH_MIN: usize = 16;

/// The name of a field with its separator, as in `name=`, `"name": ` or SQL's `PASSWORD '`.
static FIELD: LazyLock<Regex> =
    LazyLock::new(|| regex(r#"(?i)(identified by|[a-z][\w.-]*)(\\?["']?\s*[=:]\s*| ')"#));
/// A quoted value, or one in the braces of ODBC.
static QUOTED: LazyLock<Regex> = LazyLock::new(|| {
    regex(r#"^(?:"((?:[^"\\]|\\.)*)"|'((?:[^'\\]|\\.|'')*)'|\{((?:[^}]|\}\})*)\})"#)
});
/// `user:password@host` without a scheme, as in the connection strings of Go.
static LOGIN: LazyLock<Regex> =
    LazyLock::new(|| regex(r#"(?:^|[\s="'])([\w.-]+:)([^\s:/]\S*)@(\S+)"#));
/// The credentials of HTTP.
static SCHEME: LazyLock<Regex> = LazyLock::new(|| regex(r"(?i)\b(basic|bearer) +([\w.~+/=-]+)"));
/// What a shell or a system file replaces by a value.
static REFERENCE: LazyLock<Regex> = LazyLock::new(|| regex(r"^(\$[\w{(]|`|\{\w+\}$)"));

fn regex(pattern: &str) -> Regex {
    Regex::new(pattern).expect("the pattern is valid")
}

/// A password, as it is written or as a program decodes it.
#[derive(Debug)]
pub(super) struct Password {
    pub(super) value: String,
    /// The text before it, if anything after that text is a password. Otherwise it is empty.
    pub(super) context: String,
    /// The variable to which a command assigns it.
    pub(super) variable: Option<String>,
}

/// What a field or a flag takes.
#[derive(Clone, Copy, PartialEq)]
enum Takes {
    Password,
    Token,
}

fn takes(name: &str) -> Option<Takes> {
    let name = name.trim_start_matches('-').to_lowercase();
    let joined = name.replace(['-', '_', '.'], "");
    let ends_with = |list: &str| list.split(' ').any(|end| joined.ends_with(end));

    let last_word = name.rsplit(['-', '_', '.']).next();
    if name.starts_with("no-") {
        None
    } else if ends_with(OF_PASSWORDS) || last_word == Some("pass") || name == "identified by" {
        Some(Takes::Password)
    } else {
        ends_with(OF_TOKENS).then_some(Takes::Token)
    }
}

/// The passwords within the value of a variable.
pub(super) fn in_value(value: &str) -> Vec<Password> {
    let mut found = Found::default();
    found.word(value);
    found.0.retain(|password| password.variable.is_none());
    found.0
}

/// The passwords in the words of a command, and in the scripts among them.
pub(super) fn in_command(words: &[String]) -> Vec<Password> {
    let mut found = Found::default();
    found.command(words);
    found.0
}

/// The passwords in a field, whose value may be a script. The variables that such a script sets
/// are settings of the system.
pub(super) fn in_field(name: &str, value: &str) -> Vec<Password> {
    let mut found = Found::default();
    if let Some(kind) = takes(name) {
        found.add(kind, &format!("{name}="), value);
    }
    found.word(value);
    found.0.retain(|password| password.variable.is_none() && !REFERENCE.is_match(&password.value));
    found.0
}

#[derive(Default)]
struct Found(Vec<Password>);

impl Found {
    fn add(&mut self, kind: Takes, context: &str, value: &str) {
        let is_switch = ["", "0", "1", "false", "no", "true", "yes"].contains(&value);
        if is_switch || value.starts_with("${") {
            return;
        }
        let context = if kind == Takes::Password { context.to_owned() } else { String::new() };
        self.0.push(Password { value: value.to_owned(), context, variable: None });

        // A program may print what it has made of the escapes.
        let decoded = [
            percent_decode_str(value).decode_utf8_lossy().into_owned(),
            percent_decode_str(&value.replace('+', " ")).decode_utf8_lossy().into_owned(),
            serde_json::from_str(&format!("\"{value}\"")).unwrap_or_default(),
            value.replace("\\'", "'").replace("''", "'").replace("\\\\", "\\").replace("}}", "}"),
        ];
        for value in decoded.into_iter().filter(|text| !text.is_empty() && text != value) {
            self.0.push(Password { value, context: String::new(), variable: None });
        }
    }

    fn command(&mut self, words: &[String]) {
        let programs = Vec::from_iter(words.iter().filter_map(|word| word.rsplit('/').next()));
        let runs = |start: &str| programs.iter().any(|program| program.starts_with(start));
        let has_short = |flag: &str| SHORT_FLAGS.iter().any(|(of, own)| *own == flag && runs(of));

        for [flag, value] in words.array_windows().filter(|[_, value]| !value.starts_with('-')) {
            // The configuration and the commands of Redis have no dashes.
            if flag.starts_with('-') || ["AUTH", "masterauth", "requirepass"].contains(&&**flag) {
                let kind = if has_short(flag) { Some(Takes::Password) } else { takes(flag) };
                kind.inspect(|kind| self.add(*kind, &format!("{flag} "), value));
            }
            if LOGIN_FLAGS.contains(&&**flag) {
                self.login("", value);
            }
        }

        for word in words {
            if let Some((name, value)) = word.split_once('=') {
                self.assignment(name, value);
            }
            match word.split_at_checked(2) {
                Some(("-u", login)) => self.login("-u", login),
                Some((flag @ "-p", value))
                    if runs("mysql") || runs("mariadb") || is_no_option(value) =>
                {
                    self.add(Takes::Password, flag, value);
                }
                Some((flag, value)) if has_short(flag) => self.add(Takes::Password, flag, value),
                _ => {}
            }
            self.word(word);
        }
    }

    /// A whole word of the form `name=value`: a flag, or a variable before a command.
    fn assignment(&mut self, name: &str, value: &str) {
        let is_in_variable = |sign: char| matches!(sign, 'A'..='Z' | '0'..='9' | '_');
        let is_flag = name.starts_with('-') && !name.contains(char::is_whitespace);

        if LOGIN_FLAGS.contains(&name) {
            self.login("", value);
        } else if is_flag && let Some(kind) = takes(name) {
            self.add(kind, &format!("{name}="), value);
        } else if !name.is_empty()
            && name.chars().all(is_in_variable)
            && !value.contains(['$', '`', '{', ' '])
        {
            let variable = Some(name.to_owned());
            self.0.push(Password { value: value.to_owned(), context: String::new(), variable });
        }
    }

    /// `user:password`, unless that is a user and a group, a URL, or a script for `sed -u`.
    fn login(&mut self, flag: &str, text: &str) {
        if let Some((user, password)) = text.split_once(':')
            && user.chars().all(|sign| sign.is_alphanumeric() || "._-+@\\${}".contains(sign))
            && user.parse::<u32>().is_err()
            && user != password
            && !password.starts_with("//")
        {
            self.add(Takes::Password, &format!("{flag}{user}:"), password);
        }
    }

    /// Any text. One with spaces may be a script.
    fn word(&mut self, word: &str) {
        let start = self.0.len();
        self.urls(word);
        self.fields(word);
        self.credentials(word);
        if !word.contains(char::is_whitespace) {
            return;
        }

        let plain = || word.split_whitespace().map(str::to_owned).collect();
        let mut words: Vec<String> = shlex::split(word).unwrap_or_else(plain);
        for inner in &mut words {
            inner.truncate(inner.trim_end_matches([';', '&', '|', ')']).len());
        }
        if words != [word] {
            self.command(&words);
        }

        let of_script = self.0.split_off(start).into_iter();
        self.0.extend(of_script.filter(|password| !REFERENCE.is_match(&password.value)));
    }

    fn urls(&mut self, text: &str) {
        for rest in text.split("://").skip(1) {
            let url = rest.split(char::is_whitespace).next().unwrap_or_default();
            let Some((login, _)) = url.rsplit_once('@') else { continue };
            let (user, password) = login.split_once(':').unwrap_or((login, ""));

            // In `host:80/@name`, the colon is that of a port.
            let ends_host = ['/', '?', '"', '\'', ','];
            let port = password.split_once(ends_host).map(|(port, _)| port.parse::<u16>());
            if user.contains(ends_host) || port.is_some_and(|port| port.is_ok()) {
                continue;
            }

            // A later `@` may be part of the password, or of the path.
            let context = format!("//{user}:");
            self.add(Takes::Password, &context, password);
            password.split_once('@').inspect(|(start, _)| self.add(Takes::Token, "", start));
            if password.is_empty() && user.len() >= TOKEN_LENGTH_MIN {
                self.add(Takes::Token, "", user);
            }
        }

        // An image is named as in `redis:7@sha256:…`.
        for (_, [user, password, host]) in LOGIN.captures_iter(text).map(|all| all.extract()) {
            if !host.starts_with("sha256:") {
                self.add(Takes::Password, user, password);
            }
        }
    }

    fn fields(&mut self, text: &str) {
        for found in FIELD.captures_iter(text) {
            let (field, [name, separator]) = found.extract();

            // A bare colon also separates a host from its port, and the parts of a test's name.
            let lower = name.to_lowercase();
            let is_header = lower.starts_with("x-") || lower.ends_with("authorization");
            let Some(kind) = takes(name).filter(|_| separator != ":" || is_header) else {
                continue;
            };

            let context = field.trim_end_matches('\'');
            let start = found.get(0).map_or(0, |whole| whole.start());
            let rest = &text[start + context.len()..];

            if let Some((_, [value])) = QUOTED.captures(rest).map(|all| all.extract()) {
                if !REFERENCE.is_match(&rest[..value.len() + 2]) {
                    self.add(kind, context, value);
                }
            } else if separator.starts_with(':') {
                // A header goes on to the end of its line, and may begin with a scheme.
                let line = rest.split(['\r', '\n', '"', '\'']).next().unwrap_or_default();
                for part in line.split(';').filter_map(|part| part.split_whitespace().last()) {
                    self.add(Takes::Token, "", part);
                }
            } else if !rest.starts_with(['=', '"', '\'']) && ["=", " = "].contains(&separator) {
                self.bare_value(kind, context, rest);
            }
        }
    }

    /// A value without quotes. Where it ends depends on the syntax, so all endings count that leave
    /// out the next field.
    fn bare_value(&mut self, kind: Takes, context: &str, rest: &str) {
        let up_to = |ends: &[char]| rest.split(ends).next().unwrap_or_default();
        let shortest = up_to(&[' ', '\t', '\n', ';', '&', '"', '\'']);
        self.add(kind, context, shortest);

        let of_odbc = rest
            .contains(';')
            .then(|| up_to(&[';', '\n']))
            .filter(|_| ["Password=", "PWD=", "Pwd="].contains(&context));
        for longer in [Some(up_to(&[' ', '\t', '\n'])), of_odbc].into_iter().flatten() {
            let more = &longer[shortest.len()..];
            if more.contains(char::is_alphanumeric) && !more.contains('=') {
                self.add(kind, context, longer);
            }
        }
    }

    /// `Bearer TOKEN`, and `Basic` with a user and a password in Base64.
    fn credentials(&mut self, text: &str) {
        for (_, [scheme, token]) in SCHEME.captures_iter(text).map(|all| all.extract()) {
            let login =
                BASE64_STANDARD.decode(token).ok().and_then(|bytes| String::from_utf8(bytes).ok());
            let login = login.filter(|login| login.contains(':'));

            if login.is_some() || scheme.eq_ignore_ascii_case("bearer") {
                self.add(Takes::Password, &format!("{scheme} "), token);
            }
            login.inspect(|login| self.login("", login));
        }
    }
}

/// Whether the text after `-p` is neither the rest of an option such as `-print`, nor a port.
fn is_no_option(text: &str) -> bool {
    text.contains(char::is_alphabetic)
        && text.contains(|sign: char| sign.is_ascii_digit() || sign.is_uppercase())
        && text.len() >= super::LENGTH_MIN
        && !text.contains(['=', ' '])
}

#[cfg(test)]
mod tests {
    use super::*;

    fn values(passwords: Vec<Password>) -> Vec<String> {
        passwords.into_iter().map(|password| password.value).collect()
    }

    #[test]
    fn password_within_a_value_is_found_and_decoded() {
        for (value, password) in [
            ("db://ada:hun%2Fter%402@host/x", "hun/ter@2"),
            ("amqp://ada:hun/ter2@host", "hun/ter2"),
            ("db://a:first1@h,db://a:second2@h", "first1"),
            ("jdbc:db://host/x?password=hunter2&ssl=true", "hunter2"),
            ("host=db password=hun;ter2 user=shop", "hun;ter2"),
            (r"host=db password='hun\' ter2'", "hun' ter2"),
            ("Server=db;Pwd={hun;ter}}2};Uid=sa", "hun;ter}2"),
            ("Server=db;Password=hun ter2;User Id=sa", "hun ter2"),
            ("shop:hun@ter2@tcp(db:3306)/shop", "hun@ter2"),
            ("Bearer hunter2", "hunter2"),
            ("Basic YWRhOmh1bnRlcjI=", "hunter2"),
            (r#"{"db": {"password": "hun\"ter2"}}"#, "hun\"ter2"),
            ("-Xmx1g -Ddb.password=hunter2", "hunter2"),
        ] {
            let found = values(in_value(value));
            assert!(found.iter().any(|own| own == password), "{value}: {found:?}");
        }
    }

    #[test]
    fn password_of_a_command_is_found_in_a_script_too() {
        for line in [
            "app --password=hunter2",
            "app --db-password hunter2; true",
            "redis-server --requirepass hunter2",
            "redis-cli -a hunter2",
            "app -phunter2",
            "curl -u ada:hunter2 n1",
            "curl -H 'Authorization: Token hunter2' n1",
            "curl -H X-Api-Key:hunter2 n1",
            "env ANY=hunter2 app",
            "psql -c \"alter user ada password 'hunter2'\"",
        ] {
            let script = ["sh", "-c", line].map(str::to_owned).to_vec();
            for words in [shlex::split(&line.replace("; true", "")).unwrap(), script] {
                let found = values(in_command(&words));
                assert!(found.iter().any(|own| own == "hunter2"), "{words:?}: {found:?}");
            }
        }
    }

    #[test]
    fn ordinary_command_has_no_password() {
        for line in [
            "cargo test -p auth token::tests -- --test-threads=1",
            "pytest -pno:cacheprovider tests/test_password.py::test_reset -k 'basic usage'",
            "docker run -p8080:80 -u 1000:1000 redis:7@sha256:abc",
            "curl http://auth:8080/@ada --no-password n1",
            "psql --password --host db --password-file pw.txt",
            "sh -c 'PGPASSWORD=$PW psql; app --password \"$1\" --token={token}'",
        ] {
            let found = in_command(&shlex::split(line).unwrap());
            assert!(found.is_empty(), "{line}: {found:?}");
        }
    }
}
