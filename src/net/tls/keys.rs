//! The keys of a connection, from its handshake and from later key updates.

use std::sync::atomic::{AtomicBool, Ordering};

use rustls::crypto::cipher::{AeadKey, Iv, MessageDecrypter, MessageEncrypter};
use rustls::{ConnectionTrafficSecrets, Error, SupportedCipherSuite};

use crate::sync::Mutex;
use crate::tls::TlsError;

/// What both directions of a connection share.
pub(super) struct Keys {
    suite: SupportedCipherSuite,
    next: Mutex<Box<NextSecrets>>,
    /// The other end has requested a key update in our direction too.
    update_requested: AtomicBool,
    /// A reload has withdrawn the secret or the certificate of the other end.
    is_withdrawn: AtomicBool,
}

pub(super) type NextSecrets = dyn FnMut(Direction) -> Result<ConnectionTrafficSecrets, Error> + Send;

pub(super) enum Direction {
    Sent,
    Received,
}

impl Keys {
    pub(super) fn new(suite: SupportedCipherSuite, next: Box<NextSecrets>) -> Self {
        Self {
            suite,
            next: Mutex::new(next),
            update_requested: AtomicBool::new(false),
            is_withdrawn: AtomicBool::new(false),
        }
    }

    pub(super) fn withdraw(&self) {
        self.is_withdrawn.store(true, Ordering::Relaxed);
    }

    /// Fails after [`Keys::withdraw`]. Both directions ask before they pass any data.
    pub(super) fn check(&self) -> Result<(), TlsError> {
        if self.is_withdrawn.load(Ordering::Relaxed) {
            std::hint::cold_path();
            return Err(TlsError::Certificate("a reload has removed its secret, or revoked it".to_owned()));
        }
        Ok(())
    }

    /// True for TLS 1.3, which can change its keys.
    pub(super) const fn can_update(&self) -> bool {
        matches!(self.suite, SupportedCipherSuite::Tls13(_))
    }

    pub(super) fn records_max(&self) -> u64 {
        match self.suite {
            SupportedCipherSuite::Tls12(suite) => suite.common.confidentiality_limit,
            SupportedCipherSuite::Tls13(suite) => suite.common.confidentiality_limit,
        }
    }

    pub(super) fn request_update(&self) {
        self.update_requested.store(true, Ordering::Relaxed);
    }

    pub(super) fn take_update_request(&self) -> bool {
        self.update_requested.load(Ordering::Relaxed) && self.update_requested.swap(false, Ordering::Relaxed)
    }

    pub(super) fn next(&self, direction: Direction) -> Result<ConnectionTrafficSecrets, Error> {
        (self.next.lock())(direction)
    }

    pub(super) fn encrypter(&self, secrets: ConnectionTrafficSecrets) -> Box<dyn MessageEncrypter> {
        let (key, iv) = parts(secrets);
        match self.suite {
            SupportedCipherSuite::Tls13(suite) => suite.aead_alg.encrypter(key, iv),
            SupportedCipherSuite::Tls12(suite) => {
                let (fixed, explicit) = iv.as_ref().split_at(suite.aead_alg.key_block_shape().fixed_iv_len);
                suite.aead_alg.encrypter(key, fixed, explicit)
            }
        }
    }

    pub(super) fn decrypter(&self, secrets: ConnectionTrafficSecrets) -> Box<dyn MessageDecrypter> {
        let (key, iv) = parts(secrets);
        match self.suite {
            SupportedCipherSuite::Tls13(suite) => suite.aead_alg.decrypter(key, iv),
            SupportedCipherSuite::Tls12(suite) => {
                let fixed = suite.aead_alg.key_block_shape().fixed_iv_len;
                suite.aead_alg.decrypter(key, &iv.as_ref()[..fixed])
            }
        }
    }
}

fn parts(secrets: ConnectionTrafficSecrets) -> (AeadKey, Iv) {
    match secrets {
        ConnectionTrafficSecrets::Aes128Gcm { key, iv }
        | ConnectionTrafficSecrets::Aes256Gcm { key, iv }
        | ConnectionTrafficSecrets::Chacha20Poly1305 { key, iv } => (key, iv),
        // The enum is open for extension, but rustls extracts no others.
        _ => unreachable!("rustls extracts the secrets of these ciphers alone"),
    }
}
