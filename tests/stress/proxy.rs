//! A TCP proxy that can congest, hold, blackhole, cut and reset its connections.

use std::io::{Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::sync::{Arc, Mutex, Weak};
use std::thread;
use std::time::{Duration, Instant};

use socket2::SockRef;

use crate::plan::ms;

/// A held connection checks this often whether it may continue.
const HOLD_POLL: Duration = ms(10);

/// A cut waits this long for a transfer that it can interrupt.
const CUT_DELAY: Duration = ms(10);

/// Forwards the connections that one member dials to another. It closes them when it is dropped.
pub(crate) struct Proxy {
    pub(crate) address: SocketAddr,
    shared: Arc<Shared>,
}

struct Shared {
    buffer_bytes: Option<usize>,
    connections: Mutex<Vec<Weak<Connection>>>,
    congested_until: Mutex<Instant>,
    is_closed: AtomicBool,
}

pub(crate) struct Connection {
    client: TcpStream,
    server: TcpStream,
    /// This stays true, because bytes that followed a hole would be damaged.
    is_blackholed: AtomicBool,
    is_held: AtomicBool,
    is_cut: AtomicBool,
}

impl Proxy {
    /// Listens on another port of the target's host.
    pub(crate) fn start(target: SocketAddr, buffer_bytes: Option<usize>) -> Self {
        let listener = TcpListener::bind((target.ip(), 0)).expect("the host is ours");
        let address = listener.local_addr().expect("it listens");
        let shared = Arc::new(Shared {
            buffer_bytes,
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

    pub(crate) fn connections(&self) -> Vec<Arc<Connection>> {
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
        let connection = Arc::new(Connection {
            client,
            server,
            is_blackholed: AtomicBool::new(false),
            is_held: AtomicBool::new(false),
            is_cut: AtomicBool::new(false),
        });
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
        if let Some(bytes) = shared.buffer_bytes {
            SockRef::from(from).set_recv_buffer_size(bytes)?;
        }
        let mut buffer = vec![0; 128 << 10];
        loop {
            let count = from.read(&mut buffer)?;
            while self.is_held.load(SeqCst) && !self.is_cut.load(SeqCst) {
                thread::sleep(HOLD_POLL);
            }
            if self.is_cut.load(SeqCst) {
                return to.write_all(&buffer[..count / 2]);
            }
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

    pub(crate) fn hold(&self, is_held: bool) {
        self.is_held.store(is_held, SeqCst);
    }

    /// Forwards only half of the next read. Both ends then get an RST without a FIN, so neither knows how much has arrived.
    pub(crate) fn cut(&self) {
        self.is_cut.store(true, SeqCst);
        thread::sleep(CUT_DELAY);
        self.close(Shutdown::Read);
    }

    fn reset(&self) {
        self.close(Shutdown::Both);
    }

    /// The shutdown ends both threads. The sockets then close without lingering, which sends an RST.
    fn close(&self, how: Shutdown) {
        for socket in [&self.client, &self.server] {
            // These calls fail if the other end has reset the socket already.
            let _ = SockRef::from(socket).set_linger(Some(Duration::ZERO));
            let _ = socket.shutdown(how);
        }
    }
}
