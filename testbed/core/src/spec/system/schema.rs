//! Generates the schema of system files. The fields are derived; this adds what the types lack.

use std::borrow::Cow;
use std::collections::BTreeMap;

use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde_json::{Value, json};

use super::http::status::OUTCOMES;
use super::http::{Meaning, Place, Saved, Selector, Source, Statuses};
use super::variants::SHARED;
use super::{
    Description, FaultNames, Mount, OrderedTable, Parameter, Probe, PromiseLists, PublishedPort,
    Restart, Role, Scratch, Template, Workloads, parameter, probe,
};
use crate::schema::generate::{generator, implement, matching, one_of, refine, root, scalar};
use crate::spec::pattern::Pattern;
use crate::workload::check::explanations;
use crate::workload::{self, Check, WorkloadKind, request_types};

implement! {
    Template => |_| json!({ "type": "string" }),
    Pattern => |_| json!({ "type": "string" }),
    Scratch => |_| json!({ "type": "string" }),
    Mount => |_| matching("^([^:]+:)?/[^:]+(:ro)?$"),
    PublishedPort => |_| matching("^[0-9]+:[0-9]+(/udp)?$"),
    Restart => |_| matching("^(no|always|unless-stopped|on-failure(:[0-9]+)?)$"),
    Check => |_| one_of(explanations().map(Check::of)),
    WorkloadKind => |_| json!({ "anyOf": [one_of(workload::ALL), matching(r"\.toml$")] }),
    Workloads => |generator| json!({ "anyOf": [
        generator.subschema_for::<WorkloadKind>(),
        generator.subschema_for::<Vec<WorkloadKind>>(),
    ] }),
    PromiseLists => |generator| json!({ "anyOf": [
        generator.subschema_for::<Vec<Check>>(),
        generator.subschema_for::<OrderedTable<Vec<Check>>>(),
    ] }),
    Meaning => |_| json!({ "anyOf": [one_of(OUTCOMES), { "type": "object" }] }),
    Statuses => |generator| json!({
        "type": "object",
        "propertyNames": matching("^[2-5](xx|[0-9][0-9])$"),
        "additionalProperties": generator.subschema_for::<Meaning>(),
    }),
    Source => |generator| json!({ "anyOf": [
        matching("^(/|$)"),
        generator.subschema_for::<Selector>(),
        { "type": ["number", "boolean", "array"] },
    ] }),
    Saved => |generator| json!({
        "anyOf": [matching("^(/|$)"), generator.subschema_for::<Place>()],
    }),
    Parameter => |generator| json!({
        "anyOf": [scalar(), parameter::Fields::json_schema(generator)],
    }),
    Probe => |generator| json!({
        "anyOf": [{ "type": "string" }, probe::Fields::json_schema(generator)],
    }),
    Role => |generator| json!({
        "anyOf": [generator.subschema_for::<Probe>(), {
            "type": "object",
            "properties": { "event": {
                "description": "The last event of this kind names the nodes.",
                "type": "string",
            } },
            "required": ["event"],
            "additionalProperties": false,
        }],
    }),
}

impl<T: JsonSchema> JsonSchema for OrderedTable<T> {
    fn inline_schema() -> bool {
        true
    }

    fn schema_name() -> Cow<'static, str> {
        format!("Table of {}", T::schema_name()).into()
    }

    fn json_schema(generator: &mut SchemaGenerator) -> Schema {
        BTreeMap::<String, T>::json_schema(generator)
    }
}

/// The schema of a system that can have these faults.
pub(crate) fn generate(faults: &FaultNames) -> Value {
    let mut schema = root::<Description>(generator());
    schema["description"] = "How to start a system, and how to talk to it.".into();

    refine(&mut schema, "/properties/nodes", &json!({ "minimum": 1 }));
    let operations = one_of(request_types());
    refine(&mut schema, "/definitions/Client/properties/operations/items", &operations);

    // Only a system with actions can tolerate further faults.
    let tolerable = one_of(&faults.tolerable);
    let suggested = json!({ "anyOf": [tolerable, {}] });
    refine(&mut schema, "/definitions/PartSection/properties/tolerates/items", &suggested);
    refine(&mut schema, "/properties/tolerates/items", &suggested);
    schema["if"] = json!({ "required": ["actions"] });
    schema["else"] = json!({ "properties": { "tolerates": { "items": tolerable } } });

    let mut fields = schema["properties"].as_object().unwrap().clone();
    fields.retain(|name, _| !SHARED.contains(&name.as_str()));
    let variant = json!({ "type": "object", "properties": fields, "additionalProperties": false });
    schema["properties"]["variant"] = json!({
        "description": "Each variant overrides some fields. The first is the default.",
        "type": "object",
        "additionalProperties": without_required(&variant, &schema),
    });
    schema
}

/// A part of `root` in which no table has required fields, since a variant is merged into the file.
fn without_required(part: &Value, root: &Value) -> Value {
    if let Some(reference) = part["$ref"].as_str() {
        let definition = root.pointer(&reference[1..]).unwrap();
        let relaxed = without_required(definition, root);
        return if relaxed == *definition { part.clone() } else { relaxed };
    }

    match part {
        Value::Array(parts) => parts.iter().map(|part| without_required(part, root)).collect(),
        // A list is replaced as a whole.
        Value::Object(keywords) if part["type"] != "array" => keywords
            .iter()
            .filter(|(keyword, _)| *keyword != "required")
            .map(|(keyword, part)| (keyword.clone(), without_required(part, root)))
            .collect(),
        _ => part.clone(),
    }
}
