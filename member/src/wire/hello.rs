//! What members exchange over HTTP at `/member`: hellos, requests to join, announcements and notices.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use super::membership::{MemberInfo, Membership};
use super::version::{FIRST_PROTOCOL, SHARDS_OFFSET};
use crate::limits::PROTOCOL;
use crate::{Config, MEMBERS_MAX, url};

/// The path at which a member serves its [`Hello`]. A member that wants to join posts a form there.
pub(crate) const HELLO_PATH: &str = "/member";

/// The largest text of a hello, which has at most three URLs for each member.
pub(crate) const HELLO_BYTES_MAX: usize = 64 << 10;

/// Who a member is. The manifest stores the identity, and only a URL change, a restore or a recovery changes it.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Identity {
    #[prost(string, tag = "1")]
    pub(crate) name: String,
    #[prost(string, tag = "2")]
    pub(crate) url: String,
    #[prost(fixed64, tag = "3")]
    pub(crate) cluster: u64,
    #[prost(fixed64, tag = "4")]
    pub(crate) id: u64,
    /// [`MemberInfo::moves`] in the membership that gave the member its `url`. Only a later `Arrival` takes that URL away.
    #[prost(uint64, tag = "5")]
    pub(crate) moves: u64,
    /// The number of shards in the cluster, or 0 for a `Member`. The number never changes.
    #[prost(uint32, tag = "6")]
    pub(crate) shards: u32,
    /// In the replica of a shard, the shard's number. `id` is then the replica's id, and `url` only names the hosting member in
    /// log lines and errors.
    #[prost(uint32, optional, tag = "7")]
    pub(crate) shard: Option<u32>,
    /// The replication factor of spread shards, or 0. The factor never changes.
    #[prost(uint32, tag = "8")]
    pub(crate) replicas: u32,
}

impl Identity {
    pub(crate) fn new(config: &Config, cluster: u64, id: u64) -> Self {
        Self {
            name: config.name.clone(),
            url: config.url.clone(),
            cluster,
            id,
            moves: 0,
            shards: config.shards.into(),
            shard: None,
            replicas: config.replicas.into(),
        }
    }
}

/// What a member says about itself. The text has one line for each fact; unknown lines from later releases are ignored.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Hello {
    /// The highest protocol version that the sender speaks.
    pub(crate) protocol: u32,
    /// The lowest protocol version that the sender or its cluster accepts.
    pub(crate) needs: u32,
    /// The version of the application to which the sender's cluster has switched.
    pub(crate) app_version: u32,
    pub(crate) name: String,
    pub(crate) url: String,
    /// The id of the sender's cluster, or 0 while the sender is new.
    pub(crate) cluster: u64,
    /// The sender's `Config::members`.
    pub(crate) listed: Vec<String>,
    /// True if the sender is a read replica.
    pub(crate) is_read_replica: bool,
    /// The sender's [`Identity::shards`].
    pub(crate) shards: u32,
    /// The sender's [`Identity::replicas`].
    pub(crate) replicas: u32,
    /// The URLs of the cluster's members, by id.
    pub(crate) members: BTreeMap<u64, String>,
    /// The `moves`, `arrived_at` and `moving_to` of each member that has had a URL change: see [`MemberInfo`].
    pub(crate) moves: BTreeMap<u64, (u64, u64, Option<String>)>,
    /// A random number of the sender's process, by which a member recognises its own hello.
    pub(crate) process: Option<u64>,
}

/// Each URL that was asked, with its response or its error.
pub(crate) type Hellos = Vec<(String, Result<Hello, String>)>;

impl Hello {
    pub(crate) fn of_new(config: &Config) -> Self {
        Self {
            protocol: config.protocol,
            needs: FIRST_PROTOCOL,
            name: config.name.clone(),
            url: config.url.clone(),
            listed: config.members.clone(),
            is_read_replica: !config.votes,
            shards: config.shards.into(),
            replicas: config.replicas.into(),
            ..Self::default()
        }
    }

    pub(crate) fn of_member(config: &Config, identity: &Identity, membership: &Membership) -> Self {
        let members = membership.members.iter().map(|(id, member)| (*id, member.url.clone())).collect();
        let moved = membership.members.iter().filter(|(_, member)| member.moves > 0);
        let moves = moved.map(|(id, it)| (*id, (it.moves, it.arrived_at, it.moving_to.clone()))).collect();
        Self {
            cluster: identity.cluster,
            needs: membership.protocol(),
            app_version: membership.app_version,
            members,
            moves,
            ..Self::of_new(config)
        }
    }

    /// True if the sender has a cluster, and runs a release before 0.9.0. Each later release names its process then.
    pub(crate) const fn is_outdated(&self) -> bool {
        self.cluster != 0 && self.process.is_none()
    }

    /// The URLs of a member, as far as the sender knows.
    pub(crate) fn urls_of(&self, id: u64) -> Option<MemberInfo> {
        let (moves, arrived_at, moving_to) = self.moves.get(&id).cloned().unwrap_or_default();
        Some(MemberInfo {
            url: self.members.get(&id)?.clone(),
            moving_to,
            moves,
            arrived_at,
            ..MemberInfo::default()
        })
    }

    pub(crate) fn to_text(&self) -> String {
        let Self { protocol, needs, name, url, cluster, shards, .. } = self;
        let mut text = String::new();
        let mut needs = *needs;
        if *shards > 0 {
            let _ = writeln!(text, "shards {shards}");
            needs += SHARDS_OFFSET;
        }
        let _ =
            write!(text, "protocol {protocol}\nneeds {needs}\nname {name}\nurl {url}\ncluster {cluster:x}\n");
        if self.replicas > 0 {
            let _ = writeln!(text, "replicas {}", self.replicas);
        }
        if self.app_version > 0 {
            let _ = writeln!(text, "app {}", self.app_version);
        }
        if self.is_read_replica {
            text += "votes no\n";
        }
        if let Some(process) = self.process {
            let _ = writeln!(text, "process {process:x}");
        }
        for url in &self.listed {
            let _ = writeln!(text, "listed {url}");
        }
        for (id, url) in &self.members {
            let _ = writeln!(text, "member {id:x} {url}");
        }
        for (id, (moves, arrived_at, moving_to)) in &self.moves {
            let _ = writeln!(
                text,
                "moves {id:x} {moves:x} {arrived_at:x} {}",
                moving_to.as_deref().unwrap_or("-")
            );
        }
        text
    }

    pub(crate) fn from_text(text: &str) -> Option<Self> {
        let number = |text| u64::from_str_radix(text, 16).ok();
        let normal = |text: &str| url::is_normal(text).then(|| text.to_owned());
        let mut hello = Self::default();
        let mut cluster = None;
        for line in text.lines() {
            match line.split_once(' ') {
                Some(("protocol", version)) => hello.protocol = version.parse().ok()?,
                Some(("needs", version)) => {
                    let offset = if hello.shards > 0 { SHARDS_OFFSET } else { 0 };
                    hello.needs = version.parse::<u32>().ok()?.checked_sub(offset)?;
                    if hello.needs > PROTOCOL {
                        // The other lines may have another meaning in that later protocol.
                        return Some(hello);
                    }
                }
                Some(("shards", count)) => hello.shards = count.parse().ok()?,
                Some(("replicas", count)) => hello.replicas = count.parse().ok()?,
                Some(("app", version)) => hello.app_version = version.parse().ok()?,
                Some(("name", name)) => hello.name = name.to_owned(),
                Some(("url", url)) => hello.url = normal(url)?,
                Some(("votes", "no")) => hello.is_read_replica = true,
                Some(("process", process)) => hello.process = number(process),
                Some(("cluster", id)) => cluster = number(id),
                Some(("listed", url)) => hello.listed.push(normal(url)?),
                Some(("member", member)) => {
                    let (id, url) = member.split_once(' ')?;
                    hello.members.insert(number(id)?, normal(url)?);
                }
                Some(("moves", moves)) => {
                    let [id, count, arrived_at, to] = moves.split(' ').collect::<Vec<_>>()[..] else {
                        return None;
                    };
                    let moving_to = if to == "-" { None } else { Some(normal(to)?) };
                    hello.moves.insert(number(id)?, (number(count)?, number(arrived_at)?, moving_to));
                }
                _ => {}
            }
        }
        hello.cluster = cluster?;
        (!hello.url.is_empty() && hello.members.len().max(hello.listed.len()) <= MEMBERS_MAX).then_some(hello)
    }
}

/// A member that asks to join.
#[derive(Debug, PartialEq)]
pub(crate) struct Joiner {
    pub(crate) id: u64,
    pub(crate) url: String,
    pub(crate) protocol: u32,
    pub(crate) app_version: u16,
    pub(crate) votes: bool,
}

impl Joiner {
    pub(crate) fn new(config: &Config, id: u64) -> Self {
        Self {
            id,
            url: config.url.clone(),
            protocol: config.protocol,
            app_version: config.app_version,
            votes: config.votes,
        }
    }
}

/// Returns the request to join, which a new member posts until it has received a snapshot.
pub(crate) fn join_form(config: &Config, identity: &Identity) -> String {
    let Joiner { id, url, protocol, app_version, votes } = Joiner::new(config, identity.id);
    let key = if votes { "join" } else { "replica" };
    let app = if app_version > 0 { format!("&app={app_version}") } else { String::new() };
    format!("{key}={:x}&protocol={protocol}{app}&id={id:x}&url={url}", identity.cluster)
}

/// Returns the member that wants to join this cluster. Fields of later releases are ignored.
pub(crate) fn read_join_form(form: &str, cluster: u64) -> Option<Joiner> {
    let number = |name| u64::from_str_radix(field(form, name)?, 16).ok();
    let protocol = field(form, "protocol=").map_or(Some(FIRST_PROTOCOL), |version| version.parse().ok())?;
    let app_version = field(form, "app=").map_or(Some(0), |version| version.parse().ok())?;
    let votes = number("join=") == Some(cluster);
    let joiner =
        Joiner { id: number("id=")?, url: field(form, "url=")?.to_owned(), protocol, app_version, votes };
    (votes || number("replica=") == Some(cluster)).then_some(joiner)
}

/// Returns the form that a recovered member posts to the URLs of the former members.
pub(crate) fn announcement(config: &Config) -> String {
    format!("name={}&recovered={}", config.name, config.url)
}

/// Returns the URL in an announcement, if it comes from a recovered member of the cluster with this name.
pub(crate) fn read_announcement<'a>(form: &'a str, name: &str) -> Option<&'a str> {
    field(form, "recovered=").filter(|url| url::is_normal(url) && field(form, "name=") == Some(name))
}

/// What a member posts to URLs at which the transport may have no connection.
#[derive(Debug, PartialEq)]
pub(crate) enum Notice {
    /// The member with this id was removed.
    Removed(u64),
    /// The sender has reached the member with this id at the new URL of that member's URL change.
    Reached(u64),
    /// The sender, at this URL, leads a cluster that was recovered from the receiver's.
    Superseded(String),
}

impl Notice {
    pub(crate) fn to_form(&self, sender: &Identity) -> String {
        match self {
            Self::Removed(id) => format!("cluster={:x}&removed={id:x}", sender.cluster),
            Self::Reached(id) => format!("cluster={:x}&reached={id:x}", sender.cluster),
            Self::Superseded(url) => {
                format!("cluster={:x}&name={}&superseded={url}", sender.cluster, sender.name)
            }
        }
    }

    /// Returns the notice, if it concerns this member.
    pub(crate) fn read(form: &str, own: &Identity) -> Option<Self> {
        let number = |name| u64::from_str_radix(field(form, name)?, 16).ok();
        if number("cluster=")? == own.cluster {
            let names_own_id = |name| number(name) == Some(own.id);
            if names_own_id("removed=") {
                return Some(Self::Removed(own.id));
            }
            return names_own_id("reached=").then_some(Self::Reached(own.id));
        }
        let url = field(form, "superseded=").filter(|url| url::is_normal(url))?;
        (field(form, "name=") == Some(&own.name)).then(|| Self::Superseded(url.to_owned()))
    }
}

fn field<'a>(form: &'a str, name: &str) -> Option<&'a str> {
    form.split('&').find_map(|field| field.strip_prefix(name))
}

#[cfg(test)]
mod tests {
    use super::*;

    const URLS: [&str; 3] = ["http://a:1", "http://b:1", "http://c:1"];

    fn new(at: usize) -> Hello {
        Hello::of_new(&Config::new("shop", URLS[at], URLS))
    }

    fn member(at: usize, cluster: u64) -> Hello {
        Hello { cluster, members: [(7, URLS[at].to_owned())].into(), ..new(at) }
    }

    #[test]
    fn only_a_form_for_this_cluster_is_a_request_to_join() {
        let joiner = read_join_form("join=1f&id=a&url=http://a:1&zone=north", 0x1f).expect("a request");
        assert_eq!((joiner.id, &*joiner.url, joiner.protocol), (10, "http://a:1", 1));
        for form in ["", "join=2f&id=a&url=http://a:1", "join=1f&id=&url=", "join=1f&id=a"] {
            assert_eq!(read_join_form(form, 0x1f), None);
        }
    }

    #[test]
    fn a_notice_concerns_one_member_or_a_former_cluster_of_the_same_name() {
        let member = |name: &str, cluster, id| Identity {
            name: name.into(),
            url: URLS[0].into(),
            cluster,
            id,
            ..Identity::default()
        };
        let sender = member("shop", 0xc1, 1);
        let superseded = Notice::Superseded(URLS[0].into());
        let forms = [Notice::Removed(0x1e).to_form(&sender), superseded.to_form(&sender)];
        assert_eq!(forms, ["cluster=c1&removed=1e", "cluster=c1&name=shop&superseded=http://a:1"]);
        let read = |own: Identity| forms.each_ref().map(|form| Notice::read(form, &own));
        assert_eq!(read(member("shop", 0xc1, 0x1e)), [Some(Notice::Removed(0x1e)), None]);
        assert_eq!(read(member("shop", 0xc2, 0x1e)), [None, Some(superseded)]);
        assert_eq!(
            [read(member("shop", 0xc1, 2)), read(member("bank", 0xc2, 2))],
            [[None, None], [None, None]]
        );
    }

    #[test]
    fn a_text_may_have_lines_of_later_releases_but_nothing_invalid() {
        for hello in [new(0), member(1, 5)] {
            assert_eq!(Hello::from_text(&(hello.to_text() + "zone north\n")), Some(hello.clone()));
            assert_eq!(Hello::from_text(&(hello.to_text() + "member 1 nowhere\n")), None);
        }
        assert_eq!(Hello::from_text("<html>"), None);
    }
}
