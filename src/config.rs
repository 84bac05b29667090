//! The settings of a transport, validated before anything starts.

use std::cmp::Ordering;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener, ToSocketAddrs};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use crate::error::ConfigError;
use crate::event::{NoObserver, Observer};
use crate::id::{ClusterId, MemberId};
use crate::plaintext::Plaintext;
use crate::proto::codec::{Dialect, FrameLimits};
use crate::proto::compression;
use crate::proto::handshake::Identity;
use crate::proto::peer_url::{PeerUrl, PeerUrls};
use crate::proto::pipeline::{PIPELINE_MESSAGES_MAX, POST_TIMEOUT};
use crate::proto::probe::PROBE_INTERVAL;
use crate::proto::stream::LANE_MESSAGES_MAX;
use crate::proto::version::{Version, Versions};
use crate::requests::{LinkRuntime, PeerRequests};
use crate::routes::Routes;
use crate::snapshot::SnapshotFolder;
use crate::tls::Tls;

/// Where the transport listens. This is separate from the advertised URLs, which differ behind a NAT.
#[derive(Debug, Default)]
pub enum Listen {
    /// The transport does not listen: it dials other members, but they cannot dial it.
    #[default]
    Nowhere,
    /// Binds this address. Port 0 selects a free port, which `Transport::local_addr` returns. `[::]` accepts IPv4 too.
    Address(SocketAddr),
    /// Binds a unix socket at this path. A socket file left there by another process is replaced, unless a
    /// process still listens on it. The file is removed when the transport stops. The permissions of its
    /// directory decide which processes may connect.
    Unix(PathBuf),
    /// Takes over a socket that the application has bound. Stopping the transport shuts the socket down.
    Listener(TcpListener),
}

impl Listen {
    /// Listens on the address of a peer URL, like etcd's `--listen-peer-urls`:
    ///
    /// - `http://` with an IP address, or with `localhost`, which is 127.0.0.1. Other names are rejected.
    ///   A link-local address needs a zone: `http://[fe80::1%25eth0]:2380`.
    /// - `unix://` with the path of a socket: everything after `unix://` is the path, even a `host:port`. An
    ///   etcd member can only dial the form `unix://name:port`, and needs the same working directory, because
    ///   etcd does not support directories in such a URL.
    ///
    /// # Errors
    /// If `url` is not a peer URL, has another host name, or requires TLS.
    pub fn url(url: &str) -> Result<Self, ConfigError> {
        let wrong = |advice: String| ConfigError { setting: "listen", advice };
        let url = PeerUrl::parse(url).map_err(|error| wrong(error.to_string()))?;
        if url.scheme().is_secure() {
            return Err(wrong(format!("{url} needs TLS: put it in `listen_urls`")));
        }
        Self::at(&url)
    }

    fn check_without_tls(&self, setting: &'static str, plaintext: Plaintext) -> Result<(), ConfigError> {
        let address = match self {
            Self::Nowhere => return Ok(()),
            Self::Address(address) => Some(*address),
            Self::Unix(_) => None,
            Self::Listener(socket) => socket.local_addr().ok(),
        };
        plaintext.check(address.as_slice()).map_err(|error| {
            let place = address.map_or_else(|| "a Unix socket".to_owned(), |address| address.to_string());
            ConfigError { setting, advice: format!("{place}: {error}") }
        })
    }

    /// The listen address of a parsed URL, with or without TLS.
    pub(crate) fn at(url: &PeerUrl) -> Result<Self, ConfigError> {
        let Some(port) = url.port() else { return Ok(Self::Unix(url.host().into())) };
        if url.host() == "localhost" {
            return Ok(Self::Address(SocketAddr::from((Ipv4Addr::LOCALHOST, port))));
        }
        let has_zone = url.host().contains('%');
        let address = match url.host().parse() {
            Ok(ip) => Some(SocketAddr::new(ip, port)),
            // Only the system can map the zone to an interface index. This makes no DNS query.
            Err(_) if has_zone => {
                (url.host(), port).to_socket_addrs().ok().and_then(|mut found| found.next())
            }
            Err(_) => None,
        };
        address.map(Self::Address).ok_or_else(|| {
            let advice = if has_zone {
                format!("{url}: give a link-local address and a network interface of this machine")
            } else {
                format!("{url}: give an address to listen on, like http://10.0.0.1:{port}")
            };
            ConfigError { setting: "listen", advice }
        })
    }
}

/// Which cores serve a transport.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub enum Placement {
    /// The listener and each peer are placed on the core with the least load at the time they are added.
    #[default]
    Spread,
    /// Everything runs on this core, except peers that `Transport::add_peer_on` places elsewhere.
    Core(usize),
}

/// To which peers this member compresses what it sends on the bulk link, and its snapshots. Both need the feature `zstd`.
/// [the manual](crate::manual::runtime#wide-area-links) says when that pays.
#[derive(Clone, Default)]
#[non_exhaustive]
pub enum Compression {
    /// Compresses nothing. With the feature, the member still accepts what its peers compress.
    #[default]
    Off,
    /// Compresses to each peer that accepts it.
    All,
    /// Compresses to the peers for which this returns true. A core asks it every 100 ms for each peer, so it must not block.
    To(Arc<dyn Fn(MemberId) -> bool + Send + Sync>),
}

impl Compression {
    pub(crate) const fn is_off(&self) -> bool {
        matches!(self, Self::Off)
    }

    pub(crate) fn applies_to(&self, peer: MemberId) -> bool {
        match self {
            Self::Off => false,
            Self::All => true,
            Self::To(is_chosen) => is_chosen(peer),
        }
    }
}

impl std::fmt::Debug for Compression {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Off => "Off",
            Self::All => "All",
            Self::To(_) => "To(..)",
        })
    }
}

/// Settings of one transport. [`Config::new`] sets etcd's defaults, which suit most clusters.
///
/// Most applications set `listen` or `listen_urls`, `observer` and `tls`, and where needed `server_version`,
/// `routes`, `requests`, `peer_urls` and `placement`. The other fields are limits, timeouts and formats that
/// match etcd's and rarely need a change.
#[derive(Debug)]
#[non_exhaustive]
pub struct Config {
    /// The id of this member. Must not be 0.
    pub id: MemberId,
    /// The id of the cluster, the same for all members. Must not be 0.
    pub cluster_id: ClusterId,
    /// The name of this member, as reported by `Transport::server_stats`. May be empty.
    pub name: String,
    /// The URLs of this member, advertised to other members in `X-PeerURLs`. May be empty.
    pub peer_urls: Vec<String>,
    /// Where to listen. With `tls` this listener accepts only TLS connections. Without it, the address must be a loopback
    /// address or a Unix socket. Default: [`Listen::Nowhere`].
    pub listen: Listen,
    /// Keeps TLS on `listen` although `allow_plaintext` is set.
    pub listen_tls: bool,
    /// More URLs to listen on, as in etcd's `--listen-peer-urls`, each with or without TLS: `http://`,
    /// `https://`, `unix://` or `unixs://`. With `allow_plaintext` a member may listen on both kinds, so that a running
    /// cluster can move to TLS one member at a time.
    pub listen_urls: Vec<String>,
    /// The secret or the certificates for TLS. If this is set, every connection has TLS, and `http://` and `unix://` URLs are
    /// refused. Otherwise `https://` and `unixs://` URLs are refused, and so is every address beyond loopback.
    pub tls: Option<Tls>,
    /// Allows listeners and connections without TLS at any address, also beside `tls`. Any program that reaches such a port can
    /// send Raft messages, so set this only on a trusted network, or during the [move to TLS](crate::manual::tls). Default: off.
    pub allow_plaintext: bool,
    /// The source address for connections to other members, like etcd's
    /// `--experimental-set-member-localaddr`. Default: the kernel chooses.
    pub local_address: Option<IpAddr>,
    /// Which cores serve this transport's connections.
    pub placement: Placement,
    /// The etcd release whose encoding is sent. All encodings are accepted.
    pub dialect: Dialect,
    /// The release advertised in `X-Server-Version`: an existing etcd release, 3.0.0 or later. etcd members look
    /// up its minor version, and refuse releases before 3.0.
    pub server_version: Version,
    /// Interval of the heartbeats that keep an idle stream open. Default: 1.667 s, a third of etcd's read
    /// timeout. At most half of `read_timeout`.
    pub heartbeat_interval: Duration,
    /// A stream on which nothing arrives for this long is closed. Default: 5 s. Beside etcd it must be at least etcd's
    /// `--raft-read-timeout`, because etcd sends its heartbeats at a third of that.
    pub read_timeout: Duration,
    /// A stream is closed when a write makes no progress, or is not acknowledged, for this long. Default: 5 s.
    pub write_timeout: Duration,
    /// Time limit for connecting to a peer and receiving the response. Default: 2 s, which is etcd's 1 s plus its
    /// default election timeout of 1 s.
    pub dial_timeout: Duration,
    /// Dials per second and stream, after the first two. Default: 10. POSTs to a peer that accepts no connection have the same rate,
    /// and so do the reports that it is unreachable.
    pub dial_frequency: f64,
    /// Limits on the size of one frame.
    pub frames: FrameLimits,
    /// Messages queued per peer and stream. Default: 4,096. On the `message` stream, which carries all types,
    /// appends may fill 3/4 of the queue, proposals 7/8, acks 15/16, and votes and heartbeats all of it.
    pub lane_messages_max: usize,
    /// Bytes queued per peer and stream, with the same shares per message type. Default: 64 MiB. This bounds
    /// the memory held for an unreachable follower.
    pub lane_bytes_max: usize,
    /// Sends a message by `POST /raft` while its stream is down, as etcd does. Default: on. Turn it off to keep the
    /// [order](crate::manual::etcd#delivery-contract) of each message type; such messages are then dropped. MsgSnap and messages to remotes are
    /// always posted.
    pub post_fallback: bool,
    /// Messages queued for `POST /raft` per peer or remote, in addition to four in flight. Default: 64. Their
    /// bytes are bounded by `lane_bytes_max`.
    pub pipeline_messages_max: usize,
    /// Time limit for the response to a `POST /raft`, once its body is written. Default: 10 s, because an
    /// etcd member may wait 7 s for its raft node. etcd itself has no limit.
    pub post_timeout: Duration,
    /// Limit on incoming connections whose handshake is not complete. Default: 256. Four for each peer are always allowed.
    pub handshakes_max: usize,
    /// At `handshakes_max`, the address with the most incomplete handshakes loses its oldest one if it has at least this many.
    /// Otherwise the oldest of all is closed. Default: 32.
    pub handshakes_per_address_max: usize,
    /// Where an engine receives the files of [`Peers::send_file`](crate::Peers::send_file). Default: none, so files are refused. The
    /// settings for snapshots apply to these files too.
    pub file_folder: Option<SnapshotFolder>,
    /// Limit on the rate of all files that an engine on `Inputs` or `TokioInputs` sends, at least 64 KiB. Default: none. An engine on
    /// the cores has [`CoresConfig::snapshot_bytes_per_second_max`](crate::CoresConfig::snapshot_bytes_per_second_max) instead.
    pub file_bytes_per_second_max: Option<u64>,
    /// The largest snapshot database that is accepted, in bytes. Default: 16 GiB, twice the largest size that
    /// etcd recommends.
    pub snapshot_bytes_max: u64,
    /// A snapshot transfer that stays below 1 KiB/s for this long is aborted. Default: 30 s.
    pub snapshot_stall_timeout: Duration,
    /// How long the received part of an interrupted snapshot is kept, so that a raftring sender can resume it.
    /// Default: 2 minutes. Zero keeps nothing.
    pub snapshot_resume_time: Duration,
    /// The threads that read and write snapshot files run at the lowest priority (nice 19). Default: on. Turn it off if
    /// snapshots must be fast while the CPUs are busy.
    pub snapshot_low_priority: bool,
    /// Interval at which each of the two probers probes a peer. Default: 4 s, less than the 5 s for which a
    /// member keeps an idle connection open. With `None` no probes are sent; incoming probes are still
    /// answered.
    pub probe_interval: Option<Duration>,
    /// Measures round-trip times on the streams themselves, for `PeerStats::round_trips`. Default: on. Both
    /// ends must be raftring members that enable it. The cost is one header per stream request, which etcd
    /// ignores, and one byte per stream heartbeat.
    pub stream_round_trips: bool,
    /// Uses links: one connection for both directions of a stream. Default: on. Both ends must be raftring
    /// members that enable it; other members ignore the offer.
    pub links: bool,
    /// Compresses with the history of each connection. Default: off.
    pub compression: Compression,
    /// Handles [requests](crate::Transport::request) from other members. Without a handler their requests
    /// fail.
    pub requests: Option<Arc<dyn PeerRequests>>,
    /// Reads links on the application's threads, where requests and responses are consumed. That avoids two
    /// thread wake-ups per request. Default: the cores read the links.
    pub link_runtime: Option<Arc<dyn LinkRuntime>>,
    /// Serves the application's HTTP paths on the transport's listener. Without it such paths return 404.
    ///
    /// In a cluster with etcd members it must serve `GET /version`, with
    /// [`Answer::version`](crate::Answer::version). While any member does not, a new cluster stays at version
    /// 3.0, and an existing cluster at its current version. Before etcd 3.6 the leader waits for that
    /// response without a timeout.
    pub routes: Option<Arc<dyn Routes>>,
    /// Time limit for a response from `routes`. Default: 7 s, as etcd allows for `/version`.
    pub route_timeout: Duration,
    /// The largest request body for `routes`, in bytes. Default: 1 MiB.
    pub route_body_bytes_max: usize,
    /// Receives every [`Event`](crate::Event), for logs and alerts. Default: [`NoObserver`].
    pub observer: Arc<dyn Observer>,
}

/// With a lower rate, receivers would treat the transfer as stalled.
pub(crate) const SNAPSHOT_RATE_MIN: u64 = 64 << 10;

/// The shortest timeout: a core checks its deadlines every 100 ms.
const TIMEOUT_MIN: Duration = Duration::from_millis(200);

/// The longest timeout. It catches mistakes in units.
const TIMEOUT_MAX: Duration = Duration::from_secs(3600);

impl Config {
    /// Returns etcd's defaults for this member of this cluster.
    pub fn new(id: impl Into<MemberId>, cluster_id: impl Into<ClusterId>) -> Self {
        Self {
            id: id.into(),
            cluster_id: cluster_id.into(),
            name: String::new(),
            peer_urls: Vec::new(),
            listen: Listen::Nowhere,
            listen_tls: false,
            listen_urls: Vec::new(),
            tls: None,
            allow_plaintext: false,
            local_address: None,
            placement: Placement::Spread,
            dialect: Dialect::default(),
            server_version: Version::SERVER,
            heartbeat_interval: Duration::from_millis(1_667),
            read_timeout: Duration::from_secs(5),
            write_timeout: Duration::from_secs(5),
            dial_timeout: Duration::from_secs(2),
            dial_frequency: 10.0,
            frames: FrameLimits::default(),
            lane_messages_max: LANE_MESSAGES_MAX,
            lane_bytes_max: 64 << 20,
            post_fallback: true,
            pipeline_messages_max: PIPELINE_MESSAGES_MAX,
            post_timeout: POST_TIMEOUT,
            handshakes_max: 256,
            handshakes_per_address_max: 32,
            file_folder: None,
            file_bytes_per_second_max: None,
            snapshot_bytes_max: 16 << 30,
            snapshot_stall_timeout: Duration::from_secs(30),
            snapshot_resume_time: Duration::from_secs(120),
            snapshot_low_priority: true,
            probe_interval: Some(PROBE_INTERVAL),
            stream_round_trips: true,
            links: true,
            compression: Compression::Off,
            requests: None,
            link_runtime: None,
            routes: None,
            route_timeout: Duration::from_secs(7),
            route_body_bytes_max: 1 << 20,
            observer: Arc::new(NoObserver),
        }
    }

    /// Checks every setting. `Transport::start` calls this too.
    ///
    /// # Errors
    /// Names the first setting that cannot work, and says what to set instead.
    pub fn validate(&self) -> Result<(), ConfigError> {
        let wrong = |setting, advice| Err(ConfigError { setting, advice });
        self.validate_listeners()?;
        if !self.peer_urls.is_empty()
            && let Err(advice) = self.parse_urls(&self.peer_urls)
        {
            return wrong("peer_urls", advice);
        }
        let is_too_old = self.server_version.cmp_minor(&Version::MIN_CLUSTER) == Ordering::Less;
        if is_too_old || !self.server_version.supports_streams() {
            let cause =
                if is_too_old { "etcd members refuse older releases" } else { "there is no such release" };
            let given = &self.server_version;
            return wrong(
                "server_version",
                format!("{cause}: give one from 3.0.0 to 3.8.0, as 3.5.0, not {given}"),
            );
        }
        self.validate_times()?;
        let (setting, advice) = if self.id == MemberId(0) {
            ("id", "0 is not a valid id: give this member's own id")
        } else if self.cluster_id == ClusterId(0) {
            ("cluster_id", "0 is not a valid id: give the id that all members share")
        } else if !self.compression.is_off() && !compression::IS_BUILT {
            ("compression", "this build cannot compress: turn on the cargo feature `zstd`")
        } else if !(0.001..=1_000.0).contains(&self.dial_frequency) {
            ("dial_frequency", "give dials per second, from 0.001 to 1,000; etcd uses 10")
        } else if !(1..=1 << 20).contains(&self.lane_messages_max) {
            ("lane_messages_max", "give 1 to 1,048,576 messages; etcd uses 4,096")
        } else if self.lane_bytes_max < 1 << 10 {
            ("lane_bytes_max", "give at least 1,024 bytes; the default is 64 MiB")
        } else if !(1..=1 << 20).contains(&self.pipeline_messages_max) {
            ("pipeline_messages_max", "give 1 to 1,048,576 messages; etcd uses 64")
        } else if self.handshakes_max == 0 {
            ("handshakes_max", "0 would reject every connection; the default is 256")
        } else if self.handshakes_per_address_max == 0 {
            ("handshakes_per_address_max", "0 would reject every connection; the default is 32")
        } else if !(64 << 10..=2 << 30).contains(&self.frames.frame_bytes_max) {
            ("frames.frame_bytes_max", "give 64 KiB to 2 GiB; etcd uses 512 MiB")
        } else if self.route_body_bytes_max > 64 << 20 {
            ("route_body_bytes_max", "give at most 64 MiB; the default is 1 MiB")
        } else if self.frames.entries_max == 0 {
            ("frames.entries_max", "0 would reject every entry; the default is 2^20")
        } else if self.file_bytes_per_second_max.is_some_and(|rate| rate < SNAPSHOT_RATE_MIN) {
            ("file_bytes_per_second_max", "give at least 65,536 bytes a second, or none")
        } else if self.snapshot_bytes_max == 0 {
            ("snapshot_bytes_max", "0 would reject every snapshot; the default is 16 GiB")
        } else {
            return Ok(());
        };
        wrong(setting, advice.to_owned())
    }

    /// Which connections may lack TLS.
    #[must_use]
    pub const fn plaintext(&self) -> Plaintext {
        Plaintext::new(self.tls.is_some(), self.allow_plaintext)
    }

    /// True if `listen` accepts only TLS connections.
    pub(crate) fn is_listen_secure(&self) -> bool {
        self.listen_tls || self.plaintext() == Plaintext::Never
    }

    /// Parses the URLs of a member, and refuses those that need TLS and lack it.
    pub(crate) fn parse_urls<S: AsRef<str>>(
        &self,
        urls: impl IntoIterator<Item = S>,
    ) -> Result<PeerUrls, String> {
        let urls = PeerUrls::parse(urls).map_err(|error| error.to_string())?;
        for url in urls.as_slice() {
            self.plaintext().check_url(url).map_err(|error| format!("{url}: {error}"))?;
        }
        Ok(urls)
    }

    /// Refuses a listener that would let in a program without the cluster's secret or certificate.
    fn validate_listeners(&self) -> Result<(), ConfigError> {
        let wrong = |advice: &str| Err(ConfigError { setting: "tls", advice: advice.to_owned() });
        if self.listen_tls && self.tls.is_none() {
            return wrong("`listen_tls` needs a certificate: set `tls`");
        }
        if !self.is_listen_secure() {
            self.listen.check_without_tls("listen", self.plaintext())?;
        }
        for (listen, is_secure) in self.secure_listeners()? {
            if !is_secure {
                listen.check_without_tls("listen_urls", self.plaintext())?;
            }
        }
        let listens = !matches!(self.listen, Listen::Nowhere) || !self.listen_urls.is_empty();
        if listens && !self.allow_plaintext && self.tls.as_ref().is_some_and(Tls::admits_strangers) {
            return wrong(
                "a program without a certificate of this cluster could connect: set `trusted_ca_file`, or on a trusted \
                 network `allow_plaintext`",
            );
        }
        Ok(())
    }

    pub(crate) fn validate_for_engine(&self) -> Result<(), ConfigError> {
        self.validate()?;
        if !self.links {
            let advice = "the messages of an engine travel only on links: leave this on".to_owned();
            return Err(ConfigError { setting: "links", advice });
        }
        Ok(())
    }

    /// Refuses the settings for files that this kind of transport would ignore. `Inputs` has taken the rate for its own core.
    pub(crate) fn validate_files(&self, is_engine: bool) -> Result<(), ConfigError> {
        let wrong = |setting, advice: &str| Err(ConfigError { setting, advice: advice.to_owned() });
        if self.file_bytes_per_second_max.is_some() {
            return wrong(
                "file_bytes_per_second_max",
                "set `snapshot_bytes_per_second_max` of the cores instead",
            );
        }
        if self.file_folder.is_some() && !is_engine {
            return wrong(
                "file_folder",
                "only an engine takes files: implement `Raft::snapshot_sink` instead",
            );
        }
        Ok(())
    }

    /// How this member identifies itself in handshakes. Call [`Config::validate`] first.
    pub(crate) fn identity(&self) -> Identity {
        Identity {
            member: self.id,
            cluster: self.cluster_id,
            versions: Versions { server: self.server_version.clone(), min_cluster: Version::MIN_CLUSTER },
            peer_urls: PeerUrls::parse(&self.peer_urls).ok(),
            echoes: self.stream_round_trips,
        }
    }

    /// The time between two dials.
    pub(crate) fn dial_interval(&self) -> Duration {
        Duration::from_secs_f64(self.dial_frequency.recip())
    }

    /// The addresses of `listen_urls`, each with whether it uses TLS.
    pub(crate) fn secure_listeners(&self) -> Result<Vec<(Listen, bool)>, ConfigError> {
        let listen = |text: &String| {
            let wrong = |advice| ConfigError { setting: "listen_urls", advice };
            let url = PeerUrl::parse(text).map_err(|error| wrong(error.to_string()))?;
            let is_secure = url.scheme().is_secure();
            if is_secure && self.tls.is_none() {
                return Err(wrong(format!("{url} needs a certificate: set `tls`")));
            }
            Ok((Listen::at(&url).map_err(|error| wrong(error.advice))?, is_secure))
        };
        self.listen_urls.iter().map(listen).collect()
    }

    fn validate_times(&self) -> Result<(), ConfigError> {
        let times = [
            ("heartbeat_interval", self.heartbeat_interval),
            ("read_timeout", self.read_timeout),
            ("write_timeout", self.write_timeout),
            ("dial_timeout", self.dial_timeout),
            ("post_timeout", self.post_timeout),
            ("snapshot_stall_timeout", self.snapshot_stall_timeout),
            ("route_timeout", self.route_timeout),
            ("probe_interval", self.probe_interval.unwrap_or(PROBE_INTERVAL)),
        ];
        times.into_iter().try_for_each(|(setting, time)| check_time(setting, time))?;
        if self.snapshot_resume_time > TIMEOUT_MAX {
            let advice = format!("{:?} is out of range: give up to 1 h", self.snapshot_resume_time);
            return Err(ConfigError { setting: "snapshot_resume_time", advice });
        }
        if self.heartbeat_interval * 2 > self.read_timeout {
            let advice = "must be at most half of read_timeout, or one late heartbeat closes a stream; etcd uses a third";
            return Err(ConfigError { setting: "heartbeat_interval", advice: advice.to_owned() });
        }
        Ok(())
    }
}

pub(crate) fn check_time(setting: &'static str, time: Duration) -> Result<(), ConfigError> {
    if (TIMEOUT_MIN..=TIMEOUT_MAX).contains(&time) {
        return Ok(());
    }
    Err(ConfigError { setting, advice: format!("{time:?} is out of range: give 200 ms to 1 h") })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refused(change: impl FnOnce(&mut Config)) -> &'static str {
        let mut config = Config::new(1, 2);
        change(&mut config);
        config.validate().expect_err("refused").setting
    }

    #[test]
    fn defaults_are_valid() {
        assert_eq!(Config::new(1, 2).validate(), Ok(()));
    }

    #[test]
    fn listen_accepts_peer_urls() {
        let listen = |url: &str| Listen::url(url).expect("a valid URL");
        assert!(
            matches!(listen(" http://[::1]:2380"), Listen::Address(at) if at == "[::1]:2380".parse().expect("one"))
        );
        assert!(matches!(listen("http://10.0.0.1:1"), Listen::Address(at) if at.port() == 1));
        let localhost = SocketAddr::from(([127, 0, 0, 1], 2380));
        assert!(matches!(listen("http://localhost:2380"), Listen::Address(at) if at == localhost));
        assert!(matches!(listen("unix://localhost:2380"), Listen::Unix(path) if path == *"localhost:2380"));
        assert!(matches!(listen("unix:///run/m.sock"), Listen::Unix(path) if path == *"/run/m.sock"));
        let Listen::Address(SocketAddr::V6(linked)) = listen("http://[fe80::1%25lo]:2380") else {
            panic!("IPv6")
        };
        assert!(linked.ip().to_string() == "fe80::1" && linked.port() == 2380 && linked.scope_id() > 0);
        let unknown = Listen::url("http://[fe80::1%25none]:2380").expect_err("no such interface").to_string();
        assert!(unknown.contains("a network interface of this machine"), "{unknown}");
        for url in ["https://10.0.0.1:1", "unixs://a", "http://a:1", "a:1"] {
            assert_eq!(Listen::url(url).expect_err(url).setting, "listen");
        }
    }

    #[test]
    fn invalid_settings_are_named() {
        assert_eq!(refused(|c| c.id = MemberId(0)), "id");
        assert_eq!(refused(|c| c.cluster_id = ClusterId(0)), "cluster_id");
        assert_eq!(refused(|c| c.peer_urls = vec!["ftp://x:1".into()]), "peer_urls");
        assert_eq!(refused(|c| c.server_version = Version::new(4, 0, 0)), "server_version");
        for minor in 1..=3 {
            assert_eq!(refused(|c| c.server_version = Version::new(2, minor, 0)), "server_version");
        }
        assert_eq!(refused(|c| c.read_timeout = Duration::ZERO), "read_timeout");
        assert_eq!(refused(|c| c.dial_timeout = Duration::MAX), "dial_timeout");
        assert_eq!(refused(|c| c.heartbeat_interval = Duration::from_secs(4)), "heartbeat_interval");
        assert_eq!(refused(|c| c.dial_frequency = -1.0), "dial_frequency");
        assert_eq!(refused(|c| c.dial_frequency = f64::NAN), "dial_frequency");
        assert_eq!(refused(|c| c.dial_frequency = 1e-30), "dial_frequency");
        assert_eq!(refused(|c| c.lane_messages_max = 0), "lane_messages_max");
        assert_eq!(refused(|c| c.lane_bytes_max = 1), "lane_bytes_max");
        assert_eq!(refused(|c| c.pipeline_messages_max = 0), "pipeline_messages_max");
        assert_eq!(refused(|c| c.post_timeout = Duration::ZERO), "post_timeout");
        assert_eq!(refused(|c| c.handshakes_max = 0), "handshakes_max");
        assert_eq!(refused(|c| c.handshakes_per_address_max = 0), "handshakes_per_address_max");
        assert_eq!(refused(|c| c.frames.frame_bytes_max = 1), "frames.frame_bytes_max");
        assert_eq!(refused(|c| c.frames.entries_max = 0), "frames.entries_max");
        assert_eq!(refused(|c| c.snapshot_bytes_max = 0), "snapshot_bytes_max");
        assert_eq!(refused(|c| c.snapshot_stall_timeout = Duration::ZERO), "snapshot_stall_timeout");
        assert_eq!(refused(|c| c.snapshot_resume_time = Duration::MAX), "snapshot_resume_time");
        assert_eq!(refused(|c| c.probe_interval = Some(Duration::ZERO)), "probe_interval");
        assert_eq!(refused(|c| c.route_timeout = Duration::ZERO), "route_timeout");
        assert_eq!(refused(|c| c.route_body_bytes_max = usize::MAX), "route_body_bytes_max");
    }
}
