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
    #[error("cannot listen on {address}{}", bind_failure(error, bind_advice(*address, error)))]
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
    #[error("{}{}", if Shortage::of(.0).is_some() { "" } else { "the system refused: " }, Advised(.0))]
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

/// True for a link-local address that does not say on which interface it is.
pub(crate) fn lacks_zone(address: SocketAddr) -> bool {
    matches!(address, SocketAddr::V6(it) if it.ip().is_unicast_link_local() && it.scope_id() == 0)
}

fn bind_advice(address: SocketAddr, error: &io::Error) -> &'static str {
    match error.raw_os_error() {
        _ if lacks_zone(address) => {
            "a link-local address needs the number of its interface as its zone, like [fe80::1%2]:2380"
        }
        Some(libc::EACCES) => "choose a port from 1024 up, or give this process CAP_NET_BIND_SERVICE",
        Some(libc::EAFNOSUPPORT) => "this machine has no IPv6, so choose an IPv4 address",
        _ => "choose a free address of this machine, or port 0",
    }
}

/// Why an address cannot be bound. A shortage has its own advice.
fn bind_failure(error: &io::Error, advice: &str) -> String {
    if Shortage::of(error).is_some() {
        format!(": {}", Advised(error))
    } else {
        format!(" ({error}): {advice}")
    }
}

/// A resource that has run out. It says nothing about the file or the peer for which it was needed.
#[derive(Clone, Copy, Debug, Eq, Error, PartialEq)]
pub enum Shortage {
    /// `EMFILE`.
    #[error("out of file descriptors")]
    Descriptors,
    /// `ENFILE`.
    #[error("the system is out of file descriptors")]
    SystemDescriptors,
    /// `EAGAIN`.
    #[error("a thread cannot be started")]
    Threads,
    /// `ENOMEM` or `ENOBUFS`.
    #[error("out of memory")]
    Memory,
}

impl Shortage {
    /// Returns `None` if the error has another cause.
    #[must_use]
    pub fn of(error: &io::Error) -> Option<Self> {
        match error.raw_os_error() {
            Some(libc::EMFILE) => Some(Self::Descriptors),
            Some(libc::ENFILE) => Some(Self::SystemDescriptors),
            Some(libc::EAGAIN) => Some(Self::Threads),
            Some(libc::ENOBUFS) => Some(Self::Memory),
            _ => (error.kind() == io::ErrorKind::OutOfMemory).then_some(Self::Memory),
        }
    }

    /// What an operator can do.
    #[must_use]
    pub const fn advice(self) -> &'static str {
        match self {
            Self::Descriptors => "raise the limit of open files (ulimit -n, LimitNOFILE= in a systemd unit)",
            Self::SystemDescriptors => "raise the sysctl fs.file-max",
            Self::Threads => {
                "raise the limit of threads (ulimit -u, TasksMax= in a systemd unit, --pids-limit of a container) or of \
                 address space (ulimit -v)"
            }
            Self::Memory => "raise the limit of memory (ulimit -v, MemoryMax= in a systemd unit)",
        }
    }
}

/// Displays a system error, with advice if it is a [`Shortage`].
pub(crate) struct Advised<'a>(pub(crate) &'a io::Error);

impl fmt::Display for Advised<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self(error) = self;
        match Shortage::of(error) {
            Some(shortage) => write!(f, "{shortage} ({error}): {}", shortage.advice()),
            None => error.fmt(f),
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
