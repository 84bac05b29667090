//! The settings, from the environment.

use std::env::{self, VarError};
use std::fmt::Display;
use std::io;
use std::net::{SocketAddr, ToSocketAddrs};
use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

use raftring_member::raftring::Tls;
use raftring_member::raftring::proto::peer_url::without_password;
use raftring_member::{Config, Failure};

use crate::{Result, wording};

pub(crate) const USAGE: &str = "usage: raftring-service                    runs a member
       raftring-service restore < BACKUP   fills the empty data directory of one member of a new cluster
       raftring-service --version

KV_CLUSTER               the name of the cluster
KV_DIR                   the data directory
KV_URL                   where the other members reach this one, such as https://10.0.0.1:2380
KV_MEMBERS               the URLs of the members, separated by commas

Optional:
KV_CLIENT_LISTEN         the address for clients (127.0.0.1:8080)
KV_ADMIN_LISTEN          the address for probes, metrics and administration (127.0.0.1:9090)
KV_PEER_LISTEN           the address for the other members, behind a NAT or a mapped port (that of KV_URL)
KV_ADMIN_TOKEN           the bearer token for /admin/, of 16 characters or more (none: these routes are off)
KV_TLS_DIR               a directory with tls.crt, tls.key and ca.crt, for https:// between members
KV_VOTES                 false for a read replica (true)
KV_DRAIN_MS              how long /readyz fails after SIGTERM before the client port closes (0)
KV_TIMEOUT_MS            how long a request waits for the cluster (5000)
KV_ELECTION_TIMEOUT_MS   the election timeout (1000)
KV_LOG_BYTES             the bytes of writes between two checkpoints (67108864)
KV_HISTORY_BYTES         the most bytes of history for watches (no limit)
RAFTRING_SECRET_FILE     a file with the cluster's secret, for https:// without certificates
RAFTRING_PLAINTEXT       allow, for http:// beyond loopback on a trusted network
RAFTRING_TOKEN           the token for raftring-ctl at the peer port (none: its changes and backups need TLS)
RAFTRING_TOKEN_FILE      a file with that token";

const TOKEN_BYTES_MIN: usize = 16;

/// The history must have room for the largest change.
const HISTORY_BYTES_MIN: u64 = 1 << 20;

/// What a request may take beside its wait for the cluster.
const REQUEST_SLACK: Duration = Duration::from_secs(15);

pub(crate) struct Settings {
    pub(crate) dir: PathBuf,
    pub(crate) member: Config,
    pub(crate) client_listen: SocketAddr,
    pub(crate) admin_listen: SocketAddr,
    pub(crate) admin_token: Option<String>,
    pub(crate) drain: Duration,
    pub(crate) history_bytes: Option<u64>,
}

impl Settings {
    pub(crate) fn from_environment() -> Result<Self> {
        let names = env::vars_os().map(|(name, _)| name.to_string_lossy().into_owned());
        for name in unknown(&names.collect::<Vec<_>>()) {
            tracing::warn!("{name} is not a setting, and is ignored: --help lists the settings");
        }
        let name: String = required("KV_CLUSTER")?;
        let url: String = required("KV_URL")?;
        let member = Config::new(name, url, [required::<String>("KV_MEMBERS")?]);
        // `with_env` reads RAFTRING_TOKEN. KV_ADMIN_TOKEN is separate: its port may be more private than the peer port.
        let mut member = member.with_vocabulary(wording::vocabulary).log_to_tracing().with_env()?;
        if let Some(dir) = optional::<PathBuf>("KV_TLS_DIR")? {
            member.tls = Some(Tls::new(dir.join("tls.crt"), dir.join("tls.key"), dir.join("ca.crt")));
        }
        member.listen = address("KV_PEER_LISTEN")?;
        member.votes = optional("KV_VOTES")?.unwrap_or(member.votes);
        member.log_bytes = optional("KV_LOG_BYTES")?.unwrap_or(member.log_bytes);
        member.timeout = optional("KV_TIMEOUT_MS")?.map_or(member.timeout, Duration::from_millis);
        member.election_timeout =
            optional("KV_ELECTION_TIMEOUT_MS")?.map_or(member.election_timeout, Duration::from_millis);
        let admin_token = optional::<String>("KV_ADMIN_TOKEN")?;
        if admin_token.as_ref().is_some_and(|token| token.len() < TOKEN_BYTES_MIN) {
            return Err(wrong("KV_ADMIN_TOKEN", format!("give {TOKEN_BYTES_MIN} characters or more")).into());
        }
        let history_bytes = optional::<u64>("KV_HISTORY_BYTES")?;
        if history_bytes.is_some_and(|bytes| bytes < HISTORY_BYTES_MIN) {
            return Err(wrong("KV_HISTORY_BYTES", format!("give {HISTORY_BYTES_MIN} or more")).into());
        }
        Ok(Self {
            dir: required("KV_DIR")?,
            member,
            client_listen: address("KV_CLIENT_LISTEN")?.unwrap_or_else(|| ([127, 0, 0, 1], 8080).into()),
            admin_listen: address("KV_ADMIN_LISTEN")?.unwrap_or_else(|| ([127, 0, 0, 1], 9090).into()),
            admin_token,
            drain: Duration::from_millis(optional("KV_DRAIN_MS")?.unwrap_or(0)),
            history_bytes,
        })
    }

    /// The time for a request of a client, with its body.
    pub(crate) const fn request_timeout(&self) -> Duration {
        self.member.timeout.saturating_add(REQUEST_SLACK)
    }
}

/// The variables that begin like settings, and are not in [`USAGE`].
fn unknown(names: &[String]) -> impl Iterator<Item = &String> {
    // Kubernetes sets variables for each Service of the namespace, such as KV_SERVICE_HOST and KV_PORT_8080_TCP for `kv`.
    let is_of_kubernetes = |name: &str| {
        let services = names.iter().filter_map(|name| name.strip_suffix("SERVICE_HOST"));
        let mut rests = services.filter_map(|service| name.strip_prefix(service));
        rests.any(|rest| matches!(rest.split('_').next(), Some("SERVICE" | "PORT")))
    };
    let is_setting = |name: &str| USAGE.split_whitespace().any(|word| word == name);
    names.iter().filter(move |name| name.starts_with("KV_") && !is_setting(name) && !is_of_kubernetes(name))
}

/// Of the addresses of a host name it prefers IPv4, as members do for `localhost`.
fn address(name: &'static str) -> Result<Option<SocketAddr>> {
    let Some(text) = optional::<String>(name)? else { return Ok(None) };
    let shown = without_password(&text);
    let advice = "give a host of this machine and a port, such as 127.0.0.1:8080";
    match text.to_socket_addrs() {
        Ok(found) => {
            Ok(Some(found.min_by_key(SocketAddr::is_ipv6).ok_or_else(|| format!("{name}: {advice}"))?))
        }
        Err(error) if error.kind() == io::ErrorKind::InvalidInput => {
            Err(wrong(name, format!("{shown}: {error}; {advice}")).into())
        }
        // The name may resolve at the next start.
        Err(error) => Err(format!("{name}: {shown}: {error}; {advice}").into()),
    }
}

fn required<T: FromStr<Err: Display>>(name: &'static str) -> Result<T, Failure> {
    optional(name)?.ok_or_else(|| wrong(name, "it is not set; --help lists the settings"))
}

fn optional<T: FromStr<Err: Display>>(name: &'static str) -> Result<Option<T>, Failure> {
    match env::var(name).as_deref().map(str::trim) {
        Ok("") => Err(wrong(name, "it is empty")),
        Ok(text) => Ok(Some(text.parse().map_err(|error| wrong(name, error))?)),
        Err(VarError::NotPresent) => Ok(None),
        Err(VarError::NotUnicode(_)) => Err(wrong(name, "it is not UTF-8")),
    }
}

/// The exit code of this failure keeps systemd from restarting the service.
fn wrong(setting: &'static str, advice: impl Display) -> Failure {
    Failure::Config { setting, advice: advice.to_string() }
}
