//! Generates the schema of scenarios. The fields are derived; this adds what the types lack.

use schemars::{Schema, SchemaGenerator};
use serde_json::{Map, Value, json};
use strum::EnumMessage as _;

use super::fault::{machine, written};
use super::file::{File, fault, fault::Until};
use super::{Count, DiskFault, Expectation, FaultKind, FilePattern, fault_names};
use crate::schema::Format;
use crate::schema::generate::{
    assert_is_current, generator, implement, matching, one_of, refine, root, scalar,
};
use crate::spec::system;
use crate::units::HumanDuration;
use crate::workload::WorkloadKind;
use crate::workload::check::explanations;

implement! {
    FilePattern => |_| json!({ "type": "string" }),
    Count => |_| matching("^[0-9]+ +ok +(writes|reads|operations)$"),
    DiskFault => |_| one_of(DiskFault::all().map(DiskFault::name)),
    Expectation => |_| one_of([Self::Holds, Self::Violated, Self::Any]),
    Until => |generator| json!({
        "anyOf": [generator.subschema_for::<HumanDuration>(), one_of(["never"])],
    }),
}

/// The value of the field that gives a fault its type.
fn value_of(kind: FaultKind, generator: &mut SchemaGenerator) -> Schema {
    match kind {
        FaultKind::Partition => generator.subschema_for::<written::Partition>(),
        FaultKind::Network => generator.subschema_for::<written::Network>(),
        FaultKind::Disk => generator.subschema_for::<written::Disk>(),
        FaultKind::Clock => generator.subschema_for::<machine::Clock>(),
        FaultKind::SlowDisk => generator.subschema_for::<machine::SlowDisk>(),
        FaultKind::SlowThreads => generator.subschema_for::<machine::SlowThreads>(),
        FaultKind::PowerLoss
        | FaultKind::Kill
        | FaultKind::Restart
        | FaultKind::Stop
        | FaultKind::Pause
        | FaultKind::Suspend
        | FaultKind::Clone
        | FaultKind::Reset
        | FaultKind::Hold
        | FaultKind::Action(_) => generator.subschema_for::<written::Names>(),
    }
}

/// Adds the types of faults to the fields that all faults have.
fn add_kinds(generator: &mut SchemaGenerator) {
    let mut kinds = Map::new();
    for kind in FaultKind::COMMON {
        let mut value = value_of(kind, generator).to_value();
        value["description"] = kind.get_documentation().into();
        kinds.insert(kind.to_string(), value);
    }
    let starts = ["at", "when", "after"].map(|field| json!({ "required": [field] }));
    let has_kind: Value = kinds.keys().map(|kind| json!({ "required": [kind] })).collect();

    generator.subschema_for::<fault::FaultFields>();
    let fault = &mut generator.definitions_mut()["FaultFields"];
    let timing = one_of(fault["properties"].as_object().unwrap().keys());
    refine(fault, "/properties", &kinds.into());
    let known = one_of(fault["properties"].as_object().unwrap().keys());

    // Only the system knows its actions. So a fault without a common type needs some other field.
    let rules = json!({
        "additionalProperties": { "type": ["string", "number", "boolean", "array"] },
        // Only these actions of the simulator take a table.
        "patternProperties": { "^(changed_record|load|lost_records)$": {} },
        "anyOf": [{ "oneOf": starts }, { "required": ["point"] }],
        "if": { "anyOf": has_kind },
        "then": { "oneOf": has_kind, "propertyNames": known },
        "else": { "not": { "propertyNames": timing } },
    });
    refine(fault, "", &rules);

    let values = json!({ "type": "object", "additionalProperties": scalar() });
    refine(fault, "/properties/parameters", &json!({ "anyOf": [one_of(["new", "old"]), values] }));
}

/// `[expect]`. Its other keys are variants, and the checks of a user's workload.
fn expectations(generator: &mut SchemaGenerator) -> Value {
    let verdict = generator.subschema_for::<Expectation>().to_value();
    let of_variant = json!({ "type": "object", "additionalProperties": verdict });

    // A variant may have the name of a check.
    let entry = json!({ "anyOf": [verdict, of_variant] });
    generator.definitions_mut().insert("Expected".to_owned(), entry);
    let entry = json!({ "$ref": "#/definitions/Expected" });

    let checks: Value = explanations().map(|check| (check.name, entry.clone())).collect();
    json!({ "type": "object", "properties": checks, "additionalProperties": entry })
}

fn generate() -> Value {
    let mut generator = generator();
    add_kinds(&mut generator);
    let expect = expectations(&mut generator);
    let workload = generator.subschema_for::<WorkloadKind>();
    let mut schema = root::<File>(generator);

    let cluster = json!({
        "properties": {
            "nodes": { "description": "Number of nodes.", "type": "integer", "minimum": 1 },
            "variant": { "description": "The variant of the system.", "type": "string" },
            "can_lose": { "description": "Nodes that may be lost for good.", "type": "integer" },
        },
        "additionalProperties": scalar(),
    });
    refine(&mut schema, "/properties/cluster", &cluster);
    refine(&mut schema, "/properties/expect", &expect);
    refine(&mut schema, "/definitions/Workload/properties/kind", &json!({ "allOf": [workload] }));
    schema["properties"]["step"] = json!({
        "description": "The steps of a directed run, which only the simulator has.",
        "type": "array",
    });
    schema
}

#[test]
fn schema_of_scenarios_is_current() {
    assert_is_current(Format::Scenario, generate());
}

/// This one is here, because it needs the table of faults.
#[test]
fn schema_of_systems_is_current() {
    assert_is_current(Format::System, system::schema::generate(&fault_names()));
}
