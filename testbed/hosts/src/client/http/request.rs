//! Builds the request of an operation.

use std::cell::Cell;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use hyper::header::{ACCEPT, CONTENT_LENGTH, CONTENT_TYPE, HOST, HeaderName, HeaderValue};
use hyper::{Request, Uri};
use percent_encoding::{AsciiSet, CONTROLS, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::Value;
use testbed::cluster::Endpoint;
use testbed::spec::system::Template;
use testbed::spec::system::http::{AS_BASE64, AS_TEXT, Route, UUID};

use super::Mistake;
use super::session::Session;
use crate::host::layout::Layout;

/// What is encoded in a value: all but the unreserved characters of RFC 3986.
const IN_VALUE: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
/// What is encoded in the text around the values: only what no URL may have.
const IN_URL: &AsciiSet =
    &CONTROLS.add(b' ').add(b'"').add(b'#').add(b'<').add(b'>').add(b'`').add(b'{').add(b'}');

/// The values of the placeholders in one operation.
pub(super) struct Placeholders<'a> {
    /// The request that a client program would get.
    pub(super) fields: Value,
    /// Whether it is a `cas` that expects a missing key.
    pub(super) creates: bool,
    pub(super) uuid: String,
    pub(super) layout: &'a Layout,
    pub(super) node: Endpoint,
    pub(super) memory: &'a Session,
}

impl Placeholders<'_> {
    pub(super) fn request(&self, route: &Route, host: &str) -> Result<Request<String>, Mistake> {
        let (method, path) = route.request_line();
        let path = self.path(path)?;
        let mut builder = Request::builder()
            .method(method)
            .uri(utf8_percent_encode(&path, IN_URL).to_string())
            .header(HOST, host)
            .header(ACCEPT, "application/json, */*;q=0.8");

        let (content_type, body) = self.body(route)?.unzip();
        if let Some(content_type) = content_type {
            builder = builder.header(CONTENT_TYPE, content_type);
        } else if matches!(method, "POST" | "PUT" | "PATCH") {
            builder = builder.header(CONTENT_LENGTH, 0); // Some servers insist on it.
        }
        let mut request = builder.body(body.unwrap_or_default())?;

        // Each header replaces an earlier one of its name. A token is missing before the login.
        let has_value = |value| !matches!(self.render(value), Err(Mistake::Unsaved(_)));
        let of_client = self.layout.system().client().headers.iter();
        for (name, value) in of_client.filter(|(_, value)| has_value(value)).chain(&route.headers) {
            let name = HeaderName::try_from(name).map_err(hyper::http::Error::from)?;
            let value =
                HeaderValue::try_from(self.render(value)?).map_err(hyper::http::Error::from)?;
            request.headers_mut().insert(name, value);
        }
        Ok(request)
    }

    /// The path of a request. A placeholder at its beginning is a whole path or URL, as the header
    /// `Location` has.
    fn path(&self, template: &Template) -> Result<String, Mistake> {
        let is_first = Cell::new(template.text().starts_with('{'));
        template.try_render(|name| {
            let text = self.text(name)?;
            if !is_first.replace(false) {
                return Ok(encoded(&text));
            }

            let url = Uri::try_from(text).map_err(hyper::http::Error::from)?;
            Ok(url.path_and_query().map_or("/", |path| path.as_str()).to_owned())
        })
    }

    /// The content type and the text of the body, if there is one.
    fn body(&self, route: &Route) -> Result<Option<(&'static str, String)>, Mistake> {
        if let Some(json) = &route.json {
            return Ok(Some(("application/json", self.json(json.get_ref())?.to_string())));
        }

        if let Some(form) = &route.form {
            let mut pairs = Vec::new();
            for (name, value) in form {
                pairs.push(format!("{}={}", encoded(name), encoded(&self.render(value)?)));
            }
            return Ok(Some(("application/x-www-form-urlencoded", pairs.join("&"))));
        }

        let Some(text) = &route.body else { return Ok(None) };
        Ok(Some(("text/plain; charset=utf-8", self.render(text)?)))
    }

    fn json(&self, written: &Value) -> Result<Value, Mistake> {
        let template = |text| Template::new(0..0, text);
        match written {
            Value::String(text) => match template(text).as_placeholder() {
                Some(name) => self.value(name),
                None => self.render(&template(text)).map(Value::from),
            },
            Value::Array(items) => items.iter().map(|item| self.json(item)).collect(),
            Value::Object(fields) => fields
                .iter()
                .map(|(name, value)| Ok((self.render(&template(name))?, self.json(value)?)))
                .collect(),
            constant => Ok(constant.clone()),
        }
    }

    fn render(&self, template: &Template) -> Result<String, Mistake> {
        template.try_render(|name| self.text(name))
    }

    fn text(&self, name: &str) -> Result<String, Mistake> {
        match self.value(name)? {
            Value::String(text) => Ok(text),
            Value::Null if self.creates => Err(Mistake::NoCreate),
            other => Ok(other.to_string()),
        }
    }

    /// The value that a placeholder has in the commands of the node.
    fn of_node(&self, name: &str) -> Option<String> {
        let template = Template::new(0..0, &format!("{{{name}}}"));
        Some(self.layout.render(&template, self.node, &[])).filter(|text| !text.is_empty())
    }

    /// The value of a placeholder. A field of the operation hides any other of its name.
    fn value(&self, name: &str) -> Result<Value, Mistake> {
        if let Some(field) = self.fields.get(name) {
            Ok(field.clone())
        } else if self.layout.system().client().saved_names().any(|saved| saved == name) {
            self.memory.value(name).ok_or_else(|| Mistake::Unsaved(name.to_owned()))
        } else if name == UUID {
            Ok(self.uuid.as_str().into())
        } else if let Some(parameter) = self.layout.scenario().topology().parameter(name) {
            Ok(serde_json::json!(parameter))
        } else if let Some(text) = self.of_node(name) {
            Ok(text.into())
        } else if let Some(name) = name.strip_suffix(AS_TEXT) {
            Ok(self.text(name)?.into())
        } else if let Some(name) = name.strip_suffix(AS_BASE64) {
            Ok(BASE64_STANDARD.encode(self.text(name)?).into())
        } else {
            Err(Mistake::Placeholder { name: name.to_owned(), operation: self.fields.to_string() })
        }
    }
}

fn encoded(text: &str) -> String {
    utf8_percent_encode(text, IN_VALUE).to_string()
}
