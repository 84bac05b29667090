//! The receiving half of a connection without a handshake, for tests that choose its records.

use std::io::Read;
use std::sync::Arc;

use rustls::crypto::cipher::{AeadKey, Iv, OutboundChunks};
use rustls::{CipherSuite, ConnectionTrafficSecrets, ContentType};

use super::credentials::provider;
use super::keys::Keys;
use super::open::Opener;
use super::seal::Sealer;
use super::vocabulary::Vocabulary;
use crate::buf::{Chain, Pool};

/// A KeyUpdate message, except for its last byte.
const KEY_UPDATE: [u8; 4] = [24, 0, 0, 1];

/// A part of what arrives.
#[derive(Clone, Copy, Debug)]
pub enum Part<'a> {
    /// A record of this type, encrypted with the right key.
    Record(u8, &'a [u8]),
    /// Any bytes.
    Raw(&'a [u8]),
}

/// Decrypts the input of a TLS 1.3 connection, in reads of at most `read_bytes`. Returns the data, and the
/// error that closed the connection.
///
/// # Panics
/// If the cipher fails.
pub fn open(parts: &[Part<'_>], read_bytes: usize) -> (Vec<u8>, Option<String>) {
    let (mut opener, received) = receive(parts);
    let mut received = received.as_slice();
    let (mut opened, mut room) = (Vec::new(), vec![0; read_bytes]);
    loop {
        match opener.receive(&mut room, false, |free| received.by_ref().take(read_bytes as u64).read(free)) {
            Ok(0) => return (opened, None),
            Ok(count) => opened.extend_from_slice(&room[..count]),
            Err(error) => return (opened, Some(error.to_string())),
        }
    }
}

/// A connection, and its bytes.
fn receive(parts: &[Part<'_>]) -> (Opener, Vec<u8>) {
    let suites = provider().cipher_suites;
    let suite = suites.into_iter().find(|one| one.suite() == CipherSuite::TLS13_AES_256_GCM_SHA384);
    // All keys are the same, in both directions.
    let next = Box::new(|_| Ok(secrets()));
    let keys = Arc::new(Keys::new(suite.expect("a suite that is always there"), next));
    let (mut sealer, mut sealed) = (Sealer::new(Arc::clone(&keys), (0, secrets())), Chain::default());
    let mut messages = Vec::new();
    for part in parts {
        match *part {
            Part::Raw(bytes) => sealed.push_payload(bytes.to_vec().into()),
            Part::Record(typ, payload) => {
                let typ = ContentType::from(typ);
                sealer.push(&mut sealed, typ, OutboundChunks::Single(payload)).expect("it encrypts");
                if typ == ContentType::Handshake {
                    messages.extend_from_slice(payload);
                }
                if messages.last_chunk::<5>().is_some_and(|last| last.starts_with(&KEY_UPDATE)) {
                    sealer = Sealer::new(Arc::clone(&keys), (0, secrets()));
                    messages.clear();
                }
            }
        }
    }
    (Opener::new(keys, (0, secrets()), &Pool::new(), &[], Vocabulary::LIBRARY), sealed.to_vec())
}

fn secrets() -> ConnectionTrafficSecrets {
    ConnectionTrafficSecrets::Aes256Gcm { key: AeadKey::from([1; 32]), iv: Iv::from([2; 12]) }
}
