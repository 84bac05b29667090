//! A TCP relay that delays, limits and counts the bytes of each direction.

use std::io::{self, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::{Duration, Instant};

const READ_BYTES: usize = 16 << 10;

/// So many reads are on their way in each direction.
const READS_MAX: usize = 256;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Path {
    pub(crate) bytes_per_second: u32,
    pub(crate) one_way: Duration,
}

impl Path {
    /// Returns an address that leads to `to`. `sent` counts the bytes in that direction.
    pub(crate) fn relay(self, to: SocketAddr, sent: Arc<AtomicU64>) -> io::Result<SocketAddr> {
        let listener = TcpListener::bind("127.0.0.1:0")?;
        let address = listener.local_addr()?;
        thread::spawn(move || {
            for client in listener.incoming().flatten() {
                // The client dials again after a failure.
                let _ = TcpStream::connect(to).and_then(|server| {
                    self.forward(client.try_clone()?, server.try_clone()?, Arc::clone(&sent))?;
                    self.forward(server, client, Arc::default())
                });
            }
        });
        Ok(address)
    }

    fn forward(self, mut from: TcpStream, mut to: TcpStream, sent: Arc<AtomicU64>) -> io::Result<()> {
        to.set_nodelay(true)?;
        let (departures, arrivals) = mpsc::sync_channel(READS_MAX);
        thread::spawn(move || {
            let mut buffer = vec![0; READ_BYTES];
            let mut free_at = Instant::now();
            while let Ok(count @ 1..) = from.read(&mut buffer) {
                sent.fetch_add(count as u64, Ordering::Relaxed);
                free_at =
                    free_at.max(Instant::now()) + Duration::from_secs(count as u64) / self.bytes_per_second;
                if departures.send((free_at + self.one_way, buffer[..count].to_vec())).is_err() {
                    return;
                }
            }
        });
        thread::spawn(move || {
            for (at, bytes) in arrivals {
                thread::sleep(at.saturating_duration_since(Instant::now()));
                if to.write_all(&bytes).is_err() {
                    break;
                }
            }
            let _ = to.shutdown(Shutdown::Both);
        });
        Ok(())
    }
}
