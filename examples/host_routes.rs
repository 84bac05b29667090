//! A member whose application serves its own paths on the transport's listener: its version, its metrics, and
//! one slow path.
//!
//! ```sh
//! cargo run --example host_routes -- 127.0.0.1:2380
//! curl http://127.0.0.1:2380/metrics
//! curl http://127.0.0.1:2380/version
//! ```
//!
//! Its only peer is another member in the same process, so that there are messages to count. It runs until
//! stdin is closed.

use std::error::Error;
use std::io::{Read, stdin};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use raftring::raftpb::{Message, MessageType};
use raftring::routes::{Answer, Reply, Request};
use raftring::{
    ClusterId, Config, Cores, CoresConfig, Level, Listen, LogObserver, MemberId, Origin, Raft,
    SnapshotStatus, Transport,
};

/// An application that discards all messages.
struct Application;

impl Raft for Application {
    fn process(&self, _origin: Origin, messages: &mut Vec<Message>) {
        messages.clear();
    }

    fn is_id_removed(&self, _id: MemberId) -> bool {
        false
    }

    fn report_unreachable(&self, _id: MemberId) {}

    fn report_snapshot(&self, _id: MemberId, _status: SnapshotStatus) {}
}

/// Runs on a core, so slow responses are sent from another thread.
fn serve(transport: &OnceLock<Transport>, request: Request, reply: Reply) {
    match (request.path.as_str(), transport.get()) {
        ("/version", _) => reply.answer(Answer::version(&request, "3.5.0", "3.5.0")),
        ("/metrics", Some(transport)) => reply.answer(Answer::text(transport.metrics_text())),
        ("/slow", _) => {
            std::thread::spawn(move || {
                std::thread::sleep(Duration::from_millis(100));
                reply.answer(Answer::text("done\n"));
            });
        }
        _ => reply.answer(Answer::not_found()),
    }
}

fn main() -> Result<(), Box<dyn Error>> {
    let address = std::env::args().nth(1).unwrap_or_else(|| "127.0.0.1:0".to_owned());
    let cores = Cores::start(&CoresConfig::here(1))?;
    let log = Arc::new(LogObserver::spawn(Level::Info, |line| eprintln!("{}: {line}", line.level))?);
    // The routes are configured before the transport whose metrics they serve exists.
    let served: Arc<OnceLock<Transport>> = Arc::default();
    let of_routes = Arc::clone(&served);
    let cluster = std::env::var("CLUSTER_NAME").unwrap_or_else(|_| env!("CARGO_PKG_NAME").to_owned());
    let mut config = Config::new(1, ClusterId::from_name(&cluster));
    config.listen = Listen::Address(address.parse()?);
    config.observer = log.clone();
    config.routes = Some(Arc::new(move |request: Request, reply: Reply| serve(&of_routes, request, reply)));
    let one = Transport::start(config, &cores, Arc::new(Application))?.stop_on_drop();
    served.set(Transport::clone(&one)).expect("set only here");

    let mut config = Config::new(2, ClusterId::from_name(&cluster));
    config.listen = Listen::Address("127.0.0.1:0".parse()?);
    config.observer = log;
    let two = Transport::start(config, &cores, Arc::new(Application))?.stop_on_drop();
    let url = |transport: &Transport| format!("http://{}", transport.local_addr().expect("it listens"));
    one.add_peer(2, [url(&two)])?;
    two.add_peer(1, [url(&one)])?;
    let r#type = Some(MessageType::MsgHeartbeat as i32);
    one.send([Message { r#type, to: Some(2), from: Some(1), term: Some(1), ..Message::default() }]);

    println!("serving {}/metrics, /version and /slow; ends when standard input ends", url(&one));
    stdin().read_to_end(&mut Vec::new())?;
    Ok(())
}
