//! The settings, from the environment.

use std::env;
use std::fmt::Display;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

use raftring_member::raftring::proto::peer_url::without_password;
use raftring_member::{Config, Failure, Layout};

use crate::messages::VERSION_OF_EXPIRE;

pub(crate) const HELP: &str = "\
A member of a linearizable store that speaks the Redis protocol. It takes its settings from the environment.

KV_CLUSTER        the name of the cluster
KV_DIR            the data directory
KV_URL            where the other members reach this one, such as https://10.0.0.1:2380
KV_MEMBERS        the URLs of the initial members, separated by commas. A later member lists any that run
KV_CLIENT_LISTEN  the IP address and port for clients; by default 127.0.0.1:6379
KV_SHARDS         the number of shards, which never changes; by default 64
KV_TIMEOUT_MS     the timeout of a call; by default 5000. A write is repeated for six times as long
KV_DRAIN_MS       how long the member still accepts clients after SIGTERM; by default 0

RAFTRING_SECRET_FILE                          a file with the cluster's secret, from `openssl rand -hex 32`
RAFTRING_CERT, RAFTRING_KEY, RAFTRING_CACERT  in its place, the files for TLS with certificates
RAFTRING_PLAINTEXT=allow                      allows http:// beyond loopback, on a trusted network
RAFTRING_TOKEN or RAFTRING_TOKEN_FILE         without TLS, the token with which raftring-ctl may make changes
RAFTRING_ZONE, RAFTRING_LEADER_PRIORITY       the member's zone, and its priority as a leader from 0 to 255
";

const REPLICAS: u8 = 3;
const SHARDS: u16 = 64;
const CLIENT_LISTEN: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 6379);

pub(crate) struct Settings {
    pub(crate) dir: PathBuf,
    pub(crate) config: Config,
    pub(crate) layout: Layout,
    pub(crate) client_listen: SocketAddr,
    /// How long a stopping member still accepts clients.
    pub(crate) drain: Duration,
}

impl Settings {
    pub(crate) fn from_environment() -> Result<Self, Failure> {
        let name: String = required("KV_CLUSTER")?;
        let url: String = required("KV_URL")?;
        let members: String = required("KV_MEMBERS")?;
        // `with_env` reads the secret or the certificates, the token, the zone and the leader priority.
        let mut config = Config::new(name, url, [members]).with_vocabulary(vocabulary).with_env()?;
        config.app_version = VERSION_OF_EXPIRE;
        config.timeout = optional("KV_TIMEOUT_MS")?.map_or(config.timeout, Duration::from_millis);
        Ok(Self {
            dir: required("KV_DIR")?,
            config,
            layout: Layout::spread(optional("KV_SHARDS")?.unwrap_or(SHARDS), REPLICAS),
            client_listen: optional("KV_CLIENT_LISTEN")?.unwrap_or(CLIENT_LISTEN),
            drain: Duration::from_millis(optional("KV_DRAIN_MS")?.unwrap_or(0)),
        })
    }
}

/// Names the library's settings and calls as this program's operators know them.
pub(crate) fn vocabulary(name: &str) -> Option<&'static str> {
    Some(match name {
        "admin_token" => "RAFTRING_TOKEN",
        "allow_plaintext" => "RAFTRING_PLAINTEXT=allow",
        "dir" => "KV_DIR",
        "leader_priority" => "RAFTRING_LEADER_PRIORITY",
        "members" => "KV_MEMBERS",
        "name" => "KV_CLUSTER",
        "secret_file" => "RAFTRING_SECRET_FILE",
        "timeout" => "KV_TIMEOUT_MS",
        "cert_file" | "tls" => "RAFTRING_CERT",
        "key_file" => "RAFTRING_KEY",
        "trusted_ca_file" => "RAFTRING_CACERT",
        "url" => "KV_URL",
        "zone" => "RAFTRING_ZONE",
        "allow" => "`raftring-ctl allow`",
        "cancel_removal" => "`raftring-ctl cancel-removal`",
        _ => return None,
    })
}

fn required<T: FromStr<Err: Display>>(setting: &'static str) -> Result<T, Failure> {
    optional(setting)?.ok_or_else(|| Failure::Config { setting, advice: "set this variable".to_owned() })
}

fn optional<T: FromStr<Err: Display>>(setting: &'static str) -> Result<Option<T>, Failure> {
    let value = env::var_os(setting).unwrap_or_default();
    let shown = without_password(&value.to_string_lossy());
    let invalid = |cause: &dyn Display| Failure::Config { setting, advice: format!("{shown:?}: {cause}") };
    match value.to_str().map(str::trim) {
        None => Err(invalid(&"this is not UTF-8")),
        Some("") => Ok(None),
        Some(text) => text.parse().map(Some).map_err(|error| invalid(&error)),
    }
}
