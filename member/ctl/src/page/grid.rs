//! Draws a row for each member and a column for each shard. The colour of a cell is its replica's role, and its strength the load.

use maud::{Html, html};

use crate::activity::{Activity, Rates, ShardActivity};
use crate::findings::Findings;
use crate::shards::host_of;
use crate::survey::Survey;

/// More shards than this continue in a further band.
const BAND_SHARDS: usize = 128;

/// These sizes are in pixels.
const LABEL_WIDTH: usize = 190;
const HEAD_HEIGHT: usize = 16;
const BAND_WIDTH: usize = 1_024;
const CELL_MAX: usize = 32;
const ROW_MIN: usize = 13;
const NUMBER_WIDTH: usize = 32;

/// A label has at most this many characters.
const LABEL_CHARS_MAX: usize = 26;

/// An idle replica has this opacity, and the busiest one has 1.
const IDLE_OPACITY: f64 = 0.3;

const ROLES: [&str; 6] = ["leader", "follower", "arriving", "leaving", "slow", "down"];

struct Grid<'a> {
    survey: &'a Survey,
    activity: &'a Activity,
    members: Vec<&'a String>,
    slow_members: Vec<&'a String>,
    width: usize,
    height: usize,
    /// The calls per second of the busiest replica, and at least 1.
    most_calls: f64,
}

pub(super) fn draw(survey: &Survey, activity: &Activity) -> Html {
    let rates = activity.members.values().flat_map(|member| member.replicas.values().copied());
    let width = (BAND_WIDTH / activity.shards.len().clamp(1, BAND_SHARDS)).min(CELL_MAX);
    let findings = Findings::of(survey);
    let grid = Grid {
        survey,
        activity,
        members: survey.members().into_iter().collect(),
        slow_members: survey.members().into_iter().filter(|url| findings.is_slow(url)).collect(),
        width,
        height: width.max(ROW_MIN),
        most_calls: rates.map(Rates::calls_per_second).fold(1.0, f64::max),
    };
    html! {
        p.legend {
            @for role in ROLES { span class=(role) {} (role) " " }
            span.faint { "The strongest colour is " (format!("{:.0}", grid.most_calls)) " writes and queries a second." }
        }
        @for shards in activity.shards.chunks(BAND_SHARDS) { (grid.band(shards)) }
    }
}

impl Grid<'_> {
    fn band(&self, shards: &[ShardActivity]) -> Html {
        let left = |column: usize| LABEL_WIDTH + column * self.width;
        let top = |row: usize| HEAD_HEIGHT + row * self.height;
        let numbered =
            shards.iter().enumerate().step_by(NUMBER_WIDTH.div_ceil(self.width).next_power_of_two());
        html! {
            svg.grid width=(left(shards.len())) height=(top(self.members.len())) {
                @for (column, shard) in numbered { text x=(left(column)) y=(HEAD_HEIGHT - 4) { (shard.shard) } }
                @for (row, url) in self.members.iter().enumerate() {
                    text x="0" y=(top(row) + self.height / 2 + 4) { (label(url)) title { (url) } }
                    rect.row x=(left(0)) y=(top(row)) width=(shards.len() * self.width - 1) height=(self.height - 1) {}
                    @for (column, shard) in shards.iter().enumerate().filter(|(_, it)| it.replicas.contains(url)) {
                        (self.cell(url, shard, left(column), top(row)))
                    }
                }
            }
        }
    }

    fn cell(&self, url: &str, shard: &ShardActivity, x: usize, y: usize) -> Html {
        let role = self.role(url, shard);
        let rates = self.activity.members.get(url).and_then(|member| member.replicas.get(&shard.shard));
        let calls = rates.map_or(0.0, |rates| rates.calls_per_second());
        let opacity = match role {
            "leader" | "follower" => IDLE_OPACITY + (1.0 - IDLE_OPACITY) * calls / self.most_calls,
            _ => 1.0,
        };
        html! {
            rect class=(role) x=(x) y=(y) width=(self.width - 1) height=(self.height - 1) opacity=(format!("{opacity:.2}")) {
                title { "shard " (shard.shard) ": " (role) ", " (format!("{calls:.0}")) "/s" }
            }
        }
    }

    fn role(&self, url: &str, shard: &ShardActivity) -> &'static str {
        let is_here = |other: Option<&String>| other.is_some_and(|other| other == url);
        let moving = shard.moving.as_ref();
        if !self.survey.find(url).is_ok_and(|(_, report)| !report.has_failed(shard.shard)) {
            "down"
        } else if is_here(moving.and_then(|it| it.to.as_ref())) {
            "arriving"
        } else if is_here(moving.and_then(|it| it.from.as_ref())) {
            "leaving"
        } else if self.slow_members.iter().any(|slow| *slow == url) {
            "slow"
        } else if is_here(shard.leader.as_ref()) {
            "leader"
        } else {
            "follower"
        }
    }
}

/// Host names differ at their beginning, as in a StatefulSet.
fn label(url: &str) -> String {
    let host = host_of(url);
    match host.char_indices().nth(LABEL_CHARS_MAX) {
        Some((end, _)) => format!("{}…", &host[..end]),
        None => host.to_owned(),
    }
}
