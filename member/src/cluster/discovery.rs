//! How a member with an empty data directory finds its cluster. The member asks all other members of its list for their `Hello`.
//!
//! | the others | this member |
//! |---|---|
//! | one has a cluster | joins it |
//! | all are new, and have the same list | bootstraps a cluster if its URL is the lowest, and waits otherwise |
//! | some do not answer | waits |
//!
//! So a member that has lost its disk never bootstraps a second cluster beside the members of its list. A member that lists no
//! other member cannot ask, so its cluster must not grow.
//!
//! A cluster may also have members outside the list. Those members dial the URLs of their peers, and a recovered member announces
//! itself at the URLs of the former members. So a member listens before it bootstraps, and waits while it gets dials
//! or announcements.

use std::time::Duration;

use super::progress::{Patience, WAIT_MAX};
use crate::rules::Rule;
use crate::wire::hello::{Hello, Hellos, read_announcement};
use crate::wire::membership::Membership;
use crate::wire::version::check_app_version;
use crate::{Config, Failure, Place, url};

/// How long a member listens for members outside its list before it bootstraps a cluster. Those members dial at
/// least once a second.
const LISTEN_TIME: Duration = Duration::from_millis(1_200);

/// How long a bootstrap is put off after a member of an existing cluster has connected. That member dials again after 10 s.
const SILENCE_TIME: Duration = Duration::from_secs(12);

/// The time between two announcements at one URL, which is well below `LISTEN_TIME`.
pub(crate) const ANNOUNCE_INTERVAL: Duration = Duration::from_millis(250);

/// The next step of a member with an empty data directory.
#[derive(Debug, PartialEq)]
pub(crate) enum Decision {
    Bootstrap,
    /// Join the cluster of the member that has sent this `Hello`.
    Join(Hello),
    /// Ask again later. The text is the reason.
    Wait(String),
}

pub(crate) struct Discovery {
    config: Config,
    /// The end of the listening time, which never changes.
    listens_until: Duration,
    /// `SILENCE_TIME` after the last dial or announcement, which is after `listens_until`. Zero if there was none.
    silent_until: Duration,
    /// The URL of the last recovered member that has announced itself.
    recovered: Option<String>,
    /// Set when this member's URL leads to a member of a cluster, and cleared only when it leads to a new member. Otherwise a
    /// process with a copy of another member's settings would replace that member as soon as that member restarts. A URL that
    /// does not respond changes nothing, because behind a NAT a member may not reach its own URL.
    is_url_taken: bool,
    /// The URL of a member that was found running, and that has a pending change to this member's URL. The field is never
    /// cleared, because a join would replace that member as soon as it stops.
    mover: Option<String>,
    patience: Patience,
}

impl Discovery {
    /// `listens` may be false only if no earlier cluster can have had this member's URL.
    pub(crate) fn new(config: Config, listens: bool, now: Duration) -> Self {
        Self {
            config,
            listens_until: if listens && Rule::NewMemberListens.holds() { now + LISTEN_TIME } else { now },
            silent_until: Duration::ZERO,
            recovered: None,
            is_url_taken: false,
            mover: None,
            patience: Patience::new(WAIT_MAX, now),
        }
    }

    /// Puts the bootstrap off, because a member of an existing cluster has connected.
    pub(crate) fn note_dial(&mut self, now: Duration) {
        if Rule::BootstrapWaitsForSilence.holds() {
            self.silent_until = now + SILENCE_TIME;
        }
    }

    /// Handles the body of a POST, which may be the announcement of a recovered member.
    pub(crate) fn note_form(&mut self, form: &str, now: Duration) {
        if let Some(url) = read_announcement(form, &self.config.name) {
            self.recovered = Some(url.to_owned());
            self.note_dial(now);
        }
    }

    /// Returns where another member that owns this member's URL may run. The caller asks there, and passes the response to
    /// `note_doubted`.
    pub(crate) fn doubted_url(&self, answers: &Hellos) -> Option<String> {
        let Ok(Decision::Join(cluster)) = decide_by_list(&self.config, answers) else { return None };
        let mut members = cluster.members.keys().filter_map(|id| cluster.urls_of(*id));
        let owner = members.find(|member| member.has_url(&self.config.url)).map(|member| member.url);
        owner.or_else(|| self.is_url_taken.then(|| self.config.url.clone()))
    }

    pub(crate) fn note_doubted(&mut self, hello: &Hello) {
        let sender_id = hello.members.iter().find(|(_, url)| **url == hello.url).map(|(id, _)| *id);
        let sender = sender_id.and_then(|id| hello.urls_of(id));
        if hello.url == self.config.url {
            self.is_url_taken = hello.cluster != 0 && Rule::TakenUrlIsNotUsed.holds();
        } else if sender.is_some_and(|sender| sender.has_url(&self.config.url)) {
            self.mover = Some(hello.url.clone());
        }
    }

    /// Decides after a round of questions to the other members of the list. Fails if the member has waited for too long.
    pub(crate) fn decide(&mut self, answers: &Hellos, now: Duration) -> Result<Decision, Failure> {
        let config = &self.config;
        let members_setting = config.vocabulary.name("members");
        let mut reason = match decide_by_list(config, answers)? {
            Decision::Join(_) if self.mover.is_some() => format!(
                "the member at {} is to move here with its data: stop both, and start this one with that member's directory",
                self.mover.as_deref().unwrap_or_default()
            ),
            Decision::Join(_) if self.is_url_taken => {
                format!(
                    "another member runs at {}, or did: give this one its own {}",
                    config.url,
                    config.vocabulary.name("url")
                )
            }
            Decision::Join(hello) => return check_reachable(config, &hello).map(|()| Decision::Join(hello)),
            Decision::Bootstrap if now < self.silent_until => {
                format!(
                    "members of an existing cluster connect to this URL: add them to {members_setting} to join it, or stop \
                     them to bootstrap a new one"
                )
            }
            Decision::Bootstrap if now < self.listens_until => {
                "it listens for members of an existing cluster, before it bootstraps a new one".to_owned()
            }
            Decision::Bootstrap => return Ok(Decision::Bootstrap),
            Decision::Wait(reason) => reason,
        };
        if let Some(url) = &self.recovered {
            reason = format!("the cluster was recovered at {url}: add it to {members_setting}");
        }
        self.patience.go_on(config, &reason, now)?;
        Ok(Decision::Wait(reason))
    }
}

/// Returns the URLs at which a running member announces itself. While a recovered member is alone, these are the URLs of the
/// former members.
pub(crate) fn announced_urls(membership: &Membership) -> &[String] {
    let announces = membership.members.len() == 1 && Rule::RecoveryIsAnnounced.holds();
    if announces { &membership.allowed } else { &[] }
}

/// Refuses a loopback URL in a cluster of other machines, whose leader would admit a member that it can never reach.
fn check_reachable(config: &Config, cluster: &Hello) -> Result<(), Failure> {
    let is_only_local = url::is_loopback(&config.url) && config.listen.is_none();
    if !is_only_local {
        return Ok(());
    }
    let Some(remote) = cluster.members.values().find(|member| url::is_remote(member)) else {
        return Ok(());
    };
    let advice = format!(
        "the member at {remote} cannot reach {}: give an address or a name of this machine",
        config.url
    );
    Err(Failure::Config { setting: "url", advice })
}

/// Implements the table at the top of this file.
fn decide_by_list(config: &Config, answers: &Hellos) -> Result<Decision, Failure> {
    let hellos = || answers.iter().filter_map(|(asked, answer)| Some((asked, answer.as_ref().ok()?)));
    for (asked, hello) in hellos() {
        if hello.needs > config.protocol {
            return Err(Failure::Format(format!("the member at {asked}, with protocol {},", hello.needs)));
        }
        if hello.name != config.name {
            return Err(Failure::OtherCluster {
                own: config.name.clone(),
                other: hello.name.clone(),
                place: Place::Member(asked.clone()),
            });
        }
        check_app_version(hello.app_version, config.app_version)?;
        if hello.cluster != 0 {
            config.check_shards(&format!("the member at {asked}"), hello.shards, hello.replicas)?;
        }
        // A response with this member's URL and no cluster is no conflict: it is this member's own, through a load balancer or
        // another host name.
        if hello.url == config.url && hello.cluster != 0 {
            let advice =
                format!("the member at {asked} calls itself {}, too: give each member one URL", hello.url);
            return Err(Failure::Config { setting: "members", advice });
        }
        if hello.listed == [&*hello.url] {
            let advice = format!(
                "the member at {asked} lists no other, and would bootstrap a second cluster if it lost its disk: add {} \
                 to its list, and restart both",
                config.url
            );
            return Err(Failure::Config { setting: "members", advice });
        }
    }
    let in_cluster = || hellos().filter(|(_, hello)| hello.cluster != 0 && !hello.members.is_empty());
    if let Some((first, hello)) = in_cluster().next() {
        return Ok(match in_cluster().find(|(_, other)| other.cluster != hello.cluster) {
            None => Decision::Join(hello.clone()),
            Some((second, _)) => Decision::Wait(format!(
                "{first} and {second} are in different clusters: stop the outdated one"
            )),
        });
    }
    if let Err(failure) = config.check_scheme() {
        // A silent member may have a cluster that is changing its URLs to https.
        let Some((asked, _)) = answers.iter().find(|(_, answer)| answer.is_err()) else {
            return Err(failure);
        };
        return Ok(Decision::Wait(format!(
            "{asked} does not answer, and a new cluster needs one scheme ({failure})"
        )));
    }
    if !config.votes {
        return Ok(Decision::Wait(
            "it is a read replica, and no member of its list has a cluster: start the voters".to_owned(),
        ));
    }
    let obstacle = answers.iter().find_map(|(asked, answer)| match answer {
        Err(error) if Rule::AllAreNew.holds() => Some(format!(
            "{asked} does not answer ({error}); if it has moved, correct {}",
            config.vocabulary.name("members")
        )),
        Ok(hello) if hello.url == config.url => Some(format!(
            "{asked} leads to this member itself: list each initial member by its own URL, once"
        )),
        Ok(hello) if hello.shards != u32::from(config.shards) => Some(format!(
            "{asked} has {} shards, and this member {}: give all initial members the same number",
            hello.shards, config.shards
        )),
        Ok(hello) if hello.replicas != u32::from(config.replicas) => Some(format!(
            "{asked} has another number of replicas: give all initial members the same `Layout`"
        )),
        Ok(hello) if hello.is_read_replica => {
            Some(format!("{asked} is a read replica: take it out of the list of initial members"))
        }
        Ok(hello) if hello.cluster != 0 => Some(format!(
            "{asked} is joining a cluster whose members do not answer: start these, or restart it"
        )),
        Ok(hello) if hello.listed != config.members && Rule::ListsAreEqual.holds() => {
            Some(format!("{asked} has the list {:?}: give all initial members the same one", hello.listed))
        }
        Ok(_) if *asked < config.url => {
            Some(format!("{asked} has not bootstrapped the cluster yet: see its log"))
        }
        _ => None,
    });
    Ok(obstacle.map_or(Decision::Bootstrap, Decision::Wait))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::hello::announcement;

    const URLS: [&str; 3] = ["http://a:1", "http://b:1", "http://c:1"];

    fn new(at: usize) -> Hello {
        Hello::of_new(&Config::new("shop", URLS[at], URLS))
    }

    fn member(at: usize, cluster: u64) -> Hello {
        Hello { cluster, members: [(7, URLS[at].to_owned())].into(), ..new(at) }
    }

    fn decide_at_a(b: Hello, c: Option<Hello>) -> String {
        let answers =
            [(URLS[1].to_owned(), Ok(b)), (URLS[2].to_owned(), c.ok_or_else(|| "refused".to_owned()))];
        format!("{:?}", decide_by_list(&config(0), &answers.into()))
    }

    #[test]
    fn each_obstacle_is_named() {
        let later = Hello::from_text("protocol 9\nneeds 9\nurl in another form\n").expect("a hello");
        for (decided, expected) in [
            (decide_at_a(new(1), Some(new(2))), "Bootstrap"),
            (decide_at_a(member(1, 5), None), "Join"),
            (decide_at_a(new(1), None), "http://c:1 does not answer (refused)"),
            (decide_at_a(member(1, 5), Some(member(2, 6))), "different clusters"),
            (decide_at_a(Hello { cluster: 5, ..new(1) }, Some(new(2))), "http://b:1 is joining"),
            (decide_at_a(Hello { listed: Vec::new(), ..new(1) }, Some(new(2))), "http://b:1 has the list"),
            (decide_at_a(Hello { listed: vec![URLS[1].into()], ..member(1, 5) }, None), "lists no other"),
            (decide_at_a(Hello { protocol: 9, ..member(1, 5) }, None), "Join"),
            (decide_at_a(later, None), "http://b:1, with protocol 9, has a format"),
            (
                decide_at_a(Hello { is_read_replica: true, ..new(1) }, Some(new(2))),
                "http://b:1 is a read replica",
            ),
            (decide_at_a(member(0, 5), None), "give each member one URL"),
            (decide_at_a(new(0), Some(new(2))), "http://b:1 leads to this member itself"),
            (decide_at_a(new(0), Some(member(2, 5))), "Join"),
        ] {
            assert!(decided.contains(expected), "{decided}");
        }
    }

    fn config(at: usize) -> Config {
        let mut config = Config::new("shop", URLS[at], URLS);
        config.logger = slog::Logger::root(slog::Discard, slog::o!());
        config
    }

    fn answers(b: Hello) -> Hellos {
        vec![(URLS[1].to_owned(), Ok(b)), (URLS[2].to_owned(), Ok(new(2)))]
    }

    #[track_caller]
    fn assert_among_new(discovery: &mut Discovery, now: Duration, expected: &str) {
        let decided = format!("{:?}", discovery.decide(&answers(new(1)), now));
        assert!(decided.contains(expected), "{decided}");
    }

    const MS: Duration = Duration::from_millis(1);

    #[test]
    fn a_bootstrap_waits_for_the_listening_time_and_for_silence_after_each_dial() {
        assert_among_new(&mut Discovery::new(config(0), false, MS), MS, "Bootstrap");
        let mut discovery = Discovery::new(config(0), true, MS);
        assert_among_new(&mut discovery, LISTEN_TIME, "it listens");
        assert_among_new(&mut discovery, LISTEN_TIME + MS, "Bootstrap");
        for dialed in [LISTEN_TIME, SILENCE_TIME] {
            discovery.note_dial(dialed);
            assert_among_new(&mut discovery, dialed + SILENCE_TIME - MS, "connect to this URL");
        }
        assert_among_new(&mut discovery, 2 * SILENCE_TIME, "Bootstrap");
        discovery.note_dial(WAIT_MAX);
        assert_among_new(&mut discovery, WAIT_MAX + MS, "has not joined its cluster: members of an existing");
    }

    #[test]
    fn an_obstacle_names_settings_in_the_words_of_the_application() {
        let mut discovery = Discovery::new(config(0).with_vocabulary(|_| Some("--peers")), false, MS);
        discovery.note_dial(MS);
        assert_among_new(&mut discovery, MS, "add them to --peers to join it");
    }

    #[test]
    fn only_an_announcement_of_the_same_name_delays_a_bootstrap() {
        let mut discovery = Discovery::new(config(0), false, MS);
        for (name, expected) in [("bank", "Bootstrap"), ("shop", "recovered at http://d:1")] {
            discovery.note_form(&announcement(&Config::new(name, "http://d:1", URLS)), MS);
            assert_among_new(&mut discovery, SILENCE_TIME, expected);
        }
    }

    #[test]
    fn a_url_stays_taken_until_it_leads_to_a_new_member() {
        let mut discovery = Discovery::new(config(0), true, MS);
        let without_it = answers(member(1, 5));
        let with_it = answers(Hello { members: member(0, 5).members, ..member(1, 5) });
        assert_eq!(discovery.doubted_url(&without_it), None);
        for (answers, at_own_url, joins) in [
            (&with_it, None, true),
            (&with_it, Some(member(0, 5)), false),
            (&without_it, None, false),
            (&without_it, Some(new(1)), false),
            (&without_it, Some(new(0)), true),
        ] {
            assert_eq!(discovery.doubted_url(answers), Some(config(0).url));
            if let Some(hello) = &at_own_url {
                discovery.note_doubted(hello);
            }
            let decided = discovery.decide(answers, MS).expect("a decision");
            assert_eq!(matches!(decided, Decision::Join(_)), joins, "{decided:?}");
        }
    }

    #[test]
    fn a_loopback_url_is_refused_only_in_a_cluster_of_other_machines() {
        for (own, other, is_refused) in [
            ("http://127.0.0.1:1", "http://192.0.2.1:1", true),
            ("http://127.0.0.1:1", "http://127.0.0.2:1", false),
            ("http://192.0.2.2:1", "http://192.0.2.1:1", false),
        ] {
            let config = Config::new("shop", own, [other]);
            let mut cluster = Hello::of_new(&config);
            cluster.members.insert(1, other.to_owned());
            assert_eq!(check_reachable(&config, &cluster).is_err(), is_refused, "{own} and {other}");
        }
    }
}
