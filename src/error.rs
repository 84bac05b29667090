//! Errors of configuration, startup, and the management of peers and groups.

use std::fmt;
use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;

use thiserror::Error;

use crate::id::MemberId;
use crate::sync::PinError;
use crate::tls::TlsFileError;

/// A setting is invalid. `Debug` prints the message, so that `main` can return it.
#[derive(Clone, Eq, Error, PartialEq)]
#[error("{setting}: {advice}")]
pub struct ConfigError {
    /// The name of the field of `Config` or `CoresConfig`.
    pub setting: &'static str,
    /// What is wrong, and what to set instead.
    pub advice: String,
}

impl fmt::Debug for ConfigError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// `Cores::start` or `Transport::start` failed. `Debug` prints the message, so that `main` can return it.
#[derive(Error)]
#[non_exhaustive]
pub enum StartError {
    /// A setting is invalid.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// A core cannot be pinned to its CPU.
    #[error(transparent)]
    Pin(#[from] PinError),
    /// io_uring is not available to this process, and `CoresConfig::driver` requires it. The default,
    /// `Driver::Auto`, falls back to epoll instead.
    #[error("io_uring is not available ({error}): {advice}")]
    RingUnavailable {
        /// The error of the system call.
        error: io::Error,
        /// The likely cause, and how to fix it.
        advice: String,
    },
    /// The address cannot be bound.
    #[error(
        "cannot listen on {address}{}",
        bind_failure(error, "choose a free address of this machine, or port 0")
    )]
    Bind {
        /// The address.
        address: SocketAddr,
        /// The error of the system call.
        error: io::Error,
    },
    /// The unix socket cannot be bound.
    #[error("cannot listen on {}{}", path.display(), bind_failure(error, BIND_UNIX_ADVICE))]
    BindUnix {
        /// The path of the socket.
        path: PathBuf,
        /// The error of the system call.
        error: io::Error,
    },
    /// A certificate, key or setting for TLS cannot be used.
    #[error("tls.{0}")]
    Tls(TlsFileError),
    /// The system refused a thread, a file descriptor, or another resource.
    #[error("{}{}", if is_out_of_descriptors(.0) { "" } else { "the system refused: " }, Advised(.0))]
    System(io::Error),
    /// The cores were already stopped.
    #[error("these cores were stopped: start new ones")]
    CoresStopped,
}

impl fmt::Debug for StartError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

const BIND_UNIX_ADVICE: &str = "choose a path of at most 107 bytes in a directory that is writable, with no other \
                                file and no listening process at that path";

fn is_out_of_descriptors(error: &io::Error) -> bool {
    matches!(error.raw_os_error(), Some(libc::EMFILE | libc::ENFILE))
}

/// Why an address cannot be bound, with advice for all causes except a lack of file descriptors.
fn bind_failure(error: &io::Error, advice: &str) -> String {
    if is_out_of_descriptors(error) {
        format!(": {}", Advised(error))
    } else {
        format!(" ({error}): {advice}")
    }
}

/// Displays a system error, with advice if file descriptors have run out.
pub(crate) struct Advised<'a>(pub(crate) &'a io::Error);

impl fmt::Display for Advised<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self(error) = self;
        match error.raw_os_error() {
            Some(libc::EMFILE) => write!(
                f,
                "out of file descriptors ({error}): raise the limit (ulimit -n, LimitNOFILE= in a systemd unit)"
            ),
            Some(libc::ENFILE) => {
                write!(f, "the system is out of file descriptors ({error}): raise the sysctl fs.file-max")
            }
            _ => error.fmt(f),
        }
    }
}

impl From<TlsFileError> for StartError {
    fn from(error: TlsFileError) -> Self {
        Self::Tls(error)
    }
}

/// A peer cannot be added or changed.
#[derive(Clone, Debug, Eq, Error, PartialEq)]
#[non_exhaustive]
pub enum PeerError {
    /// The id is 0, or this member's own id.
    #[error("peer id {id}: {advice}")]
    Id {
        /// The id that was given.
        id: MemberId,
        /// What is wrong with the id.
        advice: &'static str,
    },
    /// A URL is invalid or not supported.
    #[error("{0}")]
    Url(String),
    /// There is no such core.
    #[error("there is no core {core}; choose from 0 to {}", cores.saturating_sub(1))]
    Core {
        /// The index that was given.
        core: usize,
        /// The number of cores.
        cores: usize,
    },
    /// The transport was stopped.
    #[error("the transport was stopped")]
    Stopped,
}

/// A raft group cannot be opened: `Transport::open_group`.
#[derive(Clone, Copy, Debug, Eq, Error, PartialEq)]
#[non_exhaustive]
pub enum GroupError {
    /// 0 is the transport's own group.
    #[error("0 is the group of the transport itself: choose another id")]
    Zero,
    /// The group is already open.
    #[error("the group is open already: close it first")]
    Open,
    /// The limit on open groups is reached.
    #[error("{max} groups are open: use another transport for more")]
    TooMany {
        /// The limit.
        max: usize,
    },
    /// The transport was stopped.
    #[error("the transport was stopped")]
    Stopped,
}

/// Waiting for a connection to a peer failed: `Transport::until_active`, `Transport::until_linked`.
#[derive(Clone, Copy, Debug, Eq, Error, PartialEq)]
#[non_exhaustive]
pub enum WaitError {
    /// There is no such peer.
    #[error("there is no such peer: call `add_peer` first")]
    UnknownPeer,
    /// The peer was removed.
    #[error("the peer was removed")]
    Removed,
    /// The transport was stopped.
    #[error("the transport was stopped")]
    Stopped,
    /// The peer did not connect within the timeout of `UntilUp::wait`.
    #[error("the peer was not connected in time: an `observer` logs the reason")]
    Timeout,
}
