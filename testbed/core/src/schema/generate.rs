//! What the tests that generate the schemas share.

use std::path::Path;

use schemars::generate::SchemaSettings;
use schemars::transform::RecursiveTransform;
use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde_json::{Value, json};

use super::Format;

/// Derives the schema of a struct with fields of the `toml` crate, which has no schemas.
///
/// It is that of a copy in whose scope `Spanned<T>` means `T`. So no field repeats its type.
macro_rules! Spanless {
    ($(#[$($attribute:tt)*])* $visibility:vis struct $name:ident $fields:tt) => {
        #[allow(dead_code, unreachable_pub, unused_imports, non_local_definitions)]
        const _: () = {
            type Original = $name;
            const _: () = {
                use serde_json::{self as toml, Value};
                type Spanned<T> = T;

                #[derive(schemars::JsonSchema)]
                $(#[$($attribute)*])* struct $name $fields

                impl schemars::JsonSchema for Original {
                    fn schema_name() -> std::borrow::Cow<'static, str> {
                        $name::schema_name()
                    }

                    fn schema_id() -> std::borrow::Cow<'static, str> {
                        $name::schema_id()
                    }

                    fn json_schema(generator: &mut schemars::SchemaGenerator) -> schemars::Schema {
                        $name::json_schema(generator)
                    }
                }
            };
        };
    };
}
pub(crate) use Spanless;

/// Gives schemas to types that have their own parsers: `TYPE => |generator| JSON`.
macro_rules! implement {
    ($($name:ident => $schema:expr),* $(,)?) => {$(
        impl schemars::JsonSchema for $name {
            fn schema_name() -> std::borrow::Cow<'static, str> {
                stringify!($name).into()
            }

            fn json_schema(generator: &mut schemars::SchemaGenerator) -> schemars::Schema {
                let schema: fn(&mut schemars::SchemaGenerator) -> serde_json::Value = $schema;
                schema(generator).try_into().unwrap()
            }
        }
    )*};
}
pub(crate) use implement;

/// The schema of one of these names.
pub(crate) fn one_of<T: ToString>(names: impl IntoIterator<Item = T>) -> Value {
    let mut names: Vec<String> = names.into_iter().map(|name| name.to_string()).collect();
    names.sort();
    names.dedup();
    json!({ "type": "string", "enum": names })
}

/// The schema of the texts that match a regular expression.
pub(crate) fn matching(pattern: &str) -> Value {
    json!({ "type": "string", "pattern": pattern })
}

/// The schema of a parameter's value.
pub(crate) fn scalar() -> Value {
    json!({ "type": ["string", "number", "boolean"] })
}

/// Adds the keywords of `more` to the part of a schema at a JSON pointer.
pub(crate) fn refine(schema: &mut Value, pointer: &str, more: &Value) {
    let part = schema.pointer_mut(pointer).and_then(Value::as_object_mut).expect(pointer);
    part.extend(more.as_object().unwrap().clone());
}

/// A generator for draft 7, which is the last that TOML editors know.
pub(crate) fn generator() -> SchemaGenerator {
    let mut settings = SchemaSettings::draft07();
    settings.transforms.insert(0, Box::new(RecursiveTransform(adapt_to_toml)));
    settings.into_generator()
}

/// The schema of a file that is read as `T`.
pub(crate) fn root<T: JsonSchema>(generator: SchemaGenerator) -> Value {
    generator.into_root_schema_for::<T>().to_value()
}

fn adapt_to_toml(schema: &mut Schema) {
    let Some(keywords) = schema.as_object_mut() else { return };

    // Strict validators refuse formats such as `uint16`. The descriptions have the defaults.
    keywords.shift_remove("format");
    keywords.shift_remove("default");
    keywords.shift_remove("writeOnly");
    if let Some(Value::String(description)) = keywords.get_mut("description") {
        *description = description.replace('\n', " ");
    }

    // TOML has no null.
    if let Some(Value::Array(types)) = keywords.get_mut("type") {
        types.retain(|name| name != "null");
        if let [only] = &types[..] {
            keywords["type"] = only.clone();
        }
    }
    if let Some(Value::Array(choices)) = keywords.get_mut("anyOf") {
        choices.retain(|choice| choice["type"] != "null");
        if let [Value::Object(only)] = &choices.clone()[..] {
            keywords.shift_remove("anyOf");
            keywords.extend(only.clone());
        }
    }
}

/// Compares a schema with the one that the program embeds. `BLESS=1` rewrites that instead.
pub(crate) fn assert_is_current(format: Format, mut schema: Value) {
    schema["title"] = format!("Splitbrain {format} file").into();
    let text = format!("{schema:#}\n");

    if std::env::var_os("BLESS").is_some() {
        let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../scenarios/schemas");
        std::fs::write(dir.join(format.schema_file()), text).unwrap();
    } else {
        assert!(text == format.schema(), "the format has changed; run this test with BLESS=1");
    }
}
