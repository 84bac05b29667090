//! The command `status`.

use std::time::{Duration, Instant, UNIX_EPOCH};

use indicatif::HumanBytes;
use raftring_member::Cure;
use raftring_member::ctl::{ClusterKind, Report};
use serde::Serialize;
use serde_json::json;

use crate::client::Client;
use crate::exit::{Exit, Problem};
use crate::findings::Findings;
use crate::output::{Output, date, escape, table};
use crate::shard_health::ShardHealth;
use crate::survey::{Survey, cluster_of};
use crate::{app_version, verdict, wait};

/// A certificate that expires within this time gets a note.
const EXPIRY_NOTICE: Duration = Duration::from_secs(14 * 24 * 3600);

/// Responses that have waited longer for a silent member are asked for again.
const AGE_MAX: Duration = Duration::from_millis(200);

pub(crate) const HEADINGS: [&str; 15] = [
    "URL",
    "ZONE",
    "PRIORITY",
    "ROLE",
    "REPLICAS",
    "LEADS",
    "STATE",
    "RELEASE",
    "APP",
    "APPLIED",
    "LAG",
    "SILENCE",
    "LOG",
    "ROOM",
    "CERT EXPIRES",
];

#[derive(Serialize)]
pub(crate) struct Row<'a> {
    pub(crate) url: &'a str,
    role: &'a str,
    responds: bool,
    error: Option<String>,
    release: Option<&'a str>,
    protocol: Option<u32>,
    lag: Option<u64>,
    silence_ms: Option<u64>,
    leaving: bool,
    moving_to: Option<&'a String>,
    /// What the member says itself.
    status: Option<&'a Report>,
    /// A member that does not respond has the zone that the others last knew.
    #[serde(skip)]
    zone: Option<&'a String>,
}

/// What `status` says besides its table.
pub(crate) struct Assessment {
    pub(crate) verdict: String,
    pub(crate) summary: Vec<String>,
    pub(crate) problems: Vec<String>,
    pub(crate) notes: Vec<String>,
}

impl Assessment {
    pub(crate) fn of(client: &Client, survey: &Survey) -> Self {
        let view = &survey.view;
        let rows = rows(survey);
        let mut problems = Vec::from_iter(rows.iter().filter_map(Row::problem));
        if view.leader.is_none() {
            problems.push("no member that responds knows a leader".to_owned());
        }
        let mut notes = Vec::new();
        let have_leaders = have_leaders(survey);
        if rows.iter().any(|row| !row.responds) {
            let advice = if have_leaders {
                "start each member that does not respond, or `remove` it if it is gone for good"
            } else {
                "start or reconnect the members that do not respond, with their data"
            };
            notes.push(advice.to_owned());
        }
        notes.extend(rows.iter().flat_map(|row| row.notes(view)));
        let shards = ShardHealth::of(survey);
        problems.extend(shards.iter().flat_map(ShardHealth::problems));
        notes.extend(shards.iter().flat_map(|shards| shards.notes(have_leaders)));
        let findings = Findings::of(survey);
        problems.extend(findings.problems());
        notes.extend(findings.notes());
        for endpoint in client.endpoints.iter().filter(|url| is_outside(survey, url)) {
            let problem = survey.answers[endpoint].as_ref().err();
            notes.extend(problem.map(|it| format!("endpoint {endpoint}: {}", it.message)));
        }

        let group = if shards.is_some() { "root group: " } else { "" };
        let mut summary =
            vec![format!("{}, {group}term {}, committed {}", cluster_of(view), view.term, view.committed)];
        summary.extend(app_version::summary(survey));
        summary.extend(shards.as_ref().map(ShardHealth::summary));
        summary.extend(view.spread().map(|_| answer("balanced", wait::balanced(survey))));
        summary.push(answer("can lose a voter", wait::can_lose_voter(survey)));
        summary.extend(findings.can_lose_zone().map(|result| answer("can lose a zone", result)));
        Self { verdict: verdict::of(survey, problems.len()), summary, problems, notes }
    }
}

/// Takes a survey none of whose responses has waited long for a silent member.
pub(crate) fn fresh_survey(client: &Client) -> Result<Survey, Problem> {
    let began = Instant::now();
    let survey = Survey::take(client)?;
    let mut survey = if began.elapsed() > AGE_MAX { survey.repeat(client)? } else { survey };
    if !have_leaders(&survey) {
        withdraw_removal(&mut survey.view);
    }
    Ok(survey)
}

/// True if the root group and all shards have leaders. Until then the dead members may be needed for a majority, so no removal is advised.
fn have_leaders(survey: &Survey) -> bool {
    survey.view.leader.is_some() && ShardHealth::of(survey).is_none_or(|shards| shards.down().is_empty())
}

/// The member that has named an obstacle to the replica moves does not know whether all shards have a majority.
fn withdraw_removal(view: &mut Report) {
    let obstacle = view.shards.as_mut().and_then(|shards| shards.spread.as_mut()?.obstacle.as_mut());
    let removal = json!(Cure::RemoveLostMembers);
    if let Some(obstacle) =
        obstacle.filter(|it| it.cure.as_array().is_some_and(|cure| cure.contains(&removal)))
    {
        obstacle.message = format!("{}: {}", obstacle.reason, Cure::StartMembers);
        obstacle.cure = json!([Cure::StartMembers]);
    }
}

fn is_outside(survey: &Survey, url: &String) -> bool {
    !survey.members().contains(url) && !survey.view.urls().any(|known| known == url)
}

/// The members, and the other processes that have responded.
pub(crate) fn rows(survey: &Survey) -> Vec<Row<'_>> {
    let mut urls = survey.members();
    urls.extend(survey.reports().map(|(_, report)| &report.url).filter(|url| is_outside(survey, url)));
    urls.into_iter().map(|url| Row::new(survey, url)).collect()
}

pub(crate) fn run(client: &Client, out: &Output) -> Result<(), Problem> {
    let survey = fresh_survey(client)?;
    let view = &survey.view;
    let rows = rows(&survey);
    let Assessment { verdict, summary, problems, notes } = Assessment::of(client, &survey);
    let mut json = json!({
        "verdict": verdict, "name": view.name, "cluster": view.cluster, "protocol": view.cluster_protocol,
        "leader": view.leader, "term": view.term, "committed": view.committed,
        "app_version": view.cluster_app_version, "app_version_held": view.app_version_held,
        "can_lose_voter": wait::can_lose_voter(&survey).is_ok(), "members": rows, "problems": problems, "notes": notes,
    });
    if let Some(shards) = ShardHealth::of(&survey) {
        json["shards"] = shards.json();
    }
    if view.spread().is_some() {
        json["balanced"] = wait::balanced(&survey).is_ok().into();
    }
    if let Some(can_lose_zone) = Findings::of(&survey).can_lose_zone() {
        json["can_lose_zone"] = can_lose_zone.is_ok().into();
    }

    let mut lines = vec![verdict];
    lines.extend(problems.iter().map(|problem| escape(format!("problem: {problem}"))));
    lines.push(String::new());
    lines.extend(table(HEADINGS, &Vec::from_iter(rows.iter().map(Row::cells))));
    lines.push(String::new());
    lines.extend(summary.iter().map(escape));
    lines.extend(notes.iter().map(|note| escape(format!("note: {note}"))));
    out.result(&json, &lines)?;
    if problems.is_empty() {
        Ok(())
    } else {
        Err(Exit::Unhealthy.because("the cluster is not known to be healthy"))
    }
}

impl<'a> Row<'a> {
    fn new(survey: &'a Survey, url: &'a String) -> Self {
        let (view, found) = (&survey.view, survey.find(url));
        let report = found.as_ref().ok().map(|(_, report)| *report);
        let peer = view.peers.iter().find(|peer| peer.url == *url);
        let role = match url {
            _ if view.leader.as_ref() == Some(url) => "leader",
            _ if view.voters.contains(url) => {
                if view.leader.is_some() {
                    "follower"
                } else {
                    "voter"
                }
            }
            _ if view.learners.contains(url) => "learner",
            _ if view.replicas.contains(url) => "replica",
            _ => "none",
        };
        Self {
            url,
            role,
            responds: report.is_some(),
            error: found.err().map(|problem| problem.message),
            release: report.map(|report| &*report.release),
            protocol: report.map(|report| report.protocol),
            lag: peer.and_then(|peer| peer.lag),
            silence_ms: peer.map(|peer| peer.silence_ms),
            leaving: view.leaving.contains(url),
            moving_to: view.moves_to(url),
            status: report,
            zone: match report.and_then(Report::spread) {
                Some(own) => own.zone.as_ref(),
                None => view.spread().and_then(|spread| spread.zones.get(url)),
            },
        }
    }

    pub(crate) fn cells(&self) -> [String; 15] {
        let own = |field: fn(&Report) -> Option<String>| self.status.and_then(field).unwrap_or_default();
        [
            self.url.to_owned(),
            self.zone.cloned().unwrap_or_default(),
            own(|it| (it.leader_priority > 0).then(|| it.leader_priority.to_string())),
            self.role.to_owned(),
            own(|it| Some(it.spread()?.local.len().to_string())),
            own(|it| Some(it.shards.as_ref()?.led.to_string())),
            self.status.map_or("no response", |report| &report.state).to_owned(),
            self.release.unwrap_or_default().to_owned(),
            own(|it| (it.app_version > 0).then(|| it.app_version.to_string())),
            own(|it| Some(it.applied.to_string())),
            match (self.lag, self.silence_ms) {
                (Some(lag), _) => lag.to_string(),
                (None, Some(_)) => "unknown".to_owned(),
                (None, None) => String::new(),
            },
            self.silence_ms.map(|ms| format!("{:.1}s", ms as f64 / 1e3)).unwrap_or_default(),
            own(|it| Some(HumanBytes(it.log_bytes?).to_string())),
            own(|it| Some(HumanBytes(it.room_bytes?).to_string())),
            own(|it| Some(expiry_date(it.certificate_expiry?))),
        ]
    }

    fn problem(&self) -> Option<String> {
        let url = self.url;
        let Some(report) = self.status else { return Some(format!("{url}: {}", self.error.as_ref()?)) };
        match &report.waits_for {
            Some(obstacle) => Some(format!("{url} is starting: {obstacle}")),
            None if report.state != "running" => Some(format!("{url} is {}", report.state)),
            None if self.role == "none" => Some(format!("{url} runs, but is not a member")),
            None if self.role != "leader" && report.leader.is_none() => {
                Some(format!("{url} knows no leader"))
            }
            None => None,
        }
    }

    fn notes(&self, view: &Report) -> Vec<String> {
        let (url, mut notes) = (self.url, Vec::new());
        if self.leaving && view.cluster_kind() == ClusterKind::Spread {
            notes.push(format!("{url} is removed once its replicas have moved: `cancel-removal` keeps it"));
        } else if self.leaving && view.shards.is_some() {
            notes.push(format!(
                "the removal of {url} has begun, and goes on by itself: its replicas are removed first"
            ));
        } else if self.leaving {
            notes.push(format!("the removal of {url} is pending: `cancel-removal` takes it back"));
        }
        notes.extend(self.moving_to.map(|new| format!("{url} may move: restart it at {new}")));
        let Some(status) = self.status else { return notes };
        if status.snapshot_bytes.zip(status.room_bytes).is_some_and(|(size, room)| size > room) {
            notes.push(format!("{url} may have no room for its next snapshot"));
        }
        let soon = (UNIX_EPOCH.elapsed().unwrap_or_default() + EXPIRY_NOTICE).as_secs();
        if let Some(expiry) = status.certificate_expiry.filter(|expiry| *expiry < soon) {
            notes.push(format!("a certificate of {url} is valid only until {}", expiry_date(expiry)));
        }
        notes
    }
}

fn answer(condition: &str, result: Result<(), String>) -> String {
    result.map_or_else(|why| format!("{condition}: no: {why}"), |()| format!("{condition}: yes"))
}

fn expiry_date(seconds: u64) -> String {
    let time = UNIX_EPOCH.checked_add(Duration::from_secs(seconds));
    time.map(date).unwrap_or_default().chars().take("2100-01-01".len()).collect()
}
