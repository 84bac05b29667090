//! raftring-member with its default settings. The state is the number of bytes written.

use std::collections::VecDeque;
use std::io::{self, BufRead, Write};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::Instant;

use raftring_member::{Config, Entry, Member, Pending, StateMachine};

use crate::meter::{Load, SNAPSHOTS};
use crate::{DATA, Outcome, serve, unknown};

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

pub(crate) fn run(config: Config) -> Outcome {
    let member = Member::open(DATA, config, Sum(0))?;
    serve(|request| match request {
        ["status"] => {
            let status = member.status();
            let leads = status.leader == Some(status.url);
            Ok(writeln!(io::stdout(), "leads={leads} applied={}", APPLIED.load(Ordering::Relaxed))?)
        }
        ["write", load @ ..] => keep_open(Load::start(load)?, |data| member.write(data)),
        ["read", load @ ..] => keep_open(Load::start(load)?, |_| member.read(|sum| sum.0)),
        ["read+write", load @ ..] => read_beside_writer(&member, Load::start(load)?),
        _ => unknown(request),
    })
}

/// Keeps the calls of the load open until its meter stops. Each call returns the sum. A load of reads has no data.
fn keep_open(mut load: Load, call: impl Fn(&[u8]) -> Pending<u64>) -> Outcome {
    // After a linearizable read, a leader would expect more of them, and fsync on another thread for an election timeout.
    let mut expected = APPLIED.load(Ordering::Relaxed);
    let mut open: VecDeque<_> = (0..load.in_flight).map(|_| (Instant::now(), call(&load.data))).collect();
    while let Some((began, pending)) = open.pop_front() {
        expected += load.data.len() as u64;
        if pending.wait()? != expected {
            return Err("a write was lost, repeated or reordered".into());
        }
        open.extend(load.meter.record(began, 1).map(|now| (now, call(&load.data))));
    }
    Ok(())
}

/// Keeps reads open, while another thread writes 256 bytes at a time.
fn read_beside_writer(member: &Member<Sum>, mut load: Load) -> Outcome {
    let acknowledged = AtomicU64::new(0);
    let is_over = AtomicBool::new(false);
    let write = || -> Outcome {
        while !is_over.load(Ordering::SeqCst) {
            acknowledged.store(member.write(vec![7; 256]).wait()?, Ordering::SeqCst);
        }
        Ok(())
    };
    let mut read = || {
        let call = |now| (now, acknowledged.load(Ordering::SeqCst), member.read(|sum| sum.0));
        let mut open: VecDeque<_> = (0..load.in_flight).map(|_| call(Instant::now())).collect();
        while let Some((began, least, pending)) = open.pop_front() {
            if pending.wait()? < least {
                return Err("a read was stale".into());
            }
            open.extend(load.meter.record(began, 1).map(call));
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
