//! Starts the thread of a core.

use std::io;
use std::os::fd::OwnedFd;
use std::rc::Rc;
use std::sync::{Arc, mpsc};
use std::thread::{Builder, JoinHandle};

use super::core::Core;
use super::driver::{self, Stream, Task};
use super::message::CoreShared;
use super::stop::StopGuard;
use crate::error::StartError;
use crate::sync::{Spin, pin_current_thread};

/// Starts the thread of a core, pinned to `cpu` if given, and returns when its driver runs.
pub(crate) fn start(
    core: &Arc<CoreShared>,
    name: String,
    cpu: Option<usize>,
    spin: Spin,
    ring_entries: u32,
    ended: StopGuard,
) -> Result<JoinHandle<()>, StartError> {
    let (ready, started) = mpsc::sync_channel(1);
    let core = Arc::clone(core);
    let run = move || {
        let _ended = ended;
        driver::block_sigpipe();
        let run = || -> Result<(), StartError> {
            cpu.map_or(Ok(()), pin_current_thread)?;
            driver::build(core.driver, ring_entries)?.block_on(async {
                let core = Core::new(core, spin);
                let wake_sources = listen(&core).map_err(StartError::System)?;
                let _ = ready.send(Ok(()));
                core.run(wake_sources).await;
                Ok::<_, StartError>(())
            })
        };
        if let Err(error) = run() {
            let _ = ready.send(Err(error));
        }
    };
    let thread = Builder::new().name(name).spawn(run).map_err(StartError::System)?;
    let ended_early = || StartError::System(io::Error::other("the thread of a core exited during startup"));
    started.recv().unwrap_or_else(|_| Err(ended_early()))?;
    Ok(thread)
}

fn listen(core: &Rc<Core>) -> io::Result<[Task; 2]> {
    let (doorbell, timer) = (&core.shared.doorbell.event, &core.shared.wake_timer.timer);
    Ok([
        poll(core, doorbell.duplicate()?, |core| core.shared.doorbell.event.clear())?,
        poll(core, timer.duplicate()?, |core| core.shared.wake_timer.clear())?,
    ])
}

fn poll(core: &Rc<Core>, descriptor: OwnedFd, clear: fn(&Core)) -> io::Result<Task> {
    let (core, poll) = (Rc::clone(core), Stream::new(descriptor.into())?);
    Ok(driver::spawn(async move {
        while !core.has_ended.get() {
            // After this the next turn checks the mailbox.
            let _ = core.operation(poll.readable()).await;
            clear(&core);
        }
    }))
}
