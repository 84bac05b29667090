//! The command `events`.

use std::io::{self, Write as _};
use std::thread;
use std::time::{Duration, UNIX_EPOCH};

use raftring_member::ctl::ToldEvent;
use serde_json::json;

use crate::client::Client;
use crate::exit::{Exit, Problem};
use crate::history::{HistoryReader, gaps};
use crate::output::{Output, escape, json_text, note, second, written};
use crate::survey::{Survey, cluster_of};

/// The pause between two questions of `--follow`.
const PAUSE: Duration = Duration::from_secs(1);

pub(crate) fn run(
    client: &Client,
    out: &Output,
    since: Option<Duration>,
    follows: bool,
) -> Result<(), Problem> {
    let now = UNIX_EPOCH.elapsed().unwrap_or_default();
    let first_ms = since.map_or(0, |since| now.saturating_sub(since).as_millis() as u64);
    let mut survey = Survey::take(client)?;
    let mut reader = HistoryReader::default();
    let mut events = reader.read(client, &survey)?;
    gaps(&survey).iter().for_each(|gap| note(gap));
    let mut is_cut_off = false;
    let cluster = survey.view.cluster.clone();
    loop {
        let recent = events.iter().filter(|event| event.time_ms >= first_ms);
        let text = String::from_iter(recent.map(|event| line(event, out.is_json) + "\n"));
        let printed = io::stdout().write_all(text.as_bytes());
        if printed.is_err() || !follows {
            return written(printed);
        }
        thread::sleep(PAUSE);
        survey = survey.renew(client)?;
        if cluster.as_ref().zip(survey.view.cluster.as_ref()).is_some_and(|(first, now)| first != now) {
            return Err(
                Exit::Refused.because(format!("the members now belong to {}", cluster_of(&survey.view)))
            );
        }
        let read = match survey.reports().next() {
            Some(_) => reader.read(client, &survey),
            None => Err(Exit::Unreachable.because("no member responds")),
        };
        if let Some(Problem { message, .. }) = read.as_ref().err().filter(|_| !is_cut_off) {
            note(&format!("waiting: {message}"));
        }
        is_cut_off = read.is_err();
        events = read.unwrap_or_default();
    }
}

fn line(ToldEvent { time_ms, kind, text, .. }: &ToldEvent, is_json: bool) -> String {
    let time = second(*time_ms);
    if is_json {
        json_text(&json!({"time": time, "time_ms": time_ms, "kind": kind, "text": text}))
    } else {
        escape(format!("{time}  {kind:15}  {text}"))
    }
}
