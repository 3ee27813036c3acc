//! The mapping of the HTTP client: `[client.requests]`, `statuses` and `headers` of a system file.
//! `docs/testbed/systems.md` is the reference.

mod reply;
mod saved;
pub(super) mod status;
pub(super) mod validate;

use std::collections::BTreeMap;

use serde::Deserialize;
use toml::Spanned;

pub use self::reply::{Reply, Selector, Source};
pub use self::saved::{Place, Saved};
pub use self::status::{Meaning, Statuses};
use super::{OrderedTable, Template};
use crate::spec::pattern::Pattern;

/// The request for a `cas` that expects a missing key.
pub const CREATE: &str = "create";
/// The placeholder whose value is new in each operation.
pub const UUID: &str = "uuid";
/// The suffix of a placeholder that stays a string in JSON.
pub const AS_TEXT: &str = "_text";
/// The suffix of a placeholder whose value is encoded.
pub const AS_BASE64: &str = "_base64";

/// The requests of one workload, by the names of their operations.
pub type Routes = OrderedTable<Route>;

/// The request of one operation, and how to read its reply.
#[derive(Debug, Deserialize)]
#[cfg_attr(test, macro_rules_attribute::macro_rules_derive(crate::schema::Spanless))]
#[serde(deny_unknown_fields)]
pub struct Route {
    /// The path and the query of a GET.
    get: Option<Template>,
    /// The path and the query of a POST.
    post: Option<Template>,
    /// The path and the query of a PUT.
    put: Option<Template>,
    /// The path and the query of a PATCH.
    patch: Option<Template>,
    /// The path and the query of a DELETE.
    delete: Option<Template>,
    /// Any other method.
    method: Option<String>,
    /// The path and the query for `method`.
    path: Option<Template>,

    /// Headers. They are added to the client's, or replace them.
    #[serde(default)]
    pub headers: BTreeMap<String, Template>,
    /// A body of JSON. A string that is just one placeholder takes the type of its value.
    pub json: Option<Spanned<serde_json::Value>>,
    /// A body of URL-encoded fields.
    pub form: Option<BTreeMap<String, Template>>,
    /// A body of text.
    pub body: Option<Template>,

    /// Where the reply has the result. Default: the whole body.
    pub reply: Option<Reply>,
    /// The parts of the reply that become placeholders of later requests, by their names.
    #[serde(default)]
    pub save: BTreeMap<String, Saved>,
    /// What statuses mean. These entries override the client's.
    #[serde(default)]
    pub statuses: Statuses,
    /// A regular expression that a part of the body must match for the outcome `ok`.
    pub expect: Option<Pattern>,
    /// What a body means that does not match `expect`. Default: `info`.
    pub otherwise: Option<Meaning>,
}

impl Route {
    /// The method and the path.
    #[must_use]
    pub fn request_line(&self) -> (&str, &Template) {
        self.request_lines().next().expect("a valid request has one")
    }

    fn request_lines(&self) -> impl Iterator<Item = (&str, &Template)> {
        let paths = [
            ("GET", &self.get),
            ("POST", &self.post),
            ("PUT", &self.put),
            ("PATCH", &self.patch),
            ("DELETE", &self.delete),
            (self.method.as_deref().unwrap_or_default(), &self.path),
        ];
        paths.into_iter().filter_map(|(method, path)| Some((method, path.as_ref()?)))
    }

    /// All texts that may have placeholders.
    fn templates(&self) -> Vec<Template> {
        let mut all = vec![self.request_line().1.clone()];
        all.extend(self.headers.values().chain(&self.body).cloned());
        all.extend(self.form.iter().flat_map(BTreeMap::values).cloned());

        // The braces of an object never enclose a bare word, so only its strings count.
        if let Some(json) = &self.json {
            all.push(Template::new(json.span(), &json.get_ref().to_string()));
        }
        all
    }
}
