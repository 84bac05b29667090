//! The three ways into raftring, and their clients.

use std::sync::mpsc::sync_channel;
use std::sync::{Arc, OnceLock};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use raftring::{
    Config, Cores, CoresConfig, Input, Inputs, Listen, MemberId, Message, Origin, Priority, Raft,
    SnapshotStatus, Spin, StreamKind, TokioInputs, Transport,
};

use crate::callgrind::Server;
use crate::messages::{CLIENT, PAYLOAD, SERVER, answer, question};

const PATIENCE: Duration = Duration::from_secs(120);

fn config(id: u64) -> Config {
    let mut config = Config::new(id, 0x1000);
    config.listen = Listen::Address(([127, 0, 0, 1], 0).into());
    config
}

/// A core that polls would count the time between two messages.
fn start_core() -> Result<Cores> {
    let mut config = CoresConfig::unpinned(1);
    config.spin = Spin::Never;
    Ok(Cores::start(&config)?)
}

fn greet(transport: &Transport, client_port: u16) -> Result<()> {
    transport.add_peer(CLIENT, [format!("http://127.0.0.1:{client_port}")])?;
    println!("{}", transport.local_addrs()[0].port());
    Ok(())
}

fn connect(transport: &Transport, design: &str) -> Result<Server> {
    let server = Server::start(design, transport.local_addrs()[0].port())?;
    transport.add_peer(SERVER, [format!("http://127.0.0.1:{}", server.port)])?;
    for kind in StreamKind::ALL {
        transport.until_linked(SERVER, kind).wait(PATIENCE)?;
    }
    Ok(server)
}

pub(crate) fn serve_in_task(client_port: u16) -> Result<()> {
    crate::on_tcp::run_task(async move {
        let (peers, mut inputs) = TokioInputs::<()>::start(config(SERVER)).await?;
        greet(peers.transport(), client_port)?;
        loop {
            if let Input::Message { from, priority, bytes } = inputs.recv().await.context("stopped")? {
                peers.try_send(from, priority, bytes)?;
            }
        }
    })
}

pub(crate) fn serve_in_thread(client_port: u16) -> Result<()> {
    let (peers, mut inputs) = Inputs::<()>::start(config(SERVER))?;
    greet(peers.transport(), client_port)?;
    loop {
        if let Some(Input::Message { from, priority, bytes }) = inputs.recv() {
            peers.try_send(from, priority, bytes)?;
        }
    }
}

pub(crate) fn call_task(design: &str) -> Result<Server> {
    call_engine(design, Duration::ZERO)
}

/// A busy thread polls, which would count the time between two messages.
pub(crate) fn call_thread(design: &str) -> Result<Server> {
    call_engine(design, Duration::from_millis(1))
}

fn call_engine(design: &str, pause: Duration) -> Result<Server> {
    let (peers, mut inputs) = Inputs::<()>::start(config(CLIENT))?;
    let server = connect(peers.transport(), design)?;
    server.exchange_all(|_| {
        thread::sleep(pause);
        peers.try_send(SERVER, Priority::Bulk, PAYLOAD)?;
        loop {
            if let Input::Message { bytes, .. } =
                inputs.recv_deadline(Instant::now() + PATIENCE).context("no answer")?
            {
                ensure!(bytes == PAYLOAD, "the answer is wrong");
                return Ok(());
            }
        }
    })?;
    Ok(server)
}

#[derive(Default)]
struct Answerer(OnceLock<Transport>);

impl Raft for Answerer {
    fn process(&self, origin: Origin, messages: &mut Vec<Message>) {
        self.process_ref(origin, messages);
        messages.clear();
    }

    fn process_ref(&self, _: Origin, messages: &[Message]) -> usize {
        for message in messages {
            self.0.wait().send_slice(&[answer(message)]);
        }
        messages.len()
    }

    fn is_id_removed(&self, _: MemberId) -> bool {
        false
    }

    fn report_unreachable(&self, _: MemberId) {}

    fn report_snapshot(&self, _: MemberId, _: SnapshotStatus) {}
}

pub(crate) fn serve_on_core(client_port: u16) -> Result<()> {
    let answerer = Arc::new(Answerer::default());
    let transport = Transport::start(config(SERVER), &start_core()?, answerer.clone())?;
    greet(answerer.0.get_or_init(|| transport), client_port)?;
    loop {
        thread::park();
    }
}

pub(crate) fn call_raft(design: &str) -> Result<Server> {
    let (inbox, answers) = sync_channel(1);
    let transport = Transport::start(config(CLIENT), &start_core()?, Arc::new(inbox))?.stop_on_drop();
    let server = connect(&transport, design)?;
    server.exchange_all(|number| {
        transport.send([question(number)]);
        ensure!(answers.recv_timeout(PATIENCE)?.index() == number, "the answer is wrong");
        Ok(())
    })?;
    Ok(server)
}
