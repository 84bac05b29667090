//! The leader, which publishes each proposal once and counts the acks.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::task::ready;
use std::time::Duration;

use anyhow::{Result, anyhow};
use futures_util::future::maybe_done;
use raftring_perf::batch::Batch;
use raftring_perf::drive;
use raftring_perf::load::Load;
use raftring_perf::meter::Meter;
use raftring_perf::plan::Plan;
use raftring_perf::player::wait_until;
use tokio::sync::Notify;
use zmq::{Context, Socket};

use crate::socket;
use crate::wire::{self, Ack};

const CONNECT_MAX: Duration = Duration::from_secs(30);

pub(crate) struct Leader(Socket);

impl Leader {
    /// Listens on a free port of the loopback interface.
    pub(crate) fn bind(plan: &Plan) -> Result<Self> {
        let socket = socket::open(&Context::new(), zmq::XPUB)?;
        socket.set_backlog(plan.followers.try_into()?)?;
        socket.bind("tcp://127.0.0.1:*")?;
        Ok(Self(socket))
    }

    pub(crate) fn address(&self) -> Result<String> {
        self.0.get_last_endpoint()?.map_err(|_| anyhow!("the leader's address is no text"))
    }

    /// Waits for the first ack of each follower. A follower would miss what is published before it has subscribed.
    pub(crate) fn wait_for_followers(&self, followers: usize) -> Result<()> {
        let mut subscribed = 0;
        let mut read = Ok(());
        wait_until("all followers have subscribed", CONNECT_MAX, || {
            read = read_acks(&self.0, |_| subscribed += 1);
            read.is_err() || subscribed == followers
        })?;
        read
    }

    /// Runs the load, and reads acks also after its end. It returns only an error.
    pub(crate) async fn serve(self, plan: &Plan, meter: &Arc<Meter>) -> Result<()> {
        let signal = socket::register(self.0)?;
        let socket = signal.get_ref();
        let mut proposing = pin!(maybe_done(propose(socket, plan, meter)));
        // The acks are read after each turn of the load, whose sends may have consumed the socket's signal.
        poll_fn(|context| {
            _ = proposing.as_mut().poll(context);
            loop {
                read_acks(socket, |Ack { follower, indexes }| {
                    meter.acked(meter.clock.now(), follower, &meter.messages.ack_of(follower, indexes));
                })?;
                ready!(signal.poll_read_ready(context))?.clear_ready();
            }
        })
        .await
    }
}

async fn propose(socket: &Socket, plan: &Plan, meter: &Arc<Meter>) {
    let woken = Arc::new(Notify::new());
    let wake = Arc::clone(&woken);
    meter.credits.wake_with(Box::new(move || wake.notify_one()));
    let mut bytes = Vec::new();
    let publish = |batch: &Batch| {
        for append in batch.iter() {
            wire::encode_append(append, &mut bytes);
            socket.send(&bytes[..], 0).unwrap_or_else(|error| meter.fail(error.into()));
        }
    };
    drive::on_core(&mut Load::new(plan, meter).broadcasting(), publish, async || woken.notified().await)
        .await;
}

fn read_acks(socket: &Socket, mut take: impl FnMut(Ack)) -> Result<()> {
    socket::drain(socket, |bytes| {
        Ack::decode(bytes)?.into_iter().for_each(&mut take);
        Ok(())
    })
}
