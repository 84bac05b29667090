//! What the routes for `raftring-ctl` call at a member with shards.

use std::sync::Arc;
use std::time::Duration;

use super::{Shard, Shards};
use crate::api::admin::detail::Detail;
use crate::api::admin::{ShardOperations, shard_detail};
use crate::api::check::{CheckCall, Checked, DigestCall};
use crate::apply::checks::Verdict;
use crate::apply::progress::Progress;
use crate::apply::work::without_state;
use crate::group::calls::backups::Wanted;
use crate::group::calls::reads::Reader;
use crate::group::ports::Input;
use crate::shards::control::edits::Edit;
use crate::shards::control::evidence::OperatorProbe;
use crate::shards::control::verdicts::Judgment;
use crate::shards::health::move_bytes;
use crate::wire::command::{CHECK_CLIENT, CHECK_DATA};
use crate::{Backup, ClientId, Pending, RecoveredShard, Sharded};

impl<S: Sharded> Checked for Shard<S> {
    fn begin_check(&self, id: u64) -> CheckCall {
        CheckCall::new(self.write_once(ClientId(CHECK_CLIENT), id, CHECK_DATA))
    }

    fn digest(&self, id: u64) -> DigestCall {
        // A replica that does not run has seen no check.
        let progress = self.replica().map(|(_, progress)| progress).unwrap_or_default();
        let digest = move || progress.checks.digests.get(id);
        DigestCall::Reading(self.ask(None, |reply| Input::Read(Reader::State(without_state(reply, digest)))))
    }

    fn replica(&self) -> Option<(u64, Arc<Progress>)> {
        self.shards.0.running_replica(self.number)
    }

    fn judge(&self, verdict: Verdict) -> Pending<()> {
        let judgment = Judgment::new(self.number, verdict);
        self.shards.0.calls.edit(move |reply| Edit::Judge(judgment, reply))
    }
}

impl<S: Sharded> ShardOperations for Shards<S> {
    fn count(&self) -> u16 {
        self.0.count()
    }

    fn remove(&self, url: &str) -> Pending<()> {
        self.remove(url)
    }

    fn cancel_removal(&self, url: &str) -> Pending<()> {
        self.cancel_removal(url)
    }

    fn suspend_moves(&self, time: Duration) -> Pending<()> {
        self.suspend_moves(time)
    }

    fn declare_lost(&self, urls: &[String], probe: Option<OperatorProbe>) -> Pending<()> {
        self.with_urls(urls, |calls, urls| calls.declare_lost(urls, probe))
    }

    fn recover(&self, shard: u16, lost: &[String], probe: Option<OperatorProbe>) -> Pending<RecoveredShard> {
        self.with_urls(lost, |calls, urls| calls.recover(shard, urls, probe))
    }

    fn take_snapshot(&self, shard: u16, wanted: Wanted) -> Pending<Backup> {
        self.shard(shard).take_snapshot(wanted)
    }

    fn rebuild(&self, shard: u16, url: &str, source: Option<&str>) -> Pending<()> {
        let urls = [url].into_iter().chain(source);
        self.with_urls(urls, |calls, mut urls| calls.rebuild(shard, urls.remove(0), urls.pop()))
    }

    fn choose(&self, shard: u16, url: &str) -> Pending<()> {
        self.shard(shard).choose(url)
    }

    fn checked(&self, shard: u16) -> Box<dyn Checked> {
        Box::new(self.shard(shard))
    }

    fn detail(&self) -> Detail {
        shard_detail::describe(self.0.router(), &self.0.root.view().membership)
    }

    fn unsent_bytes(&self, moves_left: usize) -> u64 {
        let router = self.0.router();
        move_bytes::unsent_bytes(&router.table(), &router.health().reports, moves_left)
    }
}
