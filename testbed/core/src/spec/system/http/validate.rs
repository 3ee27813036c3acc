//! Checks the mapping of the HTTP client against the workloads.
//!
//! Only its generator knows the fields of a user's workload, so a run checks those.

use toml::Spanned;

use super::{AS_BASE64, AS_TEXT, CREATE, Meaning, Route, Routes, UUID};
use crate::problem::{Located, Problem, contradiction, listed, most_similar};
use crate::spec::system::Description;
use crate::workload::protocol::{Key, Message};
use crate::workload::{Function, WorkloadKind};

/// The fields without which a server can still do what a request asks for.
const OPTIONAL_FIELDS: [&str; 4] = ["owner", "lease_ms", "accounts", "keys"];

/// Returns the first error. `of_node` are the placeholders that the commands of a node have.
pub(in crate::spec::system) fn check(system: &Description, of_node: &[String]) -> Located<()> {
    let client = system.client();
    if client.requests.is_empty() {
        let why = "needs [client.requests], with lines such as \
                   register.read = { get = \"/items/{key}\" }";
        return Err(contradiction(&system.client, "the client http", why));
    }
    if client.statuses.0.values().any(|meaning| matches!(meaning, Meaning::Fixed(_))) {
        let why = "of [client] cannot have a result; move that to the `statuses` of its request";
        return Err(contradiction(&system.client, "statuses", why));
    }

    let mut common = [&[UUID.to_owned()], of_node].concat();
    if let Some(name) = client.saved_names().find(|name| common.contains(name)) {
        let why = format!("would hide the placeholder {{{name}}}; choose another name");
        return Err(contradiction(&system.client, "save", why));
    }
    common.extend(client.saved_names().cloned());

    for step in client.setup.iter().chain(&client.login) {
        shape(step).map_err(|problem| (system.client.span(), problem))?;
        for template in step.templates() {
            template.check_with_suffixes(&common, &[AS_TEXT, AS_BASE64])?;
        }
    }
    for header in client.headers.values() {
        header.check_with_suffixes(&common, &[AS_TEXT, AS_BASE64])?;
    }

    for (name, routes) in client.requests.iter() {
        for (operation, route) in routes.iter() {
            shape(route).map_err(|problem| (operation.span(), problem))?;
        }
        if let Some(kind) = system.built_in_workload(name)? {
            operations(&kind, routes, &common)?;

            let lacking = client.lacking(&kind);
            if !lacking.is_empty() {
                let why = format!("also needs {}; add it", lacking.join(" and "));
                return Err(contradiction(name, &format!("the workload {kind}"), why));
            }
        }
    }
    Ok(())
}

/// Checks that the fields of a request fit together.
fn shape(route: &Route) -> Result<(), Problem> {
    let bodies = [route.json.is_some(), route.form.is_some(), route.body.is_some()];

    let why = if route.request_lines().count() != 1
        || route.method.is_some() != route.path.is_some()
    {
        "a request needs exactly one of get, post, put, patch and delete, or else method and path"
    } else if !route.request_line().1.text().starts_with(['/', '{']) {
        "a path begins with / or with a saved path; the host and the port belong in `address` of \
         [client]"
    } else if bodies.iter().filter(|is_given| **is_given).count() > 1 {
        "a request has only one of json, form and body; remove the others"
    } else if route.otherwise.is_some() && route.expect.is_none() {
        "otherwise is the outcome of a body that does not match `expect`; add that"
    } else {
        return Ok(());
    };
    Err(Problem::invalid(why))
}

/// Checks the requests of a built-in workload.
fn operations(kind: &WorkloadKind, routes: &Routes, common: &[String]) -> Located<()> {
    // A set that is kept in registers uses the requests of `register`.
    let has_keys = kind.messages()[0].key != Key::None;
    let messages = kind.messages().iter().filter(|message| has_keys || message.key == Key::None);
    let mut known =
        Vec::from_iter(messages.map(|message| (message.function.request_type(), *message)));
    if let Some(&(_, cas)) = known.iter().find(|(_, message)| message.function == Function::CAS) {
        known.push((CREATE, Message { fields: &["to"], ..cas }));
    }

    for (name, route) in routes.iter() {
        let Some((_, message)) = known.iter().find(|(known, _)| known == name.get_ref()) else {
            let names = known.iter().map(|(name, _)| *name);
            let advice = match most_similar(name.get_ref(), names.clone()) {
                Some(similar) => format!("did you mean `{similar}`?"),
                None => format!("allowed: {}", listed(names)),
            };
            let why = format!("has no operation `{name}`; {advice}");
            return Err(contradiction(name, &format!("the workload {kind}"), why));
        };

        let name = Spanned::new(name.span(), format!("{kind}.{name}"));
        placeholders(&name, route, message, common)?;
        result(&name, route, message)?;
    }
    Ok(())
}

/// Checks that a request sends the fields of its operation, and has no unknown placeholder.
fn placeholders(
    name: &Spanned<String>,
    route: &Route,
    message: &Message,
    common: &[String],
) -> Located<()> {
    let key = (message.key != Key::None).then_some("key");
    let fields = Vec::from_iter(key.iter().chain(message.fields).map(ToString::to_string));
    let known = [&fields, common].concat();

    let templates = route.templates();
    for template in &templates {
        template.check_with_suffixes(&known, &[AS_TEXT, AS_BASE64])?;
    }

    for field in fields.iter().filter(|field| !OPTIONAL_FIELDS.contains(&field.as_str())) {
        let forms = ["", AS_TEXT, AS_BASE64].map(|suffix| format!("{field}{suffix}"));
        if !templates.iter().any(|template| forms.iter().any(|form| template.uses(form))) {
            let why =
                format!("does not send {{{field}}}; add it to the path, a header or the body");
            return Err(contradiction(name, name.get_ref(), why));
        }
    }
    Ok(())
}

/// Checks that `reply` and the fixed results have just the field that the operation returns.
fn result(name: &Spanned<String>, route: &Route, message: &Message) -> Located<()> {
    let mut results = Vec::from_iter(route.reply.iter().map(|reply| Vec::from_iter(reply.keys())));
    for meaning in route.statuses.0.values().chain(&route.otherwise) {
        if let Meaning::Fixed(fields) = meaning {
            results.push(fields.keys().collect());
        }
    }

    let expected = Vec::from_iter(message.result.map(|result| result.name));
    let Some(wrong) = results.into_iter().find(|fields| *fields != expected) else { return Ok(()) };
    let why = match expected.first() {
        Some(field) => format!("has no result `{}`; did you mean `{field}`?", listed(wrong)),
        None => {
            format!("has no result; remove `{}`, or test the body with `expect`", listed(wrong))
        }
    };
    Err(contradiction(name, name.get_ref(), why))
}
