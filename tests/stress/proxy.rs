//! A TCP proxy that can congest, blackhole and reset its connections.

use std::io::{Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::sync::{Arc, Mutex, Weak};
use std::thread;
use std::time::{Duration, Instant};

use socket2::SockRef;

/// Forwards the connections that one member dials to another. It closes them when it is dropped.
pub(crate) struct Proxy {
    pub(crate) address: SocketAddr,
    shared: Arc<Shared>,
}

struct Shared {
    connections: Mutex<Vec<Weak<Connection>>>,
    congested_until: Mutex<Instant>,
    is_closed: AtomicBool,
}

struct Connection {
    client: TcpStream,
    server: TcpStream,
    /// This stays true, because bytes that followed a hole would be damaged.
    is_blackholed: AtomicBool,
}

impl Proxy {
    /// Listens on another port of the target's host.
    pub(crate) fn start(target: SocketAddr) -> Self {
        let listener = TcpListener::bind((target.ip(), 0)).expect("the host is ours");
        let address = listener.local_addr().expect("it listens");
        let shared = Arc::new(Shared {
            connections: Mutex::default(),
            congested_until: Mutex::new(Instant::now()),
            is_closed: AtomicBool::new(false),
        });
        let of_thread = Arc::clone(&shared);
        thread::spawn(move || accept(&listener, target, &of_thread));
        Self { address, shared }
    }

    pub(crate) fn congest(&self, time: Duration) {
        *self.shared.congested_until.lock().expect("no panic") = Instant::now() + time;
    }

    pub(crate) fn blackhole(&self) {
        for connection in self.connections() {
            connection.is_blackholed.store(true, SeqCst);
        }
    }

    pub(crate) fn reset(&self) {
        for connection in self.connections() {
            connection.reset();
        }
    }

    fn connections(&self) -> Vec<Arc<Connection>> {
        self.shared.connections.lock().expect("no panic").iter().filter_map(Weak::upgrade).collect()
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.shared.is_closed.store(true, SeqCst);
        // This connection wakes the thread that accepts.
        let _ = TcpStream::connect(self.address);
        self.reset();
    }
}

fn accept(listener: &TcpListener, target: SocketAddr, shared: &Arc<Shared>) {
    for client in listener.incoming().flatten() {
        if shared.is_closed.load(SeqCst) {
            return;
        }
        // The target refuses connections while its member is stopped.
        let Ok(server) = TcpStream::connect(target) else { continue };
        let connection = Arc::new(Connection { client, server, is_blackholed: AtomicBool::new(false) });
        shared.connections.lock().expect("no panic").push(Arc::downgrade(&connection));
        for is_from_client in [true, false] {
            let connection = Arc::clone(&connection);
            let shared = Arc::clone(shared);
            thread::spawn(move || {
                if connection.forward(is_from_client, &shared).is_err() {
                    connection.reset();
                }
            });
        }
    }
}

impl Connection {
    /// Copies one direction until it ends.
    fn forward(&self, is_from_client: bool, shared: &Shared) -> std::io::Result<()> {
        let (mut from, mut to) =
            if is_from_client { (&self.client, &self.server) } else { (&self.server, &self.client) };
        to.set_nodelay(true)?;
        let mut buffer = vec![0; 128 << 10];
        loop {
            let count = from.read(&mut buffer)?;
            if count == 0 {
                return to.shutdown(Shutdown::Write);
            }
            let congested_until = *shared.congested_until.lock().expect("no panic");
            thread::sleep(congested_until.saturating_duration_since(Instant::now()));
            if !self.is_blackholed.load(SeqCst) {
                to.write_all(&buffer[..count])?;
            }
        }
    }

    /// The shutdown ends both threads. The sockets then close without lingering, which sends an RST.
    fn reset(&self) {
        for socket in [&self.client, &self.server] {
            // These calls fail if the other end has reset the socket already.
            let _ = SockRef::from(socket).set_linger(Some(Duration::ZERO));
            let _ = socket.shutdown(Shutdown::Both);
        }
    }
}
