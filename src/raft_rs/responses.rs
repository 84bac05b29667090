//! Delivers the response to a request to the raft thread.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};

use bytes::Bytes;

use super::Inbox;
use crate::primitives::Mutex;
use crate::requests::{RequestError, Response};

impl<T: Send + 'static> Inbox<T> {
    /// Adds a task when the response to a [request](crate::Transport::request), or its error, has arrived. No
    /// thread blocks on the response. Like a [report](Inbox::push_report), the task is never lost.
    pub fn push_response(
        self: &Arc<Self>,
        response: Response,
        task: impl FnOnce(Result<Bytes, RequestError>) -> T + Send + 'static,
    ) {
        let task = Mutex::new(Some(Box::pin(async move { task(response.await) })));
        Arc::new(Awaited { inbox: Arc::clone(self), task }).wake();
    }
}

/// Polls its future on the thread that wakes it.
struct Awaited<T, F> {
    inbox: Arc<Inbox<T>>,
    task: Mutex<Option<Pin<Box<F>>>>,
}

impl<T: Send + 'static, F: Future<Output = T> + Send + 'static> Wake for Awaited<T, F> {
    fn wake(self: Arc<Self>) {
        let waker = Waker::from(Arc::clone(&self));
        let mut task = self.task.lock();
        let polled = task.as_mut().map(|task| task.as_mut().poll(&mut Context::from_waker(&waker)));
        if let Some(Poll::Ready(done)) = polled {
            *task = None;
            drop(task);
            self.inbox.push_report(done);
        }
    }
}
