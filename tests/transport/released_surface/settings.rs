//! Every setting by name and type, and its default.

use std::net::{SocketAddr, TcpListener};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use raftring::cores::{PinError, available_cpus, pin_current_thread, unpin_current_thread};
use raftring::proto::version::Version;
use raftring::routes::Routes;
use raftring::{
    ClusterId, Config, ConfigError, CongestionControl, Cores, CoresConfig, Dialect, FrameLimits, KERNEL_MIN,
    Listen, MemberId, NoObserver, Observer, Placement, Spin, StartError,
};

use super::host::{Paths, Recorder};

const SECOND: Duration = Duration::from_secs(1);

#[test]
fn each_setting_of_a_transport_has_its_name_its_type_and_its_default() {
    let Config {
        id,
        cluster_id,
        name,
        peer_urls,
        listen,
        placement,
        dialect,
        server_version,
        heartbeat_interval,
        read_timeout,
        write_timeout,
        dial_timeout,
        dial_frequency,
        frames,
        lane_messages_max,
        lane_bytes_max,
        pipeline_messages_max,
        post_timeout,
        handshakes_max,
        handshakes_per_address_max,
        snapshot_bytes_max,
        snapshot_stall_timeout,
        snapshot_resume_time,
        snapshot_low_priority,
        probe_interval,
        stream_round_trips,
        routes,
        route_timeout,
        route_body_bytes_max,
        observer,
        ..
    } = Config::new(1, 0x1000);
    assert_eq!((id, cluster_id), (MemberId(1), ClusterId(0x1000)));
    assert_eq!((name, peer_urls), (String::new(), Vec::<String>::new()));
    assert!(matches!(listen, Listen::Nowhere));
    assert_eq!((placement, dialect), (Placement::Spread, Dialect::default()));
    let _: Version = server_version;
    assert_eq!(heartbeat_interval, Duration::from_millis(1_667));
    assert_eq!((read_timeout, write_timeout, dial_timeout), (5 * SECOND, 5 * SECOND, 2 * SECOND));
    let _: f64 = dial_frequency;
    assert_eq!(frames, FrameLimits::default());
    assert_eq!((lane_messages_max, lane_bytes_max, pipeline_messages_max), (4_096_usize, 64 << 20, 64_usize));
    assert_eq!(post_timeout, 10 * SECOND);
    assert_eq!((handshakes_max, handshakes_per_address_max), (256_usize, 32_usize));
    assert_eq!(snapshot_bytes_max, 16_u64 << 30);
    assert_eq!((snapshot_stall_timeout, snapshot_resume_time), (30 * SECOND, 120 * SECOND));
    assert!(snapshot_low_priority);
    assert_eq!((probe_interval, stream_round_trips), (Some(4 * SECOND), true));
    assert!(routes.is_none());
    assert_eq!((route_timeout, route_body_bytes_max), (7 * SECOND, 1_usize << 20));
    let _: (Option<Arc<dyn Routes>>, Arc<dyn Observer>) = (routes, observer);
}

#[test]
fn each_setting_of_a_transport_can_be_set() {
    let mut config = Config::new(MemberId(1), ClusterId(0x1000));
    config.id = MemberId(2);
    config.cluster_id = ClusterId(0x2000);
    config.name = "two".to_owned();
    config.peer_urls = vec!["http://10.0.0.2:2380".to_owned()];
    config.allow_plaintext = true;
    config.listen = Listen::Address(SocketAddr::from(([127, 0, 0, 1], 0)));
    config.placement = Placement::Core(0);
    config.dialect = Dialect::V3_6;
    config.server_version = Version::new(3, 5, 0);
    config.heartbeat_interval = SECOND;
    config.read_timeout = 6 * SECOND;
    config.write_timeout = 6 * SECOND;
    config.dial_timeout = SECOND;
    config.dial_frequency = 5.0;
    config.frames = FrameLimits { frame_bytes_max: 64 << 20, entries_max: 10_000 };
    config.lane_messages_max = 1_024;
    config.lane_bytes_max = 8 << 20;
    config.pipeline_messages_max = 32;
    config.post_timeout = 5 * SECOND;
    config.handshakes_max = 128;
    config.handshakes_per_address_max = 16;
    config.snapshot_bytes_max = 1 << 30;
    config.snapshot_stall_timeout = 10 * SECOND;
    config.snapshot_resume_time = Duration::ZERO;
    config.probe_interval = None;
    config.stream_round_trips = false;
    config.routes = Some(Arc::new(Paths));
    config.route_timeout = SECOND;
    config.route_body_bytes_max = 1 << 10;
    config.observer = Arc::new(NoObserver);
    config.observer = Arc::new(Recorder::default());
    config.observer = Arc::new(|_: &raftring::Event| ());
    assert_eq!(config.validate(), Ok(()));
    config.id = MemberId(0);
    let ConfigError { setting, advice } = config.validate().expect_err("0 is no id");
    assert_eq!(setting, "id");
    assert!(!advice.is_empty());
}

#[test]
fn where_to_listen_is_told_in_four_ways_and_read_from_a_url() {
    let address = SocketAddr::from(([127, 0, 0, 1], 2380));
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    for listen in [
        Listen::default(),
        Listen::Address(address),
        Listen::Unix(PathBuf::from("m1")),
        Listen::Listener(listener),
    ] {
        match listen {
            Listen::Nowhere | Listen::Listener(_) => {}
            Listen::Address(given) => assert_eq!(given, address),
            Listen::Unix(path) => assert_eq!(path, PathBuf::from("m1")),
        }
    }
    assert!(matches!(Listen::url("http://127.0.0.1:2380"), Ok(Listen::Address(found)) if found == address));
    assert!(matches!(Listen::url("unix:///run/m1"), Ok(Listen::Unix(path)) if path == *"/run/m1"));
    assert_eq!(Listen::url("https://127.0.0.1:2380").expect_err("TLS").setting, "listen");
}

#[test]
fn each_setting_of_cores_has_its_name_and_its_type() {
    let CoresConfig {
        cpus,
        name,
        spin,
        ring_entries,
        queued_bytes_max,
        snapshots_max,
        snapshot_bytes_per_second_max,
        congestion_control,
        ..
    } = CoresConfig::default();
    assert!(!cpus.is_empty() && !name.is_empty());
    assert!(matches!(spin, Spin::Adaptive(_)));
    assert!(ring_entries.is_power_of_two() && queued_bytes_max > 0 && snapshots_max > 0);
    assert_eq!(snapshot_bytes_per_second_max, None::<u64>);
    assert_eq!(congestion_control, CongestionControl::Auto);

    let mut config = CoresConfig::on(vec![available_cpus()[0]]);
    assert_eq!(config.cpus, CoresConfig::on([available_cpus()[0]]).cpus);
    assert_eq!(config.cpus, CoresConfig::first(1).cpus);
    config.cpus = available_cpus()[..1].to_vec();
    config.name = "member".to_owned();
    config.spin = Spin::Never;
    config.ring_entries = 256;
    config.queued_bytes_max = 256 << 20;
    config.snapshots_max = 2;
    config.snapshot_bytes_per_second_max = Some(100 << 20);
    config.congestion_control = CongestionControl::System;
    let cores = Cores::start(&config).expect("good settings");
    assert_eq!(cores.count(), 1);
    cores.stop();
    config.congestion_control = CongestionControl::Named("no such algorithm".to_owned());
    assert!(matches!(Cores::start(&config), Err(StartError::Config(_))));
}

#[test]
fn a_core_is_pinned_to_a_cpu_that_the_process_may_use() {
    let cpus = available_cpus();
    let free = *cpus.last().expect("one at least") + 1_000_000;
    assert_eq!(pin_current_thread(free), Err(PinError { cpu: free, available: cpus.clone() }));
    assert!(
        matches!(Cores::start(&CoresConfig::on([free])), Err(StartError::Pin(error)) if error.cpu == free)
    );
    assert_eq!(pin_current_thread(cpus[0]), Ok(()));
    assert_eq!(available_cpus(), cpus[..1]);
    unpin_current_thread(&cpus);
    assert_eq!(available_cpus(), cpus);
}

#[test]
fn the_oldest_kernel_is_told() {
    const MAJOR: u32 = KERNEL_MIN.0;
    const { assert!(MAJOR >= 5) };
}
