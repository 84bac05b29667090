//! The messages of a load, the same for every implementation.
//!
//! ```text
//! message n to a follower:  MsgApp { term = log_term = TERM, index = i, commit = i, K entries i+1 ..= i+K }
//!                           where i = INDEX_BASE + n * K
//! ```
//!
//! Indexes are consecutive, so after the first message every frame of the msgapp stream is a short
//! `AppEntries`, and the receiver can derive the number of a message from its index.

use std::ops::Range;

use bytes::Bytes;
use raftring::raftpb::{Entry, EntryType, Message, MessageType};

use crate::measure::plan::Plan;

/// The term of every message.
pub const TERM: u64 = 7;
/// The index before the first message: large enough to need four bytes, as in a real log.
pub const INDEX_BASE: u64 = 10_000_000;

/// The first byte of each entry's data.
const FIRST_BYTE: u8 = 7;

/// A follower's check of an entry's data.
#[inline]
#[must_use]
pub fn is_intact(data: &[u8]) -> bool {
    data.first().is_none_or(|byte| *byte == FIRST_BYTE)
}

/// The id of the leader (0) or of a follower (1..), spread over 64 bits like etcd's hashes.
#[must_use]
pub fn member_id(member: usize) -> u64 {
    // splitmix64; the competitors must compute the same ids.
    let mut z = (member as u64 + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    z ^ (z >> 31)
}

/// Makes the messages of one plan and derives their numbers.
#[derive(Clone, Debug)]
pub struct Messages {
    /// One allocation for the data of all entries, because the transport is measured, not copying into new
    /// payloads.
    payload: Bytes,
    entries_per_message: u64,
}

impl Messages {
    /// For `plan`.
    #[must_use]
    pub fn new(plan: &Plan) -> Self {
        Self::of(plan.entry_size, plan.entries_per_message)
    }

    /// For entries of this size.
    #[must_use]
    pub fn of(entry_size: usize, entries_per_message: usize) -> Self {
        // Not zeros, so that no layer can optimise for them.
        let payload = (0..entry_size).map(|i| (i as u8).wrapping_mul(31).wrapping_add(FIRST_BYTE)).collect();
        Self { payload, entries_per_message: entries_per_message as u64 }
    }

    /// Message number `n` to `follower` (0..).
    #[must_use]
    pub fn append(&self, follower: usize, n: u64) -> Message {
        let index = INDEX_BASE + n * self.entries_per_message;
        Message {
            entries: (1..=self.entries_per_message).map(|k| self.entry(index + k)).collect(),
            ..self.head(follower, index)
        }
    }

    /// Like [`Self::append`], but overwrites an existing message.
    pub fn write(&self, message: &mut Message, follower: usize, n: u64) {
        let index = INDEX_BASE + n * self.entries_per_message;
        if message.entries.len() != self.entries_per_message as usize {
            *message = self.append(follower, n);
            return;
        }
        message.to = Some(member_id(follower + 1));
        message.index = Some(index);
        message.commit = Some(index);
        match &mut message.entries[..] {
            // Without this the compiler unrolls the loop below with a division per message.
            [entry] => entry.index = Some(index + 1),
            entries => {
                entries.iter_mut().zip(index + 1..).for_each(|(entry, index)| entry.index = Some(index))
            }
        }
    }

    /// A MsgApp without a number, to check that the streams are up.
    #[must_use]
    pub fn hello(&self, follower: usize) -> Message {
        self.head(follower, 0)
    }

    /// The response of a follower to `append`.
    #[must_use]
    pub fn answer(&self, append: &Message) -> Message {
        Message {
            r#type: Some(MessageType::MsgAppResp as i32),
            to: append.from,
            from: append.to,
            term: append.term,
            index: Some(append.index.unwrap_or(0) + append.entries.len() as u64),
            ..Message::default()
        }
    }

    /// The responses of a follower to received appends and hellos. Consecutive appends get one ack, as raft's acks are
    /// cumulative. It covers only [intact](is_intact) entries.
    pub fn answers<'a>(&'a self, received: &'a [Message]) -> impl Iterator<Item = Message> + 'a {
        let mut appends = received.iter().filter(|message| message.is(MessageType::MsgApp)).peekable();
        let intact =
            |append: &Message| append.entries.iter().filter(|it| is_intact(it.data())).count() as u64;
        std::iter::from_fn(move || {
            let first = appends.next()?;
            let mut end = first.index() + intact(first);
            while let Some(next) = appends.next_if(|next| next.index() == end && next.to == first.to) {
                end += intact(next);
            }
            Some(self.covering(first.index()..end, self.answer(first)))
        })
    }

    /// The ack of `follower` (0..) for the entries that follow the start of `indexes`, up to and including their end.
    #[must_use]
    pub fn ack_of(&self, follower: usize, indexes: Range<u64>) -> Message {
        self.covering(indexes, self.hello_back(follower))
    }

    /// The `commit` of an ack is the index at which it begins, so that lost appends are not counted. An ack for one message has none.
    fn covering(&self, indexes: Range<u64>, ack: Message) -> Message {
        let is_one_message = indexes.end - indexes.start == self.entries_per_message;
        Message { index: Some(indexes.end), commit: (!is_one_message).then_some(indexes.start), ..ack }
    }

    /// The entries that an ack covers, numbered from 0 after [`INDEX_BASE`]. Returns `None` if it covers none, or is no ack.
    #[must_use]
    pub fn acked_entries(&self, ack: &Message) -> Option<Range<u64>> {
        if !ack.is(MessageType::MsgAppResp) {
            return None;
        }
        let end = ack.index?.checked_sub(INDEX_BASE)?;
        let start = match ack.commit {
            Some(index) => index.checked_sub(INDEX_BASE)?,
            None => end.checked_sub(self.entries_per_message)?,
        };
        (start < end).then_some(start..end)
    }

    /// The numbers of the messages that a response of [`Self::answer`] or [`Self::answers`] is about.
    #[must_use]
    pub fn answered(&self, answer: &Message) -> Option<Range<u64>> {
        let entries = self.acked_entries(answer)?;
        let numbers = entries.start / self.entries_per_message..entries.end / self.entries_per_message;
        (!numbers.is_empty()).then_some(numbers)
    }

    /// The response of a follower to a hello, sent on the other stream.
    #[must_use]
    pub fn hello_back(&self, follower: usize) -> Message {
        self.answer(&self.hello(follower))
    }

    /// Returns true for messages of [`Self::hello_back`]: a MsgAppResp without an entry.
    #[must_use]
    pub fn is_hello_back(&self, message: &Message) -> bool {
        message.r#type == Some(MessageType::MsgAppResp as i32) && message.index == Some(0)
    }

    /// The number of a MsgApp of this load; `None` for a hello and for anything else.
    #[must_use]
    pub fn number(&self, message: &Message) -> Option<u64> {
        if message.r#type != Some(MessageType::MsgApp as i32) {
            return None;
        }
        let past = message.index?.checked_sub(INDEX_BASE)?;
        Some(past / self.entries_per_message)
    }

    /// Counts the leading messages that are consecutive from number `first`. A saturated receiver does little
    /// else, so this looks at each message once.
    #[must_use]
    pub fn count_from(&self, first: u64, messages: &[Message]) -> usize {
        let mut index = INDEX_BASE + first * self.entries_per_message;
        let follows = |message: &&Message| {
            let as_expected =
                message.r#type == Some(MessageType::MsgApp as i32) && message.index == Some(index);
            index += self.entries_per_message;
            as_expected
        };
        messages.iter().take_while(follows).count()
    }

    /// True for the MsgApp that [`Self::hello`] makes.
    #[must_use]
    pub fn is_hello(&self, message: &Message) -> bool {
        message.r#type == Some(MessageType::MsgApp as i32) && message.index.unwrap_or(0) == 0
    }

    fn head(&self, follower: usize, index: u64) -> Message {
        Message {
            r#type: Some(MessageType::MsgApp as i32),
            to: Some(member_id(follower + 1)),
            from: Some(member_id(0)),
            term: Some(TERM),
            log_term: Some(TERM),
            index: Some(index),
            commit: Some(index),
            ..Message::default()
        }
    }

    pub(crate) fn entry(&self, index: u64) -> Entry {
        Entry {
            r#type: Some(EntryType::EntryNormal as i32),
            term: Some(TERM),
            index: Some(index),
            data: Some(self.payload.clone()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::measure::plan::tests::push;

    #[test]
    fn messages_are_consecutive_and_numbered() {
        let messages = Messages::new(&push());
        let (first, second) = (messages.append(1, 0), messages.append(1, 1));
        assert_eq!(first.entries.last().and_then(|e| e.index), second.index);
        assert_eq!(first.log_term, first.term);
        assert_eq!(messages.number(&second), Some(1));
        assert_eq!(messages.number(&messages.hello(1)), None);
        assert!(messages.is_hello(&messages.hello(1)));
        assert!(messages.is_hello_back(&messages.hello_back(1)));
        assert!(!messages.is_hello_back(&messages.answer(&messages.append(1, 0))));
        assert_eq!(messages.answer(&first).index, second.index);
        assert_eq!(messages.answered(&messages.answer(&second)), Some(1..2));
        assert_eq!(messages.answered(&messages.hello_back(1)), None);
        let received = [messages.hello(1), first.clone(), second.clone(), messages.append(1, 3)];
        let numbers: Vec<_> = messages.answers(&received).map(|answer| messages.answered(&answer)).collect();
        assert_eq!(numbers, [None, Some(0..2), Some(3..4)]);
        let all = [first, second.clone(), messages.hello(1), second];
        assert_eq!([0, 1, 7].map(|number| messages.count_from(number, &all)), [2, 0, 0]);
        assert_eq!(messages.count_from(1, &all[1..]), 1);
    }

    #[test]
    fn an_ack_covers_appends_of_any_length_and_no_damaged_entry() {
        let messages = Messages::of(4, 1);
        let append = |first: u64, count: u64| Message {
            entries: (1..=count).map(|k| messages.entry(INDEX_BASE + first + k)).collect(),
            ..messages.append(0, first)
        };
        let mut received = [append(0, 5), append(5, 2), append(7, 1)];
        let acked = |received: &[Message]| {
            Vec::from_iter(messages.answers(received).map(|ack| messages.acked_entries(&ack)))
        };
        assert_eq!(acked(&received), [Some(0..8)]);
        received[1].entries[1].data = Some("damaged".into());
        assert_eq!(acked(&received), [Some(0..6), Some(7..8)]);
    }

    #[test]
    fn member_ids_are_those_of_the_rival() {
        assert_eq!(member_id(0), 0xe220_a839_7b1d_cdaf);
        assert_eq!(member_id(1), 0x6e78_9e6a_a1b9_65f4);
    }
}
