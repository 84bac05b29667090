//! The command `report`, which writes one page about a cluster. The page has no script, and loads nothing.
//!
//! All text from members goes through the templates of `maud`, which escape it.

mod grid;
mod timeline;

use std::collections::BTreeMap;
use std::fs;
use std::io::Write as _;
use std::path::Path;
use std::time::UNIX_EPOCH;

use maud::{DOCTYPE, Html, html};
use raftring_member::ctl::{Report, ToldEvent};
use serde_json::json;

use crate::activity::{Activity, ShardActivity};
use crate::cli::Column;
use crate::client::Client;
use crate::exit::{Exit, Problem};
use crate::findings::Findings;
use crate::history::{HistoryReader, gaps};
use crate::output::{Output, escape, second};
use crate::pace::Pace;
use crate::partial;
use crate::report::get_patiently;
use crate::shard_health::moves_left;
use crate::shards::{self, MEMBER_HEADINGS, SHARD_HEADINGS, member_cells, shard_cells};
use crate::status::{self, Assessment, fresh_survey};
use crate::survey::Survey;

/// The browser enforces that the page runs and loads nothing.
const POLICY: &str =
    "script-src 'none'; img-src 'none'; font-src 'none'; object-src 'none'; frame-src 'none'";

/// A longer table shows this many rows, and the others on a click.
const SHOWN_ROWS: usize = 16;

/// All that the page shows.
struct Facts {
    time_ms: u64,
    survey: Survey,
    assessment: Assessment,
    activity: Activity,
    events: Result<Vec<ToldEvent>, Problem>,
    metrics: BTreeMap<String, Result<String, Problem>>,
}

pub(crate) fn save(client: &Client, out: &Output, file: &Path) -> Result<(), Problem> {
    check_destination(file)?;
    let survey = fresh_survey(client)?;
    let facts = Facts {
        time_ms: UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as u64,
        assessment: Assessment::of(client, &survey),
        activity: Activity::measure(client, &survey),
        events: HistoryReader::default().read(client, &survey),
        metrics: survey.ask_each(|address, _| fetch_metrics(client, address)),
        survey,
    };
    // Html is escaped already, but a browser would obey a mark that changes the direction of text.
    let lines = Vec::from_iter(page(&facts).into_string().split('\n').map(escape));
    write(file, &lines.join("\n")).map_err(|error| Exit::Failed.because(error).at(file.display()))?;
    let problems = facts.assessment.problems.len();
    let line =
        format!("Saved {}, with {problems} problem{}.", file.display(), if problems == 1 { "" } else { "s" });
    out.say(&json!({"file": file.to_string_lossy(), "problems": problems}), &[&line])
}

/// A mistyped name must not replace a backup, or any other file that is no page.
fn check_destination(file: &Path) -> Result<(), Problem> {
    let is_page =
        file.extension().is_some_and(|it| it.eq_ignore_ascii_case("html") || it.eq_ignore_ascii_case("htm"));
    match fs::metadata(file) {
        _ if file == Path::new("-") => {
            Err(Exit::Failed.because("the page is not printed: give a name like cluster.html"))
        }
        Ok(found) if !found.is_file() => {
            Err(Exit::Failed.because("it is no file: give a name like cluster.html"))
        }
        Ok(found) if found.len() > 0 && !is_page => {
            Err(Exit::Failed.because("it exists, and only a file whose name ends with .html is replaced"))
        }
        _ => Ok(()),
    }
    .map_err(|problem| problem.at(file.display()))
}

/// After an error or a signal, an earlier page is unchanged.
fn write(file: &Path, text: &str) -> std::io::Result<()> {
    let directory = file.parent().filter(|it| !it.as_os_str().is_empty()).unwrap_or_else(|| Path::new("."));
    let mut partial = partial::create(directory)?;
    partial.write_all(text.as_bytes())?;
    partial.persist(file)?;
    Ok(())
}

/// The buckets of the transport's histograms would be most of the page, so only their sums and counts stay.
fn fetch_metrics(client: &Client, address: &str) -> Result<String, Problem> {
    let reply = get_patiently(client, address, "/metrics")?;
    let is_kept = |line: &&str| {
        line.starts_with("raftring_member_") || !line.starts_with('#') && !line.contains("_bucket{")
    };
    Ok(Vec::from_iter(String::from_utf8_lossy(&reply.body).lines().filter(is_kept)).join("\n"))
}

fn page(facts: &Facts) -> Html {
    let Facts { survey, assessment, activity, .. } = facts;
    html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta http-equiv="Content-Security-Policy" content=(POLICY);
                meta name="viewport" content="width=device-width, initial-scale=1";
                title { "Cluster " (survey.view.name) }
                style { (Html::from_already_escaped(include_str!("style.css").to_owned())) }
            }
            body {
                h1 { "Cluster " (survey.view.name) }
                p.faint { (second(facts.time_ms)) ", by raftring-ctl " (env!("CARGO_PKG_VERSION")) }
                (health(survey, assessment))
                section #load {
                    h2 { "Load" }
                    (table(MEMBER_HEADINGS, activity.members.iter().map(member_cells)))
                    (list("note", &activity.notes))
                }
                @if !activity.shards.is_empty() {
                    (all_shards(survey, activity))
                    (moves(survey, activity))
                }
                (history(facts))
                section #members {
                    h2 { "Members" }
                    @for url in survey.members() { (member(url, facts)) }
                }
            }
        }
    }
}

fn health(survey: &Survey, Assessment { verdict, summary, problems, notes }: &Assessment) -> Html {
    let rows = status::rows(survey);
    let findings = Findings::of(survey);
    let class_of = |at: usize| match rows[at].url {
        url if survey.find(url).is_err() => Some("bad"),
        url => findings.is_slow(url).then_some("slow"),
    };
    html! {
        section #health {
            h2 class=(if problems.is_empty() { "good" } else { "bad" }) { (verdict) }
            (list("problem", problems))
            (coloured_table(status::HEADINGS, &Vec::from_iter(rows.iter().map(status::Row::cells)), class_of))
            (list("summary", summary))
            (list("note", notes))
        }
    }
}

fn all_shards(survey: &Survey, activity: &Activity) -> Html {
    let mut busiest = Vec::from_iter(&activity.shards);
    busiest.sort_by(|one, other| shards::compare(Column::Calls, one, other));
    html! {
        section #shards {
            h2 { "Shards" }
            (grid::draw(survey, activity))
            (table(SHARD_HEADINGS, busiest.into_iter().map(shard_cells)))
        }
    }
}

fn moves(survey: &Survey, activity: &Activity) -> Html {
    let spread = survey.view.spread();
    let cells = |shard: &ShardActivity| {
        Some([shard.shard.to_string(), shards::describe_move(shard.moving.as_ref()?)])
    };
    html! {
        @if let Some(left) = spread.and_then(moves_left) {
            section #moves {
                h2 { "Replica moves" }
                p { (left) (Pace::default().estimate(spread, std::time::Instant::now())) }
                (table(["SHARD", "MOVE"], activity.shards.iter().filter_map(cells)))
            }
        }
    }
}

fn history(facts: &Facts) -> Html {
    let cells = |event: &ToldEvent| [second(event.time_ms), event.kind.clone(), event.text.clone()];
    html! {
        section #history {
            h2 { "History" }
            @match &facts.events {
                Ok(events) => {
                    (timeline::draw(events, facts.time_ms))
                    (table(["TIME", "KIND", "EVENT"], events.iter().rev().map(cells)))
                    (list("note", &gaps(&facts.survey)))
                }
                Err(problem) => (list("note", std::slice::from_ref(&problem.message))),
            }
        }
    }
}

fn member(url: &String, facts: &Facts) -> Html {
    let settings = facts.activity.members.get(url).map(|member| &member.detail.settings);
    html! {
        @match facts.survey.find(url) {
            Err(problem) => p.bad { (url) ": " (problem.message) },
            Ok((_, report)) => details {
                summary { (url) " " span.faint { (version(report)) } }
                (whole_table(["SETTING", "VALUE"], &Vec::from_iter(
                    settings.into_iter().flatten().map(|(name, value)| [name.clone(), value.clone()])
                )))
                @match facts.metrics.get(url) {
                    Some(Ok(text)) => pre { (text) },
                    Some(Err(problem)) => p.note { "Its metrics are missing: " (problem.message) },
                    None => {}
                }
            },
        }
    }
}

fn version(report: &Report) -> String {
    let release = &report.release;
    let mut parts =
        vec![report.state.clone(), format!("raftring {release}"), format!("protocol {}", report.protocol)];
    parts.push(format!("application {}", report.app_version));
    parts.extend(report.spread().and_then(|spread| spread.zone.as_ref()).map(|zone| format!("zone {zone}")));
    parts.join(", ")
}

fn list(class: &str, lines: &[String]) -> Html {
    html! { @if !lines.is_empty() { ul class=(class) { @for line in lines { li { (line) } } } } }
}

fn table<const N: usize>(headings: [&str; N], rows: impl Iterator<Item = [String; N]>) -> Html {
    let rows = Vec::from_iter(rows);
    let (shown, more) = rows.split_at(if rows.len() > 2 * SHOWN_ROWS { SHOWN_ROWS } else { rows.len() });
    html! {
        (whole_table(headings, shown))
        @if !more.is_empty() {
            details { summary { (more.len()) " more" } (whole_table(headings, more)) }
        }
    }
}

fn whole_table<const N: usize>(headings: [&str; N], rows: &[[String; N]]) -> Html {
    coloured_table(headings, rows, |_| None)
}

/// A column without values is left out. `class_of` gets the number of a row.
fn coloured_table<const N: usize>(
    headings: [&str; N],
    rows: &[[String; N]],
    class_of: impl Fn(usize) -> Option<&'static str>,
) -> Html {
    let columns = Vec::from_iter((0..N).filter(|column| rows.iter().any(|row| !row[*column].is_empty())));
    html! {
        @if !rows.is_empty() {
            table {
                tr { @for column in &columns { th { (headings[*column]) } } }
                @for (at, row) in rows.iter().enumerate() {
                    tr class=[class_of(at)] { @for column in &columns { td { (row[*column]) } } }
                }
            }
        }
    }
}
