//! Buffers that a thread keeps between its calls, so that it allocates them only once.

use std::cell::Cell;
use std::thread::LocalKey;

/// Calls `work` with the buffer that this thread keeps in `slot`. `work` must leave the buffer empty, and bound its capacity.
///
/// The buffer is out of its slot meanwhile, because the application's iterators, observers and payloads may send too. Such a nested
/// call gets a new buffer, and so does a thread whose slot is already destroyed. A panic drops the buffer with its contents.
#[inline]
pub(crate) fn with_spare<B: Default + 'static, T>(
    slot: &'static LocalKey<Cell<B>>,
    work: impl FnOnce(&mut B) -> T,
) -> T {
    let mut buffer = slot.try_with(Cell::take).unwrap_or_default();
    let result = work(&mut buffer);
    let _ = slot.try_with(|slot| slot.set(buffer));
    result
}

#[cfg(test)]
mod tests {
    use std::panic::catch_unwind;
    use std::sync::mpsc::{Sender, channel};

    use super::*;

    thread_local! {
        static BYTES: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
    }

    fn kept_capacity() -> usize {
        with_spare(&BYTES, |bytes| bytes.capacity())
    }

    #[test]
    fn a_nested_call_gets_a_new_buffer_and_the_outer_buffer_is_kept() {
        with_spare(&BYTES, |outer| {
            outer.reserve_exact(100);
            assert_eq!(kept_capacity(), 0);
        });
        assert_eq!(kept_capacity(), 100);
    }

    #[test]
    fn a_panic_leaves_nothing_for_the_next_call() {
        let result = catch_unwind(|| {
            with_spare(&BYTES, |bytes| {
                bytes.push(1);
                assert!(bytes.is_empty(), "this panic is intended");
            });
        });
        assert!(result.is_err());
        assert_eq!(kept_capacity(), 0);
    }

    #[test]
    fn a_thread_whose_slot_is_destroyed_gets_a_new_buffer() {
        /// A buffer that uses its own slot while the slot is destroyed.
        #[derive(Default)]
        struct Reporter(Option<Sender<bool>>);

        impl Drop for Reporter {
            fn drop(&mut self) {
                if let Some(report) = self.0.take() {
                    let is_new = with_spare(&REPORTER, |reporter| reporter.0.is_none());
                    let _ = report.send(is_new);
                }
            }
        }

        thread_local! {
            static REPORTER: Cell<Reporter> = const { Cell::new(Reporter(None)) };
        }

        let (report, reports) = channel();
        std::thread::spawn(move || with_spare(&REPORTER, |reporter| reporter.0 = Some(report)));
        assert_eq!(reports.recv(), Ok(true));
    }
}
