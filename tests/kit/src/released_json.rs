//! Compares JSON with what a release has printed. Later releases may add fields.

use serde_json::Value;

/// This stands for any boolean.
pub const BOOL: &str = "<bool>";
/// This stands for any list.
pub const LIST: &str = "<list>";
/// This stands for any whole number.
pub const NUMBER: &str = "<number>";
/// This stands for any string.
pub const TEXT: &str = "<text>";

/// Checks that `found` has each field of `released`, at any depth and with the same value. A field that is `null` must be there, too.
#[track_caller]
pub fn assert_has_fields(found: &Value, released: &Value) {
    if let Err(path) = compare(found, released) {
        panic!("`{path}` is missing or has changed.\nfound:    {found}\nreleased: {released}");
    }
}

/// Returns the path of the first difference.
fn compare(found: &Value, released: &Value) -> Result<(), String> {
    let is_same = match (found, released) {
        (Value::Object(found), Value::Object(released)) => {
            for (name, released) in released {
                let found = found.get(name).ok_or_else(|| format!(".{name}"))?;
                compare(found, released).map_err(|path| format!(".{name}{path}"))?;
            }
            true
        }
        (Value::Array(found), Value::Array(released)) => {
            for (at, (found, released)) in found.iter().zip(released).enumerate() {
                compare(found, released).map_err(|path| format!("[{at}]{path}"))?;
            }
            found.len() == released.len()
        }
        _ => match released.as_str() {
            Some(BOOL) => found.is_boolean(),
            Some(LIST) => found.is_array(),
            Some(NUMBER) => found.is_u64(),
            Some(TEXT) => found.is_string(),
            _ => found == released,
        },
    };
    if is_same { Ok(()) } else { Err(String::new()) }
}
