//! What differs if a snapshot is the file of an engine: who may send it, and how it is delivered.

use std::io::ErrorKind;

use bytes::Bytes;

use super::endpoint::Endpoint;
use super::serve::Served;
use crate::id::MemberId;
use crate::proto::handshake::Refusal;
use crate::proto::snapshot::{FileRefusal, answer_timeout};
use crate::raftpb::Message;
use crate::runtime::{clock, oneshot};
use crate::snapshot::SnapshotFolder;
use crate::transfer::{OwnedFile, ReceivedFile};

impl Endpoint {
    /// Returns the folder for the file with this head, or why it is refused.
    pub(super) fn admit_file(&self, head: &Message) -> Result<SnapshotFolder, Refusal> {
        let shared = &self.shared;
        if !shared.application.is_engine() {
            return Err(FileRefusal::Unsupported.response());
        }
        if head.to() != shared.config.id.0 {
            return Err(Refusal::ToFieldMismatch);
        }
        self.check_is_peer(MemberId(head.from()))?;
        if head.index() > shared.config.snapshot_bytes_max {
            return Err(FileRefusal::TooLarge.response());
        }
        shared.config.file_folder.clone().ok_or_else(|| FileRefusal::NoFolder.response())
    }

    /// The sender of a file may be removed at any time.
    pub(super) fn check_is_peer(&self, sender: MemberId) -> Result<(), Refusal> {
        match self.shared.peer(sender) {
            Some(_) => Ok(()),
            None if self.shared.is_id_removed(sender) => Err(Refusal::RemovedMember),
            None => Err(FileRefusal::NotAdded.response()),
        }
    }
}

impl Served<'_> {
    /// Passes a whole file of so many bytes to the engine, and waits for its confirmation for as long as the sender does.
    pub(super) async fn deliver_file(
        &self,
        head: &Message,
        file: OwnedFile,
        bytes: u64,
    ) -> Result<(), Refusal> {
        let endpoint = self.endpoint;
        endpoint.check_is_peer(MemberId(head.from()))?;
        let engine = endpoint.shared.application.engine().expect("the file was admitted");
        let (confirmation, confirmed) = oneshot::channel();
        // A copy keeps no receive buffer in memory.
        let message = Bytes::copy_from_slice(head.context());
        engine.receive_file(MemberId(head.from()), message, ReceivedFile::new(file, confirmation));

        let deadline = clock::now() + answer_timeout(endpoint.shared.config.snapshot_stall_timeout, bytes);
        let socket = self.conn.socket();
        let has_sender_left =
            || !socket.peek_now(&mut [0]).is_err_and(|error| error.kind() == ErrorKind::WouldBlock);
        let is_over = || endpoint.is_stopping() || clock::now() >= deadline || has_sender_left();
        // A confirmation that precedes a stop still counts.
        let waited = endpoint.waits.unless(|| !confirmed.is_done() && is_over(), confirmed.receive()).await;
        waited.flatten().ok_or_else(|| FileRefusal::Declined.response())
    }
}
