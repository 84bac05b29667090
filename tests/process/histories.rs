//! More links compress than a process has histories for.

use std::sync::{Arc, mpsc};

use raftring::{
    Bytes, Compression, Config, Cores, CoresConfig, Event, Listen, Priority, StreamKind, Transport,
};
use raftring_testkit::PATIENCE;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use crate::common::{CLUSTER, disable_timeouts};
use raftring_testkit::own_process::is_alone;

const MEMBERS: u64 = 17;

#[test]
#[ignore = "long"]
fn links_beyond_the_limit_run_without_compression() {
    if !is_alone() {
        return;
    }
    let maximum = getrlimit(Resource::Nofile).maximum;
    setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum }).expect("the soft limit can rise");
    let cores = Cores::start(&CoresConfig::unpinned(1)).expect("they start");
    let (arrivals, arrived) = mpsc::channel();
    let (reports, reported) = mpsc::channel();
    let start = |id| {
        let mut config = Config::new(id, CLUSTER);
        disable_timeouts(&mut config);
        config.listen = Listen::Address(([127, 0, 0, 1], 0).into());
        config.compression = Compression::All;
        let reports = reports.clone();
        config.observer = Arc::new(move |event: &Event| {
            if let Event::NoCompression { peer } = event {
                let _ = reports.send(*peer);
            }
        });
        let arrivals = arrivals.clone();
        let engine = move |_, _, messages: &[Bytes]| {
            messages.iter().filter(|it| arrivals.send(it.len()).is_ok()).count()
        };
        Transport::start_engine(config, &cores, engine).expect("it starts").stop_on_drop()
    };
    let members = Vec::from_iter((1..=MEMBERS).map(start));
    let pairs = members.iter().flat_map(|from| members.iter().map(move |to| (from, to)));
    let pairs = Vec::from_iter(pairs.filter(|(from, to)| from.id() != to.id()));
    for (from, to) in &pairs {
        from.add_peer(to.id(), [format!("http://{}", to.local_addrs()[0])]).expect("it is valid");
    }
    for (from, to) in &pairs {
        assert_eq!(from.until_linked(to.id(), StreamKind::Msgapp).wait(PATIENCE), Ok(()));
        assert_eq!(from.send_bytes(to.id(), Priority::Bulk, vec![7; 10_000]), Ok(()));
        assert_eq!(arrived.recv_timeout(PATIENCE), Ok(10_000));
    }
    assert_eq!(reported.try_iter().count(), pairs.len() - 256);
}
