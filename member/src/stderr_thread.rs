//! Writes the lines of the log on a thread, so that a blocked standard error blocks no thread of the member.

use std::collections::VecDeque;
use std::io::Write;
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::thread;
use std::time::Duration;

use crate::error::lock;

/// So many lines wait for a blocked output. Further ones are counted and dropped.
const LINES_MAX: usize = 1_024;

/// A caller waits this long for its line, so that the last lines before an exit are not lost. After one such wait has failed, no
/// caller waits until the output has caught up.
const WAIT_MAX: Duration = Duration::from_millis(20);

pub(crate) struct Output(Arc<Shared>);

#[derive(Default)]
struct Shared {
    queue: Mutex<Queue>,
    changed: Condvar,
}

#[derive(Default)]
struct Queue {
    lines: VecDeque<String>,
    is_writing: bool,
    is_blocked: bool,
    dropped: u64,
}

impl Output {
    pub(crate) fn start(to: impl Write + Send + 'static) -> Self {
        let shared = Arc::<Shared>::default();
        let of_thread = Arc::clone(&shared);
        // If no thread can start, the output counts as blocked, and the member's start fails for the same reason.
        let _ =
            thread::Builder::new().name("raftring-stderr".to_owned()).spawn(move || of_thread.write_all(to));
        Self(shared)
    }

    pub(crate) fn print(&self, line: String) {
        let Shared { queue, changed } = &*self.0;
        let mut queue = lock(queue);
        if queue.lines.len() == LINES_MAX {
            queue.dropped += 1;
            return;
        }
        queue.lines.push_back(line);
        changed.notify_all();
        let is_pending =
            |queue: &mut Queue| !queue.is_blocked && (queue.is_writing || !queue.lines.is_empty());
        let waited = changed.wait_timeout_while(queue, WAIT_MAX, is_pending);
        let (mut queue, wait) = waited.unwrap_or_else(PoisonError::into_inner);
        queue.is_blocked |= wait.timed_out();
    }
}

impl Shared {
    fn write_all(&self, mut to: impl Write) {
        loop {
            let line = self.next_line();
            // An output that has closed takes no line, and the member goes on.
            let _ = to.write_all(line.as_bytes());
        }
    }

    fn next_line(&self) -> String {
        let mut queue = lock(&self.queue);
        loop {
            queue.is_writing = true;
            if let Some(line) = queue.lines.pop_front() {
                return line;
            }
            if queue.dropped > 0 {
                let dropped = std::mem::take(&mut queue.dropped);
                return format!(
                    "raftring-member: {dropped} lines were lost, because standard error was blocked\n"
                );
            }
            queue.is_writing = false;
            queue.is_blocked = false;
            self.changed.notify_all();
            queue = self.changed.wait(queue).unwrap_or_else(PoisonError::into_inner);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::{self, BufRead, BufReader};

    use super::*;

    #[test]
    fn a_blocked_output_blocks_no_caller_and_later_says_what_it_has_lost() {
        const LINES: usize = 3 * LINES_MAX;
        let (reader, writer) = io::pipe().expect("a pipe");
        let output = Output::start(writer);
        // The first line alone is more than the pipe holds.
        output.print("x".repeat(2 << 20) + "\n");
        for number in 0..LINES {
            output.print(format!("{number}\n"));
        }

        let mut lines = BufReader::new(reader).lines().map(|line| line.expect("text")).skip(1).enumerate();
        let (kept, notice) = lines.find(|(number, line)| *line != number.to_string()).expect("a notice");
        assert!((LINES_MAX - 1..=LINES_MAX).contains(&kept));
        assert!(notice.contains(&format!(" {} lines were lost", LINES - kept)), "{notice}");
    }
}
