//! The handshake of a connection: rustls as a state machine, and the I/O around it.

use std::io;
use std::sync::Arc;

use rustls::client::UnbufferedClientConnection;
use rustls::kernel::KernelConnection;
use rustls::pki_types::CertificateDer;
use rustls::server::UnbufferedServerConnection;
use rustls::unbuffered::{ConnectionState, EncodeError, UnbufferedStatus};
use rustls::{AlertDescription, CommonState, ExtractedSecrets};

use super::explain::explain;
use super::keys::{Direction, Keys};
use super::open::{Opener, record_len};
use super::seal::Sealer;
use super::vocabulary::Vocabulary;
use super::{Credentials, Halves};
use crate::buf::{Chain, Pool};
use crate::net::conn::{Conn, Network};
use crate::proto::peer_url::PeerUrl;
use crate::tls::{CertifiedMember, TlsError};

/// Maximum bytes of a handshake that are buffered: rustls accepts no longer message.
const RECEIVED_BYTES_MAX: usize = 64 << 10;

/// Performs the client handshake on a connection to `url`. The connection's deadline limits the time.
pub(crate) async fn connect(conn: &mut Conn, network: &Network<'_>, url: &PeerUrl) -> Result<(), TlsError> {
    let credentials = network.credentials.ok_or(TlsError::NotConfigured)?;
    let vocabulary = Vocabulary::of(&credentials.settings);
    let name = credentials.server_name(url.host())?;
    let client = UnbufferedClientConnection::new(credentials.client(), name)
        .map_err(|error| explain(error, vocabulary))?;
    let certificate = shake_hands(conn, Side::Client(client), credentials).await?;
    let (certificate, id, address) = (certificate.as_deref(), network.member, conn.remote);
    credentials.settings.verify(&CertifiedMember { certificate, id, address })
}

/// Performs the server handshake, and returns the client certificate, if any.
pub(crate) async fn accept(conn: &mut Conn, network: &Network<'_>) -> Result<Option<Vec<u8>>, TlsError> {
    let credentials = network.credentials.ok_or(TlsError::NotConfigured)?;
    let vocabulary = Vocabulary::of(&credentials.settings);
    let server =
        UnbufferedServerConnection::new(credentials.server()).map_err(|error| explain(error, vocabulary))?;
    let certificate = shake_hands(conn, Side::Server(server), credentials).await?;
    let checked = credentials.check_address(certificate.as_deref(), conn.remote.ip(), network).await;
    if checked.is_err() {
        deny(conn).await;
    }
    checked.map(|()| certificate)
}

/// Sends a TLS alert that rejects the client, and closes the connection.
pub(crate) async fn deny(conn: &mut Conn) {
    let Some(mut sealer) = conn.take_sealer() else { return };
    let mut sealed = Chain::default();
    sealer.alert(AlertDescription::AccessDenied.into(), &mut sealed);
    if conn.write_all(sealed.to_vec()).await.is_ok() {
        conn.linger().await;
    }
}

/// Returns the certificate of the other side in DER format, if it has sent one.
async fn shake_hands(
    conn: &mut Conn,
    side: Side,
    credentials: &Credentials,
) -> Result<Option<Vec<u8>>, TlsError> {
    let mut handshake = Handshake::new(side, Vocabulary::of(&credentials.settings));
    let pool = conn.pool().clone();
    let ended = |conn: &Conn, error: io::Error| {
        if conn.socket().is_shut_down() { TlsError::Timeout } else { TlsError::Closed(error.to_string()) }
    };
    let mut received = Vec::new();
    loop {
        let (to_send, progress) = handshake.handle_bytes(&received);
        let has_alert = progress.is_err() && !to_send.is_empty();
        let sent = conn.write_all(to_send).await;
        if has_alert && sent.is_ok() {
            conn.linger().await;
        }
        let is_complete = progress?;
        sent.map_err(|error| ended(conn, error))?;
        if is_complete {
            let (halves, chain) = handshake.finish(&pool)?;
            let certificate = chain.first().map(|certificate| certificate.to_vec());
            credentials.sessions.lock().add(&halves.sealer.keys, chain);
            conn.secure(halves);
            return Ok(certificate);
        }
        received.clear();
        let count = conn.read_more(&mut received).await.map_err(|error| ended(conn, error))?;
        if count == 0 {
            return Err(ended(conn, io::ErrorKind::UnexpectedEof.into()));
        }
    }
}

pub(super) struct Handshake {
    side: Side,
    received: Vec<u8>,
    /// So many of these bytes are whole records that rustls has seen.
    shown: usize,
    vocabulary: Vocabulary,
}

pub(super) enum Side {
    Client(UnbufferedClientConnection),
    Server(UnbufferedServerConnection),
}

impl Handshake {
    pub(super) const fn new(side: Side, vocabulary: Vocabulary) -> Self {
        Self { side, received: Vec::new(), shown: 0, vocabulary }
    }

    /// Handles received bytes. Returns the bytes to send, even after an error, and true when the handshake is
    /// complete.
    pub(super) fn handle_bytes(&mut self, bytes: &[u8]) -> (Vec<u8>, Result<bool, TlsError>) {
        self.received.extend_from_slice(bytes);
        let (mut to_send, mut failure) = (Vec::new(), None);
        loop {
            // rustls gets one record at a time, and none after the handshake. Its answer to a key update would be lost in `finish`.
            let rest = &self.received[self.shown..];
            let next = record_len(rest).filter(|len| *len <= rest.len());
            // It also sees an incomplete record, whose first bytes may show that this is no TLS.
            let end = if next.is_none() && self.state().is_handshaking() {
                self.received.len()
            } else {
                self.shown
            };
            let records = &mut self.received[..end];
            let (used, is_blocked) = match &mut self.side {
                Side::Client(client) => {
                    handle(client.process_tls_records(records), &mut to_send, self.vocabulary)
                }
                Side::Server(server) => {
                    handle(server.process_tls_records(records), &mut to_send, self.vocabulary)
                }
            };
            self.received.drain(..used);
            self.shown = self.shown.saturating_sub(used);
            match is_blocked {
                Ok(true) if failure.is_none() && self.state().is_handshaking() => match next {
                    Some(len) => self.shown += len,
                    None => break,
                },
                Ok(false) => {}
                Err(TlsError::PlainText) => return (Vec::new(), Err(TlsError::PlainText)),
                // rustls has queued an alert, which the next calls return.
                Err(error) if failure.is_none() => failure = Some(error),
                Ok(true) | Err(_) => break,
            }
        }
        if self.received.len() > RECEIVED_BYTES_MAX {
            failure.get_or_insert_with(|| TlsError::Protocol("the handshake is too long".to_owned()));
        }
        let is_complete = !self.state().is_handshaking();
        (to_send, failure.map_or(Ok(is_complete), Err))
    }

    fn state(&self) -> &CommonState {
        match &self.side {
            Side::Client(client) => client,
            Side::Server(server) => server,
        }
    }

    /// Returns the keys of a complete handshake, and the certificates of the other side.
    pub(super) fn finish(self, pool: &Pool) -> Result<(Halves, Vec<CertificateDer<'static>>), TlsError> {
        let chain = self.state().peer_certificates().unwrap_or_default().to_vec();
        let (secrets, keys) = match self.side {
            Side::Client(client) => client.dangerous_into_kernel_connection().map(keys),
            Side::Server(server) => server.dangerous_into_kernel_connection().map(keys),
        }
        .map_err(|error| explain(error, self.vocabulary))?;
        let opener = Opener::new(Arc::clone(&keys), secrets.rx, pool, &self.received, self.vocabulary);
        Ok((Halves { sealer: Sealer::new(keys, secrets.tx), opener: Box::new(opener) }, chain))
    }
}

/// Performs the action that rustls asks for. Returns the number of consumed bytes, and true if rustls needs
/// more.
fn handle<Data>(
    status: UnbufferedStatus<'_, '_, Data>,
    to_send: &mut Vec<u8>,
    vocabulary: Vocabulary,
) -> (usize, Result<bool, TlsError>) {
    let mut is_blocked = Ok(false);
    match status.state {
        Ok(ConnectionState::EncodeTlsData(mut data)) => append(to_send, |room| data.encode(room)),
        Ok(ConnectionState::TransmitTlsData(data)) => data.done(),
        // A server without client certificates may write before it has received the last message.
        Ok(ConnectionState::WriteTraffic(_) | ConnectionState::BlockedHandshake) => is_blocked = Ok(true),
        Ok(_) => is_blocked = Err(TlsError::Closed("during the handshake".to_owned())),
        Err(error) => is_blocked = Err(explain(error, vocabulary)),
    }
    (status.discard, is_blocked)
}

fn keys<Data: Send + 'static>(
    (secrets, mut next): (ExtractedSecrets, KernelConnection<Data>),
) -> (ExtractedSecrets, Arc<Keys>) {
    let suite = next.negotiated_cipher_suite();
    let next_secrets = move |direction| {
        let next = match direction {
            Direction::Sent => next.update_tx_secret(),
            Direction::Received => next.update_rx_secret(),
        };
        next.map(|(_, secrets)| secrets)
    };
    (secrets, Arc::new(Keys::new(suite, Box::new(next_secrets))))
}

/// Appends the output of `encode`, which first reports how much space it needs.
fn append(to: &mut Vec<u8>, mut encode: impl FnMut(&mut [u8]) -> Result<usize, EncodeError>) {
    let start = to.len();
    if let Err(EncodeError::InsufficientSize(needed)) = encode(&mut []) {
        to.resize(start + needed.required_size, 0);
        let written = encode(&mut to[start..]).unwrap_or(0);
        to.truncate(start + written);
    }
}
