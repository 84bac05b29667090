//! The open connections of a member, so that a reload can end those whose secret or certificate it withdraws.

use std::sync::{Arc, Weak};

use rustls::pki_types::CertificateDer;

use super::keys::Keys;
use super::verifier::Verifier;

struct Session {
    keys: Weak<Keys>,
    /// The certificates that the other end has presented.
    chain: Vec<CertificateDer<'static>>,
}

impl Session {
    fn review(&self, verifier: &Verifier) {
        if let Some(keys) = self.keys.upgrade()
            && verifier.has_withdrawn(&self.chain)
        {
            keys.withdraw();
        }
    }
}

pub(super) struct Sessions {
    /// The verifier of the last reload.
    verifier: Arc<Verifier>,
    open: Vec<Session>,
}

impl Sessions {
    pub(super) const fn new(verifier: Arc<Verifier>) -> Self {
        Self { verifier, open: Vec::new() }
    }

    /// Adds a connection whose handshake is complete. That handshake may have begun before the last reload.
    pub(super) fn add(&mut self, keys: &Arc<Keys>, chain: Vec<CertificateDer<'static>>) {
        if self.open.len() == self.open.capacity() {
            self.open.retain(|session| session.keys.strong_count() > 0);
            // So many additions pass before the next search for closed connections.
            self.open.reserve(self.open.len());
        }
        let session = Session { keys: Arc::downgrade(keys), chain };
        session.review(&self.verifier);
        self.open.push(session);
    }

    /// Lets each connection that `verifier` withdraws fail at its next read or write. A stream has one with each heartbeat.
    pub(super) fn handle_reload(&mut self, verifier: Arc<Verifier>) {
        for session in &self.open {
            session.review(&verifier);
        }
        self.verifier = verifier;
    }
}
