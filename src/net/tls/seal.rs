//! Encrypts what a connection sends.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use rustls::crypto::cipher::{MessageEncrypter, OutboundChunks, OutboundPlainMessage};
use rustls::{ConnectionTrafficSecrets, ContentType, ProtocolVersion};
use smallvec::SmallVec;

use super::explain::explain_record;
use super::keys::{Direction, Keys};
use crate::buf::Chain;
use crate::tls::TlsError;

const RECORD_BYTES_MAX: usize = 16 << 10;

/// A KeyUpdate message that does not ask the other end for new keys: its type, its length, and 0.
const KEY_UPDATE: [u8; 5] = [24, 0, 0, 1, 0];

/// A `close_notify` alert: a warning, and its code.
const CLOSE_NOTIFY: [u8; 2] = [1, 0];

/// The level of alerts that close a connection with an error.
const FATAL: u8 = 2;

/// The longest slice that is copied at once. glibc copies longer slices with `rep movsb`, which slows down
/// streams of small messages on AMD EPYC.
const SLICE_BYTES_MAX: usize = 2 << 10;

/// Slices kept without an allocation: enough for a full write.
const INLINE_SLICES: usize = 32;

/// The sending half of a TLS connection. Its records must be sent in the order in which they were sealed.
pub(crate) struct Sealer {
    pub(super) keys: Arc<Keys>,
    cipher: Box<dyn MessageEncrypter>,
    sequence: u64,
    /// Limit on the records sealed with one key, including the record that announces the next key.
    records_max: u64,
}

impl Sealer {
    pub(super) fn new(keys: Arc<Keys>, (sequence, secrets): (u64, ConnectionTrafficSecrets)) -> Self {
        let mut cipher = keys.encrypter(secrets);
        if sequence > 0 {
            // With TLS 1.2 the handshake has used the key, but aws-lc wants record 0 first. This record is
            // never sent.
            let payload = OutboundChunks::Single(&[]);
            let (typ, version) = (ContentType::ApplicationData, ProtocolVersion::TLSv1_2);
            let _ = cipher.encrypt(OutboundPlainMessage { typ, version, payload }, 0);
        }
        Self { records_max: keys.records_max(), keys, cipher, sequence }
    }

    /// Appends a whole chain to `sealed`, encrypted into full records. Each byte is copied once. Fails when a
    /// TLS 1.2 key has reached its safe record limit: the connection must then be replaced.
    pub(crate) fn seal(&mut self, plain: &Chain, sealed: &mut Chain) -> io::Result<()> {
        self.seal_front(plain, plain.len(), sealed)
    }

    /// Like [`Sealer::seal`], for the first `bytes` of the chain.
    pub(crate) fn seal_front(&mut self, plain: &Chain, bytes: usize, sealed: &mut Chain) -> io::Result<()> {
        self.keys.check()?;
        let mut slices = SmallVec::<&[u8], INLINE_SLICES>::new();
        let mut collected = 0;
        for slice in plain.slices().flat_map(|slice| slice.chunks(SLICE_BYTES_MAX)) {
            slices.push(slice);
            collected += slice.len();
            if collected >= bytes {
                break;
            }
        }
        // The next record begins at byte `start` of slice `first`.
        let (mut first, mut start) = (0, 0);
        let mut left = bytes;
        while left > 0 {
            self.refresh(sealed)?;
            let end = start + left.min(RECORD_BYTES_MAX);
            let (mut last, mut before_last) = (first, 0);
            while before_last + slices[last].len() < end {
                before_last += slices[last].len();
                last += 1;
            }
            let chunks = OutboundChunks::Multiple { chunks: &slices[first..=last], start, end };
            self.push(sealed, ContentType::ApplicationData, chunks)?;
            left -= end - start;
            (first, start) = (last, end - before_last);
        }
        Ok(())
    }

    /// Appends the `close_notify` record, which closes this direction.
    pub(crate) fn close(&mut self, sealed: &mut Chain) {
        // The connection also closes without this record: HTTP says where a message ends.
        let _ = self.push(sealed, ContentType::Alert, OutboundChunks::Single(&CLOSE_NOTIFY));
    }

    #[cfg(test)]
    pub(super) const fn change_keys_after(&mut self, records: u64) {
        self.records_max = records;
    }

    /// Appends a fatal alert.
    pub(super) fn alert(&mut self, code: u8, sealed: &mut Chain) {
        let _ = self.push(sealed, ContentType::Alert, OutboundChunks::Single(&[FATAL, code]));
    }

    /// Updates the key when it is used up, or when the other end has requested an update.
    fn refresh(&mut self, sealed: &mut Chain) -> Result<(), TlsError> {
        let is_used_up = self.sequence + 1 >= self.records_max;
        if !is_used_up && !self.keys.take_update_request() {
            return Ok(());
        }
        if !self.keys.can_update() {
            return Err(TlsError::Closed("its key has encrypted as many records as is safe".to_owned()));
        }
        self.push(sealed, ContentType::Handshake, OutboundChunks::Single(&KEY_UPDATE))?;
        let secrets = self.keys.next(Direction::Sent).map_err(explain_record)?;
        (self.cipher, self.sequence) = (self.keys.encrypter(secrets), 0);
        Ok(())
    }

    pub(super) fn push(
        &mut self,
        sealed: &mut Chain,
        typ: ContentType,
        payload: OutboundChunks<'_>,
    ) -> Result<(), TlsError> {
        // The version of the record, which is the same for TLS 1.3.
        let message = OutboundPlainMessage { typ, version: ProtocolVersion::TLSv1_2, payload };
        let record = self.cipher.encrypt(message, self.sequence).map_err(explain_record)?;
        self.sequence += 1;
        sealed.push_payload(Bytes::from(record.encode()));
        Ok(())
    }
}
