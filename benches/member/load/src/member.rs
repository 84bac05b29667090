//! raftring-member with its default settings. The state is the number of bytes written.

use std::collections::VecDeque;
use std::io::{self, BufRead, Write};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::Instant;

use raftring_member::{Config, Entry, Member, StateMachine};

use crate::meter::{Meter, SNAPSHOTS};
use crate::{Outcome, System};

/// A copy of the state, which needs no linearizable read.
static APPLIED: AtomicU64 = AtomicU64::new(0);

struct Sum(u64);

impl StateMachine for Sum {
    type Answer = u64;

    fn apply(&mut self, write: Entry<'_>) -> u64 {
        self.0 += write.data.len() as u64;
        APPLIED.store(self.0, Ordering::Relaxed);
        self.0
    }

    fn save(&self, to: &mut dyn Write) -> io::Result<()> {
        SNAPSHOTS.fetch_add(1, Ordering::Relaxed);
        to.write_all(&self.0.to_le_bytes())
    }

    fn restore(self, from: &mut dyn BufRead) -> io::Result<Self> {
        let mut bytes = [0; 8];
        from.read_exact(&mut bytes)?;
        let sum = u64::from_le_bytes(bytes);
        APPLIED.store(sum, Ordering::Relaxed);
        Ok(Self(sum))
    }

    fn copy(&self) -> Option<Self> {
        Some(Self(self.0))
    }
}

pub(crate) fn start(number: usize, addresses: &[String]) -> Outcome<impl System> {
    let urls: Vec<_> = addresses.iter().map(|address| format!("http://{address}")).collect();
    let url = urls.get(number).ok_or("this member has no address")?;
    Ok(Member::open("data", Config::new("bench", url, &urls), Sum(0))?)
}

impl System for Member<Sum> {
    fn leads(&self) -> bool {
        let status = self.status();
        status.leader == Some(status.url)
    }

    fn applied(&self) -> u64 {
        APPLIED.load(Ordering::Relaxed)
    }

    fn load(&mut self, in_flight: usize, data: Option<&[u8]>, meter: &mut Meter) -> Outcome {
        let call = || data.map_or_else(|| self.read(|sum| sum.0), |data| self.write(data));
        let mut expected = self.read(|sum| sum.0).wait()?;
        let mut open: VecDeque<_> = (0..in_flight).map(|_| (Instant::now(), call())).collect();
        while let Some((began, pending)) = open.pop_front() {
            expected += data.map_or(0, |data| data.len() as u64);
            if pending.wait()? != expected {
                return Err("a write was lost, repeated or reordered".into());
            }
            open.extend(meter.record(began, 1).map(|now| (now, call())));
        }
        Ok(())
    }

    fn read_beside_writer(&mut self, in_flight: usize, meter: &mut Meter) -> Outcome {
        let (member, acknowledged, is_over) = (&*self, AtomicU64::new(0), AtomicBool::new(false));
        let write = || {
            while !is_over.load(Ordering::SeqCst) {
                acknowledged.store(member.write(vec![7; 256]).wait()?, Ordering::SeqCst);
            }
            Ok::<_, raftring_member::Error>(())
        };
        let mut read = || {
            let call = |now| (now, acknowledged.load(Ordering::SeqCst), member.read(|sum| sum.0));
            let mut open: VecDeque<_> = (0..in_flight).map(|_| call(Instant::now())).collect();
            while let Some((began, least, pending)) = open.pop_front() {
                if pending.wait()? < least {
                    return Err("a read was stale".into());
                }
                open.extend(meter.record(began, 1).map(call));
            }
            Ok(())
        };
        thread::scope(|scope| {
            let writer = scope.spawn(write);
            let outcome = read();
            is_over.store(true, Ordering::SeqCst);
            writer.join().map_err(|_| "the writer has panicked")??;
            outcome
        })
    }
}
