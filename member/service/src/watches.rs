//! Watches, as long polls. However many there are, they leave connections and the state machine to other requests.

use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use axum::extract::{Query, State};
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use serde::Deserialize;
use tokio::time::{Instant, timeout_at};

use crate::App;
use crate::http::{Problem, Seldom};
use crate::tables::Page;

/// A watch without changes returns an empty page after this time.
const TIMEOUT: Duration = Duration::from_secs(10);

/// One write may wake thousands of watches. The next write waits for only so many of their reads.
pub(crate) const READS_MAX: usize = 16;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Watch {
    #[serde(default)]
    prefix: String,
    after: u64,
}

/// The client repeats it, at any member, with the revision of the last page.
pub(crate) async fn watch(app: State<Arc<App>>, Query(watch): Query<Watch>) -> Response {
    static WARNING: Seldom = Seldom::new();
    let Ok(_slot) = app.watches.try_acquire() else {
        let watches = app.capacity.watches;
        let text = format!("this member serves {watches} watches already: try another, or add read replicas");
        WARNING.warn(&text);
        let problem = Problem::new(StatusCode::SERVICE_UNAVAILABLE, text);
        // An idle connection would keep its slot.
        return ([(header::CONNECTION, "close")], problem).into_response();
    };
    next_page(&app, watch).await.map(Json).into_response()
}

async fn next_page(app: &App, Watch { prefix, mut after }: Watch) -> Result<Page, Problem> {
    let (deadline, mut stopping) = (Instant::now() + TIMEOUT, app.stopping.subscribe());
    // `after` may come from a member that is ahead of this one. A linearizable read lets this one catch up.
    app.member()?.read(|_| ()).await?;
    loop {
        let subscription = app.changes.subscribe(&prefix);
        let mut page = read_history(app, prefix.clone(), after).await?;
        if !page.records.is_empty() {
            return Ok(page);
        }
        if !page.more {
            let end = timeout_at(deadline, stopping.wait_for(|stopping| *stopping));
            page.revision = page.revision.max(subscription.wait(end).await);
        }
        if Instant::now() >= deadline || *stopping.borrow() {
            return Ok(page);
        }
        after = page.revision;
    }
}

async fn read_history(app: &App, prefix: String, after: u64) -> Result<Page, Problem> {
    let _slot = app.history_reads.acquire().await;
    let page = app.read(true, move |view| view.changes(&prefix, after)).await?;
    page.ok_or_else(|| {
        Problem::new(StatusCode::GONE, "the history does not have this revision: list the keys again")
    })
}
