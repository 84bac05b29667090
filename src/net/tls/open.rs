//! Decrypts what a connection receives.

use std::io;
use std::ops::Range;
use std::sync::Arc;

use rustls::crypto::cipher::{InboundOpaqueMessage, MessageDecrypter};
use rustls::{AlertDescription, ConnectionTrafficSecrets, ContentType, Error, ProtocolVersion};
use smallvec::SmallVec;

use super::explain::{explain, explain_record};
use super::keys::{Direction, Keys};
use super::vocabulary::Vocabulary;
use crate::buf::{BLOCK_BYTES, Block, Pool};
use crate::tls::TlsError;

/// The size of a record's header: its type, a version, and its length.
const HEADER_BYTES: usize = 5;

/// The longest accepted record payload: the limit of TLS 1.2, which allows more overhead on top of 16 KiB.
const RECORD_BYTES_MAX: usize = (16 << 10) + 2048;

/// The longest session ticket. A Go server's ticket contains this member's certificate chain, up to 64 KiB.
const TICKET_BYTES_MAX: usize = 128 << 10;

/// Limit on consecutive messages and empty records without any application data.
const WITHOUT_DATA_MAX: u8 = 32;

/// Types of handshake messages that may follow the handshake.
const NEW_SESSION_TICKET: u8 = 4;
const KEY_UPDATE: u8 = 24;

/// The header of a handshake message: its type and its length. A key update has one byte more.
const MESSAGE_HEADER_BYTES: usize = 4;

/// The receiving half of a TLS connection.
///
/// ```text
///   block   [ taken | plain  | tag, header | sealed: whole and partial records | free ]
///                     ^ decrypted in place
/// ```
pub(crate) struct Opener {
    keys: Arc<Keys>,
    cipher: Box<dyn MessageDecrypter>,
    sequence: u64,
    pool: Pool,
    /// Empty while nothing is received.
    block: Block,
    plain: Range<usize>,
    sealed: Range<usize>,
    /// The beginning of a handshake message whose end has not arrived.
    message: SmallVec<u8, { MESSAGE_HEADER_BYTES + 1 }>,
    /// The remaining bytes of a session ticket.
    ticket_bytes: usize,
    without_data: u8,
    is_ended: bool,
    /// The error to return after the last data.
    failure: Option<TlsError>,
    /// For alerts: in TLS 1.3 a client learns only after its handshake that its certificate is refused.
    vocabulary: Vocabulary,
}

impl Opener {
    /// `rest` has the encrypted bytes that followed the handshake.
    pub(super) fn new(
        keys: Arc<Keys>,
        (sequence, secrets): (u64, ConnectionTrafficSecrets),
        pool: &Pool,
        rest: &[u8],
        vocabulary: Vocabulary,
    ) -> Self {
        let (plain, sealed) = (0..0, 0..rest.len());
        let mut block = if sealed.end > 0 { room(pool, sealed.end) } else { Block::default() };
        block[sealed.clone()].copy_from_slice(rest);
        let (cipher, pool) = (keys.decrypter(secrets), pool.clone());
        Self {
            keys,
            cipher,
            sequence,
            pool,
            block,
            plain,
            sealed,
            message: SmallVec::new(),
            ticket_bytes: 0,
            without_data: 0,
            is_ended: false,
            failure: None,
            vocabulary,
        }
    }

    /// Copies decrypted bytes to `to`, and calls `receive` when it needs more records. 0 bytes mean EOF.
    /// After a peek the bytes can be received again.
    pub(crate) fn receive(
        &mut self,
        to: &mut [u8],
        is_peek: bool,
        mut receive: impl FnMut(&mut [u8]) -> io::Result<usize>,
    ) -> io::Result<usize> {
        self.keys.check()?;
        while !self.open_records() {
            self.fill(to.len(), &mut receive)?;
        }
        let mut copied = 0;
        while copied < to.len() && !self.plain.is_empty() {
            let plain = &self.block[self.plain.clone()];
            let count = plain.len().min(to.len() - copied);
            to[copied..copied + count].copy_from_slice(&plain[..count]);
            copied += count;
            if is_peek {
                return Ok(copied);
            }
            self.plain.start += count;
            self.open_records();
        }
        if self.plain.is_empty() && self.sealed.is_empty() {
            (self.block, self.plain, self.sealed) = (Block::default(), 0..0, 0..0);
        }
        match &self.failure {
            Some(error) if copied == 0 => Err(error.clone().into()),
            _ => Ok(copied),
        }
    }

    /// Decrypts records until there is data. False if more has to be received first.
    fn open_records(&mut self) -> bool {
        while self.plain.is_empty() && !self.is_ended && self.failure.is_none() {
            match self.open_next() {
                Ok(true) => {}
                Ok(false) => return false,
                Err(error) => self.failure = Some(error),
            }
        }
        true
    }

    /// Receives the rest of a record, into a buffer of at least `wanted` bytes or the size that the record
    /// needs.
    fn fill(
        &mut self,
        wanted: usize,
        receive: impl FnOnce(&mut [u8]) -> io::Result<usize>,
    ) -> io::Result<()> {
        let held = self.sealed.len();
        let needed = record_len(&self.block[self.sealed.clone()]).unwrap_or(HEADER_BYTES);
        if self.block.len() >= needed {
            self.block.copy_within(self.sealed.clone(), 0);
        } else {
            let mut larger = room(&self.pool, wanted.max(needed));
            larger[..held].copy_from_slice(&self.block[self.sealed.clone()]);
            self.block = larger;
        }
        let received = receive(&mut self.block[held..]);
        (self.plain, self.sealed) = (0..0, 0..held + received.as_ref().unwrap_or(&0));
        // An idle connection needs no memory.
        if self.sealed.is_empty() {
            self.block = Block::default();
        }
        // HTTP says where a message ends, so `close_notify` may be missing.
        self.is_ended = received? == 0;
        Ok(())
    }

    /// Decrypts the next record. False if it has not arrived.
    fn open_next(&mut self) -> Result<bool, TlsError> {
        let Some(len) = record_len(&self.block[self.sealed.clone()]) else { return Ok(false) };
        if len > HEADER_BYTES + RECORD_BYTES_MAX {
            return Err(explain_record(Error::PeerSentOversizedRecord));
        }
        if len > self.sealed.len() {
            return Ok(false);
        }
        let block_at = self.block.as_ptr().addr();
        let record = &mut self.block[self.sealed.start..self.sealed.start + len];
        let (header, payload) = record.split_at_mut(HEADER_BYTES);
        let version = ProtocolVersion::from(u16::from_be_bytes([header[1], header[2]]));
        let message = InboundOpaqueMessage::new(ContentType::from(header[0]), version, payload);
        let message = self.cipher.decrypt(message, self.sequence).map_err(explain_record)?;
        self.sequence += 1;
        self.sealed.start += len;
        if message.typ != ContentType::ApplicationData {
            let (typ, content) = (message.typ, message.payload.to_vec());
            return self.handle_control(typ, &content).map(|()| true);
        }
        if !self.message.is_empty() || self.ticket_bytes > 0 {
            return Err(unexpected());
        }
        if message.payload.is_empty() {
            return self.note_no_data().map(|()| true);
        }
        self.without_data = 0;
        // TLS 1.2 has an explicit nonce in front of the data.
        let start = message.payload.as_ptr().addr() - block_at;
        self.plain = start..start + message.payload.len();
        Ok(true)
    }

    fn handle_control(&mut self, typ: ContentType, content: &[u8]) -> Result<(), TlsError> {
        match (typ, content) {
            (ContentType::Alert, &[_, 0]) => {
                self.is_ended = true;
                Ok(())
            }
            (ContentType::Alert, &[_, code]) => {
                Err(explain(Error::AlertReceived(AlertDescription::from(code)), self.vocabulary))
            }
            (ContentType::Handshake, [_, ..]) if self.keys.can_update() => self.handle_handshake(content),
            _ => Err(unexpected()),
        }
    }

    /// Messages that follow the handshake of TLS 1.3. Any of them may continue in the next record.
    fn handle_handshake(&mut self, mut part: &[u8]) -> Result<(), TlsError> {
        while let [first, rest @ ..] = part {
            if self.ticket_bytes > 0 {
                let skipped = self.ticket_bytes.min(part.len());
                self.ticket_bytes -= skipped;
                part = &part[skipped..];
                continue;
            }
            self.message.push(*first);
            part = rest;
            match self.message[..] {
                // Sessions are never resumed.
                [NEW_SESSION_TICKET, a, b, c] => {
                    self.ticket_bytes = u32::from_be_bytes([0, a, b, c]) as usize;
                    if self.ticket_bytes > TICKET_BYTES_MAX {
                        return Err(unexpected());
                    }
                }
                // The next record has another key.
                [KEY_UPDATE, 0, 0, 1, is_requested @ (0 | 1)] if part.is_empty() => {
                    let secrets = self.keys.next(Direction::Received).map_err(explain_record)?;
                    (self.cipher, self.sequence) = (self.keys.decrypter(secrets), 0);
                    if is_requested == 1 {
                        self.keys.request_update();
                    }
                }
                [_] | [_, _] | [_, _, _] | [KEY_UPDATE, 0, 0, 1] => continue,
                _ => return Err(unexpected()),
            }
            self.message.clear();
            self.note_no_data()?;
        }
        Ok(())
    }

    fn note_no_data(&mut self) -> Result<(), TlsError> {
        self.without_data += 1;
        if self.without_data > WITHOUT_DATA_MAX { Err(unexpected()) } else { Ok(()) }
    }
}

/// The length of the record that begins with `bytes`, if its header has arrived.
pub(super) fn record_len(bytes: &[u8]) -> Option<usize> {
    let header = bytes.first_chunk::<HEADER_BYTES>()?;
    Some(HEADER_BYTES + usize::from(u16::from_be_bytes([header[3], header[4]])))
}

fn unexpected() -> TlsError {
    TlsError::Protocol("the other end sent a message that is not allowed after the handshake".to_owned())
}

/// A block for at least `count` bytes: a pooled block, unless the handshake left more than fits.
fn room(pool: &Pool, count: usize) -> Block {
    if count <= BLOCK_BYTES[BLOCK_BYTES.len() - 1] {
        pool.take(count)
    } else {
        pool.take_large(count, count..=count)
    }
}

#[cfg(test)]
mod tests;
