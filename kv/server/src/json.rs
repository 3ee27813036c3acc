//! Keys and values in JSON, for the command line and the HTTP API.

use kv::scan::Row;
use serde_json::{Value, json};

/// Adds bytes to an object as the field `name`. Bytes that are not UTF-8 are added in hexadecimal
/// as `NAME_hex`, to prevent confusion with text.
pub fn put_bytes(object: &mut Value, name: &str, bytes: &[u8]) {
    match std::str::from_utf8(bytes) {
        Ok(text) => object[name] = json!(text),
        Err(_) => {
            let hex: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
            object[format!("{name}_hex")] = json!(hex);
        }
    }
}

/// Converts a row of a scan: `key`, `value` if it has one, and `etag`.
#[must_use]
pub fn row(row: &Row) -> Value {
    let mut object = json!({});
    put_bytes(&mut object, "key", &row.key);
    if let Some(value) = &row.value {
        put_bytes(&mut object, "value", value);
    }
    object["etag"] = json!(row.etag.to_string());
    object
}
