//! Converts the snapshot of a `Machine` to postcard, for a member that reads nothing else.
//!
//! openraft gives the network only the bytes of a snapshot, and the conversion needs the type of the state. So each machine
//! registers the conversion for its type in this process, and begins its snapshots with a header that names the type.

use std::collections::BTreeMap;
use std::io::{self, SeekFrom};
use std::sync::{Mutex, MutexGuard, PoisonError};

use tokio::io::{AsyncRead, AsyncReadExt, AsyncSeek, AsyncSeekExt};

use crate::encoding::EncodingError;

pub(crate) const HEADER_BYTES: usize = 16;

/// Converts what follows the header.
type Convert = fn(&[u8]) -> Result<Vec<u8>, EncodingError>;

/// It has one entry for each type of state in the program.
static CONVERSIONS: Mutex<BTreeMap<[u8; HEADER_BYTES], Convert>> = Mutex::new(BTreeMap::new());

fn conversions() -> MutexGuard<'static, BTreeMap<[u8; HEADER_BYTES], Convert>> {
    CONVERSIONS.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(feature = "disk")]
pub(crate) fn register(header: [u8; HEADER_BYTES], convert: Convert) {
    conversions().insert(header, convert);
}

/// Returns the converted data, or `None` if the snapshot is of the application's own state machine.
pub(crate) async fn to_postcard(
    data: &mut (impl AsyncRead + AsyncSeek + Unpin),
) -> io::Result<Option<Result<Vec<u8>, EncodingError>>> {
    let mut header = Vec::new();
    data.seek(SeekFrom::Start(0)).await?;
    data.take(HEADER_BYTES as u64).read_to_end(&mut header).await?;
    let Some(convert) = conversions().get(&header[..]).copied() else { return Ok(None) };
    let mut content = Vec::new();
    data.read_to_end(&mut content).await?;
    // A machine runs only on tokio.
    Ok(Some(tokio::task::spawn_blocking(move || convert(&content)).await?))
}
