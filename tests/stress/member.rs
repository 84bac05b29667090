//! Starts the transport and the threads of a member.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, mpsc};
use std::thread::{self, JoinHandle};

use raftring::{
    Bytes, Compression, Config, Cores, CoresConfig, Driver, Event, InputSender, Inputs, Listen, Peers, Spin,
    Tls, TokioInputs, Transport,
};
use seccompiler::{BpfProgram, SeccompAction, SeccompFilter};

use crate::application::{Application, Command};
use crate::engines::OnCores;
use crate::history::tick;
use crate::plan::{EngineKind, Id};
use crate::soak::node;
use crate::world::{Stalled, World};

const CLUSTER: u64 = 0x1000;

/// One transport of a member, with its threads.
pub(crate) struct Member {
    pub(crate) application: Arc<Application>,
    pub(crate) transport: Transport,
    /// An engine on the cores has neither `Peers` nor local input.
    pub(crate) peers: Option<Peers>,
    pub(crate) commands: Option<InputSender<Command>>,
    pub(crate) threads: Vec<JoinHandle<()>>,
}

impl Member {
    pub(crate) fn start(world: &Arc<World>, id: Id, address: SocketAddr, tls: Option<&Tls>) -> Self {
        let setup = world.setup.member(id);
        world.history().starts.push((id, tick()));
        world.count(&format!("members: {:?}", setup.kind));
        world.count(if setup.compresses {
            "members with compression"
        } else {
            "members without compression"
        });
        for flow in world.flows_from(id) {
            flow.forget_refusal();
        }
        let application = Application::new(Arc::clone(world), setup);
        let config = config(&application, address, tls);
        let mut member = match setup.kind {
            EngineKind::Raft => return node::start(application, config),
            EngineKind::OnCores => Self::start_on_cores(application, config),
            _ => Self::start_with_inputs(application, config),
        };
        member.start_sending_thread();
        member
    }

    fn start_on_cores(application: Arc<Application>, mut config: Config) -> Self {
        let mut settings = CoresConfig::unpinned(2);
        settings.spin = Spin::Never;
        settings.driver = if application.setup.uses_epoll { Driver::Epoll } else { Driver::Auto };
        let cores = Cores::start(&settings).expect("the cores start");
        let has_epoll = cores.driver() == Driver::Epoll;
        application.world.count(if has_epoll { "members with epoll" } else { "members with io_uring" });
        let server = Arc::clone(&application);
        config.requests =
            Some(Arc::new(move |from, body: Bytes, responder| server.serve(from, &body, responder)));
        let engine = OnCores(Arc::clone(&application));
        let transport = Transport::start_engine(config, &cores, engine).expect("the transport starts");
        Self { application, transport, peers: None, commands: None, threads: Vec::new() }
    }

    fn start_with_inputs(application: Arc<Application>, config: Config) -> Self {
        let (started, has_started) = mpsc::channel();
        let engine = Arc::clone(&application);
        let thread = thread::spawn(move || {
            if engine.setup.uses_epoll {
                refuse_io_uring();
            }
            let report_start =
                |peers: &Peers, commands| started.send((peers.clone(), commands)).expect("the run waits");
            match engine.setup.kind {
                EngineKind::Thread => run_thread(&engine, config, report_start),
                _ => run_tokio(&engine, config, report_start),
            }
        });
        let (peers, commands): (Peers, _) = has_started.recv().expect("the transport starts");
        let transport = peers.transport().clone();
        Self { application, transport, peers: Some(peers), commands: Some(commands), threads: vec![thread] }
    }

    fn start_sending_thread(&mut self) {
        let application = Arc::clone(&self.application);
        let transport = self.transport.clone();
        let peers = self.peers.clone();
        self.threads.push(thread::spawn(move || {
            application.run_sending_thread(|flow, bytes| match &peers {
                Some(peers) => peers.try_send(flow.to, flow.priority, bytes),
                None => transport.send_bytes(flow.to, flow.priority, bytes),
            });
        }));
    }

    /// Returns false if the engine takes no local input.
    pub(crate) fn command(&self, command: Command) -> bool {
        self.commands.as_ref().is_some_and(|commands| commands.try_send(command).is_ok())
    }

    /// Waits until the closes that have begun are complete.
    pub(crate) fn await_closes(&self) -> Result<(), Stalled> {
        let Application { world, setup, .. } = &*self.application;
        world.wait("a close completes", || {
            self.application.has_open_closes().then(|| format!("member {}", setup.id))
        })
    }

    /// Waits until the stop is complete, and all threads have returned.
    pub(crate) fn await_end(&self) -> Result<(), Stalled> {
        let Application { world, setup, .. } = &*self.application;
        world.wait("a stop ends the engine and each `Peers::send`", || {
            let is_running = self.threads.iter().any(|thread| !thread.is_finished());
            is_running.then(|| format!("member {}", setup.id))
        })?;
        self.await_closes()?;
        // A responder refers to its transport, which refers to the application.
        self.application.server.respond_to_held_back();
        Ok(())
    }
}

fn config(application: &Application, address: SocketAddr, tls: Option<&Tls>) -> Config {
    let setup = application.setup;
    let mut config = Config::new(setup.id, CLUSTER);
    config.listen = Listen::Address(address);
    config.tls = tls.cloned();
    if setup.compresses {
        config.compression = Compression::All;
    }
    config.lane_messages_max = setup.queued_messages_max();
    config.lane_bytes_max = setup.queued_bytes_max();
    application.world.setup.timeouts.apply(&mut config);
    let world = Arc::clone(&application.world);
    config.observer = Arc::new(move |event: &Event| match event {
        Event::EpollInUse { .. } => world.count("members that fall back to epoll"),
        Event::WriterDown { .. } | Event::NoLink { .. } => {
            world.note(format!("member {}: {event:?}", setup.id))
        }
        _ => {}
    });
    config
}

/// The tasks that await `Peers::send` have their own runtime, on another thread.
fn run_thread(
    engine: &Arc<Application>,
    config: Config,
    report_start: impl FnOnce(&Peers, InputSender<Command>),
) {
    let (peers, inputs) = Inputs::start(config).expect("the transport starts");
    report_start(&peers, inputs.sender());
    thread::scope(|scope| {
        scope.spawn(|| runtime().block_on(Arc::clone(engine).run_sending_tasks(peers.clone())));
        engine.run_on_thread(&peers, inputs);
    });
}

/// The tasks that await `Peers::send` share the engine's runtime.
fn run_tokio(
    engine: &Arc<Application>,
    config: Config,
    report_start: impl FnOnce(&Peers, InputSender<Command>),
) {
    runtime().block_on(async {
        let (peers, inputs) = TokioInputs::start(config).await.expect("the transport starts");
        report_start(&peers, inputs.sender());
        let is_busy = engine.setup.kind == EngineKind::BusySelect;
        let task = tokio::spawn(Arc::clone(engine).run_on_tokio(peers.clone(), inputs, is_busy));
        Arc::clone(engine).run_sending_tasks(peers).await;
        task.await.expect("no panic");
    });
}

fn runtime() -> tokio::runtime::Runtime {
    tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime")
}

/// Inputs have no setting for their driver. So the kernel refuses io_uring to this thread, and to the threads that it starts.
fn refuse_io_uring() {
    let filter = SeccompFilter::new(
        BTreeMap::from([(libc::SYS_io_uring_setup, Vec::new())]),
        SeccompAction::Allow,
        SeccompAction::Errno(libc::EPERM as u32),
        std::env::consts::ARCH.try_into().expect("an architecture with filters"),
    );
    let program: BpfProgram = filter.expect("a filter").try_into().expect("a program");
    seccompiler::apply_filter(&program).expect("a filter can always be added");
}
