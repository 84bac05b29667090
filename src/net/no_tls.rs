//! Stand-ins for the TLS types in a build without TLS.
#![expect(clippy::needless_pass_by_ref_mut, reason = "the signatures are those of the real types")]

use std::convert::Infallible;
use std::io;

use crate::buf::Chain;
use crate::net::conn::{Conn, Network};
use crate::proto::peer_url::PeerUrl;
use crate::tls::{ClientSubject, Tls, TlsError, TlsFileError};

pub(crate) struct Halves {
    pub(crate) sealer: Sealer,
    pub(crate) opener: Box<Opener>,
}

/// An uninhabited type that replaces all TLS types.
pub(crate) struct Never(Infallible);

pub(crate) type Credentials = Never;
pub(crate) type Opener = Never;
pub(crate) type Sealer = Never;

impl Never {
    pub(crate) fn load(_settings: &Tls) -> Result<Self, TlsFileError> {
        let advice = "raftring was built without TLS: build it with the feature `tls`".to_owned();
        Err(TlsFileError { setting: "tls", file: None, advice })
    }

    pub(crate) fn load_for_member(settings: &Tls) -> Result<Self, TlsFileError> {
        Self::load(settings)
    }

    pub(crate) fn have_files_changed(&self) -> bool {
        match self.0 {}
    }

    pub(crate) fn expiries(&self) -> Vec<(&'static str, u64)> {
        match self.0 {}
    }

    pub(crate) fn reload(&self) -> Result<(), TlsFileError> {
        match self.0 {}
    }

    pub(crate) fn seal(&mut self, _plain: &Chain, _sealed: &mut Chain) -> io::Result<()> {
        match self.0 {}
    }

    pub(crate) fn seal_front(
        &mut self,
        _plain: &Chain,
        _bytes: usize,
        _sealed: &mut Chain,
    ) -> io::Result<()> {
        match self.0 {}
    }

    pub(crate) fn close(&mut self, _sealed: &mut Chain) {
        match self.0 {}
    }

    pub(crate) fn receive(
        &mut self,
        _to: &mut [u8],
        _is_peek: bool,
        _receive: impl FnMut(&mut [u8]) -> io::Result<usize>,
    ) -> io::Result<usize> {
        match self.0 {}
    }
}

pub(crate) async fn connect(_conn: &mut Conn, network: &Network<'_>, _url: &PeerUrl) -> Result<(), TlsError> {
    network.credentials.map_or(Err(TlsError::NotConfigured), |credentials| match credentials.0 {})
}

pub(crate) async fn accept(_conn: &mut Conn, _network: &Network<'_>) -> Result<Option<Vec<u8>>, TlsError> {
    Err(TlsError::NotConfigured)
}

pub(crate) fn client_subject(_der: &[u8]) -> ClientSubject {
    ClientSubject::default()
}

pub(crate) async fn deny(_conn: &mut Conn) {}
