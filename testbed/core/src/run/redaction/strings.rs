//! The strings of a TOML file. Only they and the comments may change, or it would not stay valid.

use std::ops::Range;

use toml::Spanned;
use toml::de::{DeTable, DeValue};

/// A string, without its quotes and escapes.
pub(crate) struct Text {
    /// The keys that lead to it.
    pub(crate) keys: Vec<String>,
    /// The strings before it in its array.
    pub(crate) earlier: Vec<String>,
    pub(crate) value: String,
    span: Range<usize>,
}

impl Text {
    /// The key of the string, or of its array.
    pub(crate) fn key(&self) -> &str {
        self.keys.last().map_or("", |key| key)
    }

    /// What would precede it on a command line.
    pub(super) fn context(&self) -> String {
        self.earlier.last().map_or_else(|| format!("{}=", self.key()), |word| format!("{word} "))
    }
}

/// All strings of a file in their order. `None` if it is invalid.
pub(crate) fn of(file: &str) -> Option<Vec<Text>> {
    let table = DeTable::parse(file).ok()?;
    let root = Spanned::new(table.span(), DeValue::Table(table.into_inner()));

    let mut texts = Vec::new();
    collect(&root, &[], &[], &mut texts);
    texts.sort_by_key(|text| text.span.start);
    Some(texts)
}

fn collect(value: &Spanned<DeValue<'_>>, keys: &[String], earlier: &[String], all: &mut Vec<Text>) {
    match value.get_ref() {
        DeValue::String(text) => all.push(Text {
            keys: keys.to_vec(),
            earlier: earlier.to_vec(),
            value: text.to_string(),
            span: value.span(),
        }),
        DeValue::Array(items) => {
            let mut words = Vec::new();
            for item in items {
                collect(item, keys, &words, all);
                words.extend(item.get_ref().as_str().map(str::to_owned));
            }
        }
        DeValue::Table(table) => {
            for (key, inner) in table {
                collect(inner, &[keys, &[key.get_ref().to_string()]].concat(), &[], all);
            }
        }
        _ => {}
    }
}

/// A file with other strings and comments. `None` if it is invalid.
pub(super) fn changed(
    file: &str,
    string: impl Fn(&Text) -> String,
    comment: impl Fn(&str) -> String,
) -> Option<String> {
    let between = |part: &str| {
        String::from_iter(part.split_inclusive('\n').map(|line| match line.split_once('#') {
            Some((start, rest)) => format!("{start}#{}", comment(rest)),
            None => line.to_owned(),
        }))
    };

    let mut changed = String::new();
    let mut start = 0;
    for text in of(file)? {
        let new = string(&text);
        changed += &between(&file[start..text.span.start]);
        if new == text.value {
            changed += &file[text.span.clone()];
        } else {
            changed += &toml::Value::from(new).to_string();
        }
        start = text.span.end;
    }
    Some(changed + &between(&file[start..]))
}
