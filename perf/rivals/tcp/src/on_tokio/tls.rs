//! Connections with tokio-rustls.

use std::io::{self, ErrorKind};
use std::net::Ipv4Addr;
use std::sync::Arc;

use anyhow::Result;
use raftring::Tls;
#[cfg(feature = "tls")]
use rustls::crypto::aws_lc_rs::{cipher_suite, default_provider};
#[cfg(not(feature = "tls"))]
#[allow(deprecated, reason = "rustls marks ring because it has no post-quantum algorithms")]
use rustls::crypto::ring::{cipher_suite, default_provider};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::WebPkiClientVerifier;
use rustls::version::TLS13;
use rustls::{ClientConfig, RootCertStore, ServerConfig};
use tokio::io::{AsyncRead, AsyncWrite, BufReader, split};
use tokio::net::TcpStream;
use tokio_rustls::{TlsAcceptor, TlsConnector};

use super::{read, write};
use crate::{End, Incoming, Outbox, READ_BYTES};

/// What both ends of TLS connections need.
pub(super) struct Security {
    connector: TlsConnector,
    acceptor: TlsAcceptor,
}

impl Security {
    /// The protocol version, the cipher suite and the checks are those of raftring.
    pub(super) fn load(settings: &Tls) -> Result<Self> {
        #[allow(deprecated, reason = "rustls marks ring because it has no post-quantum algorithms")]
        let mut provider = default_provider();
        provider.cipher_suites = vec![cipher_suite::TLS13_AES_256_GCM_SHA384];
        let provider = Arc::new(provider);
        let certificate = CertificateDer::from_pem_file(&settings.cert_file)?;
        let key = PrivateKeyDer::from_pem_file(&settings.key_file)?;
        let mut authorities = RootCertStore::empty();
        authorities.add(certificate.clone())?;
        let authorities = Arc::new(authorities);
        let client = ClientConfig::builder_with_provider(Arc::clone(&provider))
            .with_protocol_versions(&[&TLS13])?
            .with_root_certificates(Arc::clone(&authorities))
            .with_client_auth_cert(vec![certificate.clone()], key.clone_key())?;
        let verifier =
            WebPkiClientVerifier::builder_with_provider(authorities, Arc::clone(&provider)).build()?;
        let server = ServerConfig::builder_with_provider(provider)
            .with_protocol_versions(&[&TLS13])?
            .with_client_cert_verifier(verifier)
            .with_single_cert(vec![certificate], key)?;
        Ok(Self { connector: Arc::new(client).into(), acceptor: Arc::new(server).into() })
    }
}

/// Reads and writes over TLS. On a busy machine a short run can end, and shut its sockets down, before the handshake is done.
pub(super) async fn exchange(end: End, security: Arc<Security>) -> Result<()> {
    let is_shut_down =
        |error: &io::Error| matches!(error.kind(), ErrorKind::BrokenPipe | ErrorKind::UnexpectedEof);
    match shake_hands_and_exchange(end, &security).await {
        Err(error) if error.downcast_ref().is_some_and(is_shut_down) => Ok(()),
        result => result,
    }
}

async fn shake_hands_and_exchange(end: End, security: &Security) -> Result<()> {
    // rustls asks for 4 KiB at a time.
    let socket = BufReader::with_capacity(READ_BYTES, TcpStream::from_std(end.socket)?);
    if end.is_leaders {
        let name = Ipv4Addr::LOCALHOST.into();
        // Without a limit, all that waits is encrypted and goes out in one write.
        let connect = |connection: &mut rustls::ClientConnection| connection.set_buffer_limit(None);
        exchange_over(security.connector.connect_with(name, socket, connect).await?, end.outbox, end.incoming)
            .await
    } else {
        let accept = |connection: &mut rustls::ServerConnection| connection.set_buffer_limit(None);
        exchange_over(security.acceptor.accept_with(socket, accept).await?, end.outbox, end.incoming).await
    }
}

async fn exchange_over(
    stream: impl AsyncRead + AsyncWrite + Send + 'static,
    outbox: Arc<Outbox>,
    incoming: Incoming,
) -> Result<()> {
    let (reader, writer) = split(stream);
    tokio::spawn(write(writer, outbox));
    read(reader, incoming).await
}
