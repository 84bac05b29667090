//! The settings, from the environment. README.md lists them.

use std::env;
use std::fmt::Display;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

use raftring_member::{Config, Failure, Layout};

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
        // `with_env` reads the token, the certificates, the zone and the leader priority.
        let mut config = Config::new(name, url, [members]).with_env()?;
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

fn required<T: FromStr<Err: Display>>(setting: &'static str) -> Result<T, Failure> {
    optional(setting)?.ok_or_else(|| Failure::Config { setting, advice: "set this variable".to_owned() })
}

fn optional<T: FromStr<Err: Display>>(setting: &'static str) -> Result<Option<T>, Failure> {
    let value = env::var_os(setting).unwrap_or_default();
    let invalid = |cause: &dyn Display| Failure::Config { setting, advice: format!("{value:?}: {cause}") };
    match value.to_str().map(str::trim) {
        None => Err(invalid(&"this is not UTF-8")),
        Some("") => Ok(None),
        Some(text) => text.parse().map(Some).map_err(|error| invalid(&error)),
    }
}
