//! postcard, for structures whose layout never changes.

use postcard::DeserializerError;
use serde::{Serialize, de::DeserializeOwned};

use super::EncodingError;

/// Appends a value.
pub(crate) fn push(bytes: &mut Vec<u8>, value: &impl Serialize) -> Result<(), EncodingError> {
    postcard::to_extend(value, bytes).map(drop).map_err(EncodingError::invalid)
}

/// Reads the next value, and leaves what follows it.
pub(crate) fn take<T: DeserializeOwned>(bytes: &mut &[u8]) -> Result<T, EncodingError> {
    let (value, rest) = postcard::take_from_bytes(bytes).map_err(EncodingError::invalid)?;
    *bytes = rest;
    Ok(value)
}

/// Reads a value that fills these bytes.
pub(crate) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, EncodingError> {
    postcard::from_bytes_exact(bytes).map_err(|error| match error {
        DeserializerError::TrailingBytes => EncodingError::Leftover,
        error => EncodingError::invalid(error),
    })
}
