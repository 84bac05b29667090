//! The three ways into raftring, as leaders.

use std::sync::Arc;
use std::thread;
use std::time::Duration;

use anyhow::Result;
use bytes::Buf as _;
use raftring::{
    Config, Cores, CoresConfig, Input, InputSender, Inputs, Listen, MemberId, Message, Origin, Peers,
    Priority, Raft, Signal, SnapshotStatus, StreamKind, TokioInputs, Transport,
};

use crate::followers::{Protocol, address, append_of_engine, set_append};
use crate::meter::{LEADER, LEADER_CPU, Meter};

fn config() -> Config {
    let mut config = Config::new(LEADER, 0x1000);
    config.listen = Listen::Address(([127, 0, 0, 1], 0).into());
    // The followers are in a network namespace of this benchmark.
    config.allow_plaintext = true;
    config.probe_interval = None;
    config
}

fn connect(transport: &Transport, protocol: Protocol, meter: &Meter) -> Result<()> {
    for id in meter.followers.clone() {
        transport.add_peer(id, [format!("http://{}", address(protocol, id))])?;
        for kind in StreamKind::ALL {
            transport.until_linked(id, kind).wait(Duration::from_secs(10))?;
        }
    }
    Ok(())
}

impl Raft for &'static Meter {
    fn process(&self, origin: Origin, messages: &mut Vec<Message>) {
        self.process_ref(origin, messages);
        messages.clear();
    }

    fn process_ref(&self, _: Origin, acks: &[Message]) -> usize {
        acks.iter().for_each(|ack| self.handle_ack(ack.from(), ack.index()));
        acks.len()
    }

    fn is_id_removed(&self, _: MemberId) -> bool {
        false
    }

    fn report_unreachable(&self, _: MemberId) {}

    fn report_snapshot(&self, _: MemberId, _: SnapshotStatus) {}
}

pub(crate) fn lead_on_core(meter: &'static Meter) -> Result<()> {
    let cores = Cores::start(&CoresConfig::on(vec![LEADER_CPU]))?;
    let transport = Transport::start(config(), &cores, Arc::new(meter))?;
    connect(&transport, Protocol::Raft, meter)?;
    let signal = Signal::new();
    let is_due = signal.clone();
    cores.spawn(0, move || async move {
        let mut batch = Vec::new();
        loop {
            is_due.raised().await;
            let due = meter.take_due();
            let mut count = 0;
            for (to, index) in
                meter.followers.clone().flat_map(|to| due.clone().map(move |index| (to, index)))
            {
                if count == batch.len() {
                    batch.push(Message::default());
                }
                set_append(&mut batch[count], to, index);
                count += 1;
            }
            transport.send_slice(&batch[..count]);
        }
    })?;
    meter.begin(move || signal.raise());
    loop {
        thread::park();
    }
}

fn begin(peers: &Peers, sender: InputSender<()>, meter: &Meter) -> Result<()> {
    connect(peers.transport(), Protocol::Engine, meter)?;
    meter.begin(move || _ = sender.try_send(()));
    Ok(())
}

fn step(peers: &Peers, input: Input<()>, meter: &Meter) -> Result<()> {
    match input {
        Input::Message { from, mut bytes, .. } => meter.handle_ack(from.0, bytes.get_u64_le()),
        Input::Local(()) => {
            for append in meter.take_due().map(append_of_engine) {
                meter
                    .followers
                    .clone()
                    .try_for_each(|to| peers.try_send(to, Priority::Bulk, append.clone()))?;
            }
        }
        _ => {}
    }
    Ok(())
}

pub(crate) fn lead_on_thread(meter: &Meter) -> Result<()> {
    let (peers, mut inputs) = Inputs::start(config())?;
    begin(&peers, inputs.sender(), meter)?;
    while let Some(input) = inputs.recv() {
        step(&peers, input, meter)?;
    }
    Ok(())
}

pub(crate) fn lead_on_tokio(meter: &'static Meter) -> Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(runtime.spawn(lead_in_task(meter)))?
}

async fn lead_in_task(meter: &Meter) -> Result<()> {
    let (peers, mut inputs) = TokioInputs::start(config()).await?;
    begin(&peers, inputs.sender(), meter)?;
    while let Some(input) = inputs.recv().await {
        step(&peers, input, meter)?;
    }
    Ok(())
}
