//! Lets other tasks on tokio run beside a loop whose calls all complete at once, as tokio's channels do.

use std::task::{Context, Poll};

/// Polls a future of the public API. Each completion spends a unit of the task's budget, and a task without one yields.
///
/// Outside of a task on tokio there is no budget.
#[inline]
#[cfg_attr(not(feature = "tokio"), allow(clippy::needless_pass_by_ref_mut, reason = "tokio needs it"))]
pub(crate) fn cooperate<T>(cx: &mut Context<'_>, poll: impl FnOnce(&Context<'_>) -> Poll<T>) -> Poll<T> {
    #[cfg(feature = "tokio")]
    let unit = std::task::ready!(tokio::task::coop::poll_proceed(cx));
    let output = std::task::ready!(poll(cx));
    #[cfg(feature = "tokio")]
    unit.made_progress();
    Poll::Ready(output)
}

/// Spends one unit of the task's budget.
pub(crate) async fn spend_budget() {
    std::future::poll_fn(|cx| cooperate(cx, |_| Poll::Ready(()))).await;
}
