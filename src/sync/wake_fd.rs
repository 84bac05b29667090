//! What wakes a sleeping core: an eventfd or a timerfd, or loom's equivalent in models.

#[cfg(not(all(test, loom)))]
mod real {
    use std::io;
    use std::os::fd::OwnedFd;
    use std::time::Duration;

    use rustix::event::{EventfdFlags, eventfd};
    use rustix::time::{
        Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec, timerfd_create,
        timerfd_settime,
    };

    /// A descriptor that is readable from when it is signalled until it is cleared.
    #[derive(Debug)]
    pub(crate) struct WakeFd(OwnedFd);

    impl WakeFd {
        pub(crate) fn event() -> io::Result<Self> {
            Ok(Self(eventfd(0, EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK)?))
        }

        pub(crate) fn timer() -> io::Result<Self> {
            let flags = TimerfdFlags::CLOEXEC | TimerfdFlags::NONBLOCK;
            Ok(Self(timerfd_create(TimerfdClockId::Monotonic, flags)?))
        }

        /// Signals an event. That fails only if the counter is at its maximum, and thus signalled already.
        pub(crate) fn signal(&self) {
            let _ = rustix::io::write(&self.0, &1_u64.to_ne_bytes());
        }

        pub(crate) fn signal_after(&self, time: Duration) {
            let zero = Timespec { tv_sec: 0, tv_nsec: 0 };
            // Zero would disarm the timer.
            let tv_nsec = i64::from(time.subsec_nanos()).max(1);
            let once = Itimerspec {
                it_interval: zero,
                it_value: Timespec { tv_sec: time.as_secs() as i64, tv_nsec },
            };
            let _ = timerfd_settime(&self.0, TimerfdTimerFlags::empty(), &once);
        }

        pub(crate) fn clear(&self) {
            let _ = rustix::io::read(&self.0, &mut [0; size_of::<u64>()]);
        }

        pub(crate) fn duplicate(&self) -> io::Result<OwnedFd> {
            self.0.try_clone()
        }
    }
}

#[cfg(all(test, loom))]
mod model {
    use std::io;
    use std::time::Duration;

    use loom::sync::Notify;

    /// It remembers a signal that arrives before the wait. It also wakes spuriously, like a core whose I/O completes.
    /// Time is not modelled: a timer signals as soon as it is set, in every order relative to other events.
    #[derive(Debug)]
    pub(crate) struct WakeFd(Notify);

    impl WakeFd {
        pub(crate) fn event() -> io::Result<Self> {
            Ok(Self(Notify::new()))
        }

        pub(crate) fn timer() -> io::Result<Self> {
            Self::event()
        }

        pub(crate) fn signal(&self) {
            self.0.notify();
        }

        pub(crate) fn signal_after(&self, _time: Duration) {
            self.signal();
        }

        pub(crate) fn clear(&self) {}

        pub(crate) fn wait(&self) {
            self.0.wait();
        }
    }
}

#[cfg(all(test, loom))]
pub(crate) use model::WakeFd;
#[cfg(not(all(test, loom)))]
pub(crate) use real::WakeFd;
