//! Compares JSON with the fields on which scripts rely. It may have further fields.

use serde_json::Value;

/// This stands for any boolean.
pub const BOOL: &str = "<bool>";
/// This stands for any list.
pub const LIST: &str = "<list>";
/// This stands for any whole number.
pub const NUMBER: &str = "<number>";
/// This stands for any string.
pub const TEXT: &str = "<text>";

/// Checks that `found` has each field of `expected`, at any depth and with the same value. A field that is `null` must be there, too.
#[track_caller]
pub fn assert_has_fields(found: &Value, expected: &Value) {
    if let Err(path) = compare(found, expected) {
        panic!("`{path}` is missing or has changed.\nfound:    {found}\nexpected: {expected}");
    }
}

/// Returns the path of the first difference.
fn compare(found: &Value, expected: &Value) -> Result<(), String> {
    let is_same = match (found, expected) {
        (Value::Object(found), Value::Object(expected)) => {
            for (name, expected) in expected {
                let found = found.get(name).ok_or_else(|| format!(".{name}"))?;
                compare(found, expected).map_err(|path| format!(".{name}{path}"))?;
            }
            true
        }
        (Value::Array(found), Value::Array(expected)) => {
            for (at, (found, expected)) in found.iter().zip(expected).enumerate() {
                compare(found, expected).map_err(|path| format!("[{at}]{path}"))?;
            }
            found.len() == expected.len()
        }
        _ => match expected.as_str() {
            Some(BOOL) => found.is_boolean(),
            Some(LIST) => found.is_array(),
            Some(NUMBER) => found.is_u64(),
            Some(TEXT) => found.is_string(),
            _ => found == expected,
        },
    };
    if is_same { Ok(()) } else { Err(String::new()) }
}
