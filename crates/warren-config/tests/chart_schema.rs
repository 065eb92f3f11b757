//! Generates the `config` part of the Helm chart's values schema and the configuration reference from the settings,
//! and fails if a committed file is out of date. `./warren.sh schema` runs these tests with `UPDATE_SCHEMA=1`,
//! which rewrites the files.

mod reference;

use serde_json::{Value, json};
use warren_config::{Arity, SETTINGS, Setting};

/// The path of the chart's values schema, relative to this package, which is the working directory of its
/// tests.
const SCHEMA: &str = "../../deploy/helm/warren/values.schema.json";

/// Returns the JSON schema of a setting. It accepts every spelling that the server accepts, so any value may
/// be quoted and choices ignore case.
fn schema_of(setting: &Setting) -> Value {
    let form = setting.value_name;
    let is_choice = form.contains('|') && !form.contains(|letter: char| letter.is_ascii_uppercase());
    match (setting.arity, form) {
        (Arity::Many, _) => json!({ "type": ["array", "string", "number", "null"] }),
        (Arity::One, "N" | "MS" | "SECONDS" | "BYTES") => {
            json!({ "type": ["integer", "string", "null"], "minimum": 0, "pattern": "^ *[0-9]" })
        }
        (Arity::One, _) if is_choice => {
            let types = match form.split('|').any(|choice| choice == "true") {
                true => json!(["boolean", "string", "null"]),
                false => json!(["string", "null"]),
            };
            json!({ "type": types, "pattern": format!("(?i)^({form})$") })
        }
        (Arity::One, _) => json!({ "type": ["string", "number", "boolean", "null"] }),
    }
}

#[test]
fn the_values_schema_lists_every_setting() {
    let committed: Value = serde_json::from_str(&std::fs::read_to_string(SCHEMA).unwrap()).unwrap();
    let settings: serde_json::Map<String, Value> =
        SETTINGS.iter().map(|setting| (setting.key.to_owned(), schema_of(setting))).collect();
    let mut generated = committed.clone();
    generated["properties"]["config"] = json!({
        "$comment": "Generated from the server's settings by ./warren.sh schema",
        "type": "object",
        "additionalProperties": false,
        "properties": settings,
    });
    if std::env::var_os("UPDATE_SCHEMA").is_some() {
        std::fs::write(SCHEMA, format!("{generated:#}\n")).unwrap();
    } else {
        assert!(generated == committed, "values.schema.json is out of date: run ./warren.sh schema");
    }
}
