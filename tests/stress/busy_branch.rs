//! Checks that `TokioInputs::receive` is fair in a `select!`, by counting the items that pass it.

use std::future::ready;
use std::task::Poll;
use std::time::Duration;

use raftring::{Input, InputSender, TokioInputs};

use crate::application::{Application, Command};
use crate::plan::ms;

/// A slow item of the busy branch lasts longer than the time after which `recv` yields.
const SLOW_ITEM_TIME: Duration = ms(12);

/// A biased `select!` lets no item of its second branch pass a ready channel. `recv` may also yield to the runtime.
const OVERTAKING_ITEMS_MAX: usize = 8;

/// The second branch of a `select!`, like a channel of client writes that never runs empty.
#[derive(Default)]
pub(crate) struct BusyBranch {
    /// A [`Command::Marker`] waits for the engine.
    has_marker: bool,
    /// The items that have passed since the last input, although the marker was waiting.
    overtaking_items: usize,
}

impl BusyBranch {
    /// Returns the result of `recv`, or handles one item and returns `Pending`.
    pub(crate) async fn select(
        &mut self,
        application: &Application,
        inputs: &mut TokioInputs<Command>,
    ) -> Poll<Option<Input<Command>>> {
        let input = tokio::select! {
            biased;
            input = inputs.recv() => Poll::Ready(input),
            () = ready(()) => Poll::Pending,
        };
        match &input {
            Poll::Ready(Some(Input::Local(Command::Marker))) => {
                *self = Self::default();
                application.world.count("inputs beside a busy branch");
            }
            Poll::Ready(_) => self.overtaking_items = 0,
            Poll::Pending => self.handle_item(application, inputs.sender()).await,
        }
        input
    }

    async fn handle_item(&mut self, application: &Application, commands: InputSender<Command>) {
        self.overtaking_items += usize::from(self.has_marker);
        if self.overtaking_items == OVERTAKING_ITEMS_MAX + 1 {
            let details =
                format!("{} items pass an input of {}", self.overtaking_items, application.setup.id);
            application.world.violate("`recv` does not starve in a `select!`", details);
        }
        let is_slow = application.take_slow_item();
        if is_slow && !self.has_marker {
            self.has_marker = commands.try_send(Command::Marker).is_ok();
        }
        tokio::time::sleep(if is_slow { SLOW_ITEM_TIME } else { ms(1) }).await;
    }
}
