//! The TCP or unix socket that a transport listens on.

use std::fs;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener};
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};

use socket2::{Domain, SockAddr, SockRef, Socket, Type};

use super::congestion::Congestion;
use crate::config::Listen;
use crate::error::StartError;
use crate::runtime::driver::until_released;

const BACKLOG: i32 = 1024;

/// The placeholder address for clients of a unix socket. No real client has this address.
pub(crate) const UNIX_REMOTE: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::UNSPECIFIED), 0);

/// A listening socket.
pub(crate) struct Listener {
    /// May also be a unix socket: only the descriptor is used.
    pub(crate) socket: TcpListener,
    pub(crate) file: Option<SocketFile>,
    pub(crate) is_secure: bool,
}

/// The file of a unix socket, which is removed when this is dropped.
pub(crate) struct SocketFile {
    path: PathBuf,
    /// Device and inode number: another socket may have the path by the time the file is removed.
    identity: (u64, u64),
}

impl Listener {
    /// Binds and listens, for plain connections or for TLS; `None` for [`Listen::Nowhere`].
    pub(crate) fn bind(listen: Listen, is_secure: bool) -> Result<Option<Self>, StartError> {
        let (socket, file) = match listen {
            Listen::Nowhere => return Ok(None),
            Listen::Listener(socket) => (socket, None),
            Listen::Address(address) => {
                let is_held = |error: &io::Error| error.kind() == io::ErrorKind::AddrInUse;
                let bound = until_released(|| bind_address(address), is_held);
                (bound.map_err(|error| StartError::Bind { address, error })?, None)
            }
            Listen::Unix(path) => match bind_path(&path) {
                Ok((socket, file)) => (socket, Some(file)),
                Err(error) => return Err(StartError::BindUnix { path, error }),
            },
        };
        Ok(Some(Self { socket, file, is_secure }))
    }

    pub(crate) fn local_addr(&self) -> Option<SocketAddr> {
        self.socket.local_addr().ok()
    }

    pub(crate) fn set_congestion(&self, congestion: &Congestion) {
        if let Some(local) = self.local_addr() {
            congestion.set(&SockRef::from(&self.socket), local);
        }
    }
}

/// Binds without `SO_REUSEPORT`, so that a second process on the same address gets an error.
fn bind_address(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, None)?;
    socket.set_reuse_address(true)?;
    if address.is_ipv6() {
        // `[::]` accepts IPv4 too, whatever `net.ipv6.bindv6only` says.
        socket.set_only_v6(false)?;
    }
    socket.bind(&address.into())?;
    socket.listen(BACKLOG)?;
    Ok(socket.into())
}

/// Replaces the file of a dead process, but only if no process listens there.
fn bind_path(path: &Path) -> io::Result<(TcpListener, SocketFile)> {
    let address = SockAddr::unix(path)?;
    let socket = Socket::new(Domain::UNIX, Type::STREAM, None)?;
    match socket.bind(&address) {
        Err(error) if error.kind() == io::ErrorKind::AddrInUse && is_stale(path, &address)? => {
            fs::remove_file(path)?;
            socket.bind(&address)?;
        }
        bound => bound?,
    }
    let metadata = fs::symlink_metadata(path)?;
    // An absolute path, because the working directory may change.
    let file = SocketFile { path: std::path::absolute(path)?, identity: (metadata.dev(), metadata.ino()) };
    socket.listen(BACKLOG)?;
    Ok((socket.into(), file))
}

fn is_stale(path: &Path, address: &SockAddr) -> io::Result<bool> {
    if !fs::symlink_metadata(path)?.file_type().is_socket() {
        return Ok(false);
    }
    let socket = Socket::new(Domain::UNIX, Type::STREAM, None)?;
    // Otherwise `connect` would block if a process listens there but its backlog is full.
    socket.set_nonblocking(true)?;
    Ok(socket.connect(address).is_err_and(|error| error.kind() == io::ErrorKind::ConnectionRefused))
}

impl Drop for SocketFile {
    fn drop(&mut self) {
        let found = fs::symlink_metadata(&self.path);
        if found.is_ok_and(|found| (found.dev(), found.ino()) == self.identity) {
            let _ = fs::remove_file(&self.path);
        }
    }
}
