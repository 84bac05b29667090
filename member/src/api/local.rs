//! A cluster in one process, for the tests of applications.

use std::marker::PhantomData;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::Poll;
use std::time::{Duration, Instant};
use std::{env, fmt, fs, future, io, thread};

use raftring::internals::private_files::create_directory;
use raftring::{Fault, Injection, InjectionId};

use super::local_member::{CrashPoint, LocalMember, POLL, compare_digests};
use crate::error::lock;
use crate::system::host::random_id;
use crate::system::shards::running::States;
use crate::system::start_control::StartControl;
use crate::{
    Config, Failure, Layout, Member, Sharded, Shards, SharedDatabase, Starting, StateMachine, Status,
};

/// The most members in a local cluster. A partition takes two of a transport's 64 faults for each member on the other side, and
/// twice as many while the partition changes.
const COUNT_MAX: usize = 9;

/// A cluster has consecutive ports, which begin at one of `PORT_CHOICES` ports from `PORT_MIN` on. All these ports have five
/// digits, so the URLs sort like the members' numbers, and all are below Linux's ephemeral ports.
const PORT_MIN: u16 = 10_000;
const PORT_CHOICES: u16 = 20_000;

/// The most random addresses that are tried.
const ADDRESS_TRIES_MAX: usize = 16;

/// How long [`LocalCluster::leader`] waits.
const LEADER_WAIT_MAX: Duration = Duration::from_secs(120);

/// A cluster for tests: real members in this process, with temporary data directories and their own loopback address.
/// Any number of them can run at once, also in several processes.
///
/// Members are numbered from 0, and a number out of range panics. The methods block, also in async code. Dropping the cluster
/// stops its members and deletes their directories. `M` is [`Member`], or [`Shards`] after [`LocalCluster::start_sharded`].
///
/// ```
/// # use std::io;
/// # use raftring_member::{Entry, LocalCluster, StateMachine};
/// # struct Count(u8);
/// # impl StateMachine for Count {
/// #     type Answer = u8;
/// #     fn apply(&mut self, _: Entry<'_>) -> u8 { self.0 += 1; self.0 }
/// #     fn save(&self, to: &mut dyn io::Write) -> io::Result<()> { to.write_all(&[self.0]) }
/// #     fn restore(self, from: &mut dyn io::BufRead) -> io::Result<Self> { Ok(Self(from.fill_buf()?[0])) }
/// # }
/// # fn test() -> Result<(), Box<dyn std::error::Error>> {
/// let mut cluster = LocalCluster::start(3, |_dir| Count(0))?;
/// cluster.partition(&[cluster.leader()]);
/// assert_eq!(cluster.member(cluster.leader()).write("one more").wait()?, 1);
/// cluster.heal();
/// # Ok(())
/// # }
/// ```
pub struct LocalCluster<S: StateMachine, M = Member<S>> {
    nodes: Vec<LocalNode<M>>,
    /// The mutex only makes the cluster `Sync`.
    prepare: Mutex<Box<Prepare<M>>>,
    /// Converts a member to the private trait. A trait bound on `M` would have to be public.
    as_local: fn(&M) -> &dyn LocalMember,
    /// The members on one side of the partition.
    separated: Vec<usize>,
    // This field comes after `nodes`, so that the directories are deleted after the members are dropped.
    site: Site,
    state: PhantomData<fn() -> S>,
}

/// A function that gets the data directory before each start of a member, and returns the function that opens the member.
type Prepare<M> = dyn FnMut(PathBuf) -> Open<M> + Send;
type Open<M> = Box<dyn FnOnce(Config, &StartControl) -> Result<M, Failure> + Send>;

struct LocalNode<M> {
    config: Config,
    member: M,
    control: Arc<StartControl>,
    /// The faults that make the partition.
    faults: Vec<InjectionId>,
    crash_point: CrashPoint,
}

/// A member that is configured, but not started yet.
struct PreparedNode<M> {
    config: Config,
    open: Open<M>,
    control: Arc<StartControl>,
}

impl<S: StateMachine> LocalCluster<S> {
    /// Starts 1 to 9 members, and returns when all have joined.
    ///
    /// `state` is called at each start of a member with its data directory, in which the state machine may keep files of
    /// its own. Member 0 bootstraps the cluster, so its state is the initial one.
    ///
    /// # Errors
    /// If the number of members is invalid, or a member fails to start.
    pub fn start(count: usize, state: impl FnMut(&Path) -> S + Send + 'static) -> Result<Self, Failure> {
        Self::start_with(count, |_, _| (), state)
    }

    /// Starts 1 to 9 members with settings of your choice, and returns when all have joined.
    ///
    /// `state` is called at each start of a member, with its data directory. `configure` gets the number and the default settings
    /// of each member, and must leave `url`, `listen` and `members` as they are. [Read replicas](Config::votes) need at least two
    /// voters.
    ///
    /// # Errors
    /// If the number of members or a setting is invalid, or a member fails to start.
    pub fn start_with(
        count: usize,
        configure: impl FnMut(usize, &mut Config),
        mut state: impl FnMut(&Path) -> S + Send + 'static,
    ) -> Result<Self, Failure> {
        Self::start_all(count, configure, move |dir| {
            let state = state(&dir);
            Box::new(move |config, control| Member::open_controlled(&dir, config, |_| Ok(state), control))
        })
    }
}

impl<S: Sharded> LocalCluster<S, Shards<S>> {
    /// Starts 1 to 9 members with shards, and returns when all have joined.
    ///
    /// `configure` gets the number and the default settings of each member, and must leave `url`, `listen` and `members` as they
    /// are. `new` opens the state of a shard at any member. It gets the number of the shard and a directory for the state's own
    /// files, and for an empty directory it must always return the same state.
    ///
    /// ```
    /// # use raftring_member::{Layout, LocalCluster, Sharded};
    /// # fn test<State: Sharded + Default>() -> Result<(), Box<dyn std::error::Error>> {
    /// let mut cluster = LocalCluster::start_sharded(3, Layout::everywhere(8), |_, _| (), |_shard, _dir| Ok(State::default()))?;
    /// let shard = cluster.member(0).of("key").number();
    /// cluster.crash(cluster.leader_of(shard))?;
    /// cluster.member(cluster.leader_of(shard)).of("key").write("value").wait()?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// If the number of members, the layout or a setting is invalid, or a member fails to start.
    pub fn start_sharded(
        count: usize,
        layout: Layout,
        configure: impl FnMut(usize, &mut Config),
        new: impl Fn(u16, &Path) -> io::Result<S> + Send + Sync + 'static,
    ) -> Result<Self, Failure> {
        let new = Arc::new(new);
        Self::start_all(count, configure, move |dir| {
            let new = Arc::clone(&new);
            let states = States::separate(move |shard, dir| new(shard, dir));
            Box::new(move |config, control| Shards::open_controlled(&dir, config, layout, states, control))
        })
    }

    /// Starts 1 to 9 members with shards and one database at each member, and returns when all have joined.
    ///
    /// `configure` gets the number and the default settings of each member, and must leave `url`, `listen` and `members` as they
    /// are. `open` is called at each start of a member, with the directory for its database.
    ///
    /// # Errors
    /// If the number of members, the layout or a setting is invalid, or a member fails to start. An error of `open` becomes
    /// [`Failure::Open`].
    pub fn start_shared<D: SharedDatabase<State = S>>(
        count: usize,
        layout: Layout,
        configure: impl FnMut(usize, &mut Config),
        open: impl Fn(&Path) -> io::Result<D> + Send + Sync + 'static,
    ) -> Result<Self, Failure> {
        let open = Arc::new(open);
        Self::start_all(count, configure, move |dir| {
            let open = Arc::clone(&open);
            let states = States::shared(move |dir| open(dir));
            Box::new(move |config, control| Shards::open_controlled(&dir, config, layout, states, control))
        })
    }

    /// Waits until a majority of a shard's replicas runs on one side of the partition and follows one leader. Returns the number
    /// of the leader's member. After a start or a partition, members transfer leaderships until each member has its share.
    ///
    /// # Panics
    /// If there is no such shard, or if it has no such leader after two minutes.
    #[track_caller]
    pub fn leader_of(&self, shard: u16) -> usize {
        let count = self.member(0).all().len();
        assert!(usize::from(shard) < count, "there is no shard {shard}: the cluster has {count}");
        let views: Vec<_> =
            self.nodes.iter().filter_map(|node| node.member.all().nth(shard.into())).collect();
        self.wait_for_leader(|at| {
            // A wiped member has the URL of a voter and hears of the leader, but has no replica that could follow.
            let status = views[at].status();
            Status { is_running: status.is_running && views[at].local().is_some(), ..status }
        })
    }
}

impl<S: StateMachine, M> LocalCluster<S, M> {
    fn start_all(
        count: usize,
        mut configure: impl FnMut(usize, &mut Config),
        mut prepare: impl FnMut(PathBuf) -> Open<M> + Send + 'static,
    ) -> Result<Self, Failure>
    where
        M: LocalMember + Send + 'static,
    {
        check_count(count)?;
        let site = Site::reserve()?;
        let mut prepared = Vec::new();
        for (at, url) in site.urls[..count].iter().enumerate() {
            let config = Config::new("local", url, &site.urls[..count]);
            let config = configured(config, |config| configure(at, config))?;
            create_directory(&site.dir(at))?;
            let open = prepare(site.dir(at));
            prepared.push(PreparedNode { config, open, control: Arc::new(StartControl::local()) });
        }
        // Read replicas join the cluster of the voters.
        let voters = prepared.iter().filter(|node| node.config.votes);
        let voters: Vec<_> = voters.map(|node| node.config.url.clone()).collect();
        let mut starts: Vec<Starting<S, M>> = Vec::new();
        let mut settings = Vec::new();
        for PreparedNode { mut config, open, control } in prepared {
            config.members.clone_from(&voters);
            let own = config.clone();
            starts.push(Starting::run(Arc::clone(&control), |control| open(own, control)));
            settings.push((config, control));
        }
        let members = wait_for_all(starts)?;
        let mut cluster = Self {
            nodes: Vec::new(),
            prepare: Mutex::new(Box::new(prepare)),
            as_local: |member| member,
            separated: Vec::new(),
            site,
            state: PhantomData,
        };
        for (at, (member, (config, control))) in members.into_iter().zip(settings).enumerate() {
            let node = cluster.node(at, config, member, control);
            cluster.nodes.push(node);
        }
        Ok(cluster)
    }

    /// Returns the member with this number. A stopped member refuses calls, and so do clones from before a restart.
    #[track_caller]
    pub fn member(&self, at: usize) -> &M {
        &self.nodes[at].member
    }

    /// Waits until a majority of the voters runs on one side of the partition and follows one leader. Returns the leader's
    /// number. With shards that is the leader of the root group: see [`LocalCluster::leader_of`].
    ///
    /// # Panics
    /// If that has not happened after two minutes.
    #[track_caller]
    pub fn leader(&self) -> usize {
        self.wait_for_leader(|at| self.local(at).status())
    }

    /// Stops a member gracefully, and waits until it has stopped. The member finishes its calls, and transfers its leaderships.
    ///
    /// # Errors
    /// If the member has failed, now or before.
    #[track_caller]
    pub fn stop(&mut self, at: usize) -> Result<(), Failure> {
        self.local(at).stop().wait()
    }

    /// Stops the member if it runs, and starts it with the same data directory and a new state. The member stays on its side of
    /// the partition.
    ///
    /// # Errors
    /// If the member fails to start. Without shards, the failure is [`Failure::Damaged`] if the state has lost writes that it had
    /// reported as synced.
    #[track_caller]
    pub fn restart(&mut self, at: usize) -> Result<(), Failure> {
        // A test may restart a member after its failure.
        let _ = self.stop(at);
        self.nodes[at] = self.open(at, self.nodes[at].config.clone())?;
        // Until here, only the faults at the members on the other side have kept the new transport in the partition.
        self.inject_partition();
        Ok(())
    }

    /// Stops a member abruptly: it finishes no call and transfers no leadership. [`LocalCluster::restart`] starts the member
    /// again. A stopped member stays as it is.
    ///
    /// **With shards a crash loses nothing, so it does not test `sync_applied`, and this returns `false`.** The member applies no
    /// further write, and closes its port within a heartbeat. Calls of the state machines that have begun run to their end. Then
    /// the states are dropped, and what their `Drop` does to their files stays.
    ///
    /// Without shards the crash is a power cut between two calls of the state machine, and what the state's `Drop` does to the
    /// data directory is undone. The rest of this description is about such a member.
    ///
    /// If none of the state's changes to its files since the start of the member was synced, they are all lost, and this returns
    /// `true`. So to test [`StateMachine::sync_applied`], write several times [`Config::log_bytes`] (at least 1 KiB), crash and
    /// restart: if the state has not synced, the restart fails with [`Failure::Damaged`].
    ///
    /// Otherwise the files stay as after `kill -9`. So a crash loses nothing, and a wrong `sync_applied` passes:
    ///
    /// - once any change was synced: also by the database itself, or by the kernel, which does that after about 30 s;
    /// - if a file was removed or truncated, or other threads write, or the state machine's thread writes to other files.
    ///   That thread writes snapshots unless the state has a [`copy`](StateMachine::copy) or a
    ///   [`frozen_view`](StateMachine::frozen_view);
    /// - on tmpfs (set `TMPDIR`), and on a kernel without `/proc/thread-self/io`.
    ///
    /// No page is torn, and files outside the data directory are not touched. The proof that nothing was synced counts the pages
    /// that the state machine's thread has dirtied. It can be wrong only if every synced page was changed again, and other
    /// threads have left exactly as many pages dirty in the data directory.
    ///
    /// # Errors
    /// If the state's files cannot be copied: they have more than 256 MiB, or other threads change them without a pause. The
    /// member has stopped then, too.
    #[track_caller]
    pub fn crash(&mut self, at: usize) -> Result<bool, Failure> {
        let node = &self.nodes[at];
        self.local(at).crash(&node.control, &node.crash_point, &self.site.dir(at))
    }

    /// Stops a member without a leadership transfer, and empties its data directory, like the loss of its disk.
    ///
    /// [`LocalCluster::restart`] then joins it as a new member. That needs a majority without this member, and with
    /// [`Config::require_allow`] a call of [`Member::allow`] or [`Shards::allow`]. A partition applies to the new member once it
    /// has joined. The only member of a cluster bootstraps a new cluster instead.
    ///
    /// # Errors
    /// If the directory cannot be emptied.
    #[track_caller]
    pub fn wipe(&mut self, at: usize) -> Result<(), Failure> {
        self.nodes[at].control.cancel();
        let _ = self.local(at).ended().wait();
        Ok(self.site.empty_dir(at)?)
    }

    /// Starts one more member, and returns its number when it has joined. A cluster has at most 9, with the removed ones.
    ///
    /// `configure` gets the settings of member 0, changed to a voter at the new URL, and must leave `url`, `listen` and `members`
    /// as they are. The member is [allowed](Member::allow) if the cluster requires that. If the cluster has only one member, that
    /// member is restarted first, to list the new one. A partition applies to the new member once it has joined.
    ///
    /// With [`Layout::spread`] the new member is in the [zone](Config::zone) of member 0 unless `configure` names another. Its
    /// replicas arrive after this call: wait until its [`moves_left`](crate::ShardHealth::moves_left) is 0.
    ///
    /// # Errors
    /// If the cluster has had 9 members, a setting is invalid, or the member fails to start or to join.
    ///
    /// # Panics
    /// If no leader has a majority after two minutes.
    #[track_caller]
    pub fn add(&mut self, configure: impl FnOnce(&mut Config)) -> Result<usize, Failure> {
        let at = self.nodes.len();
        check_count(at + 1)?;
        let mut config = self.nodes[0].config.clone();
        config.url = self.site.urls[at].clone();
        config.members = self.site.urls[..=at].to_vec();
        config.votes = true;
        let config = configured(config, configure)?;
        config.clone().checked()?;
        for node in &mut self.nodes {
            node.config.members.clone_from(&config.members);
        }
        if at == 1 {
            self.restart(0)?;
        }
        let leader = self.leader();
        if self.nodes[leader].config.require_allow {
            let allowed = self.local(leader).allow(&config.url).wait();
            allowed.map_err(|error| Failure::NotJoined(format!("`allow` has failed: {error}")))?;
        }
        // An earlier call may have failed, and left files there.
        self.site.empty_dir(at)?;
        self.nodes.push(self.open(at, config)?);
        self.inject_partition();
        Ok(at)
    }

    /// Separates these members from all others, in place of any earlier partition. No Raft message, forwarded write or snapshot
    /// passes in either direction, except for the rest of a snapshot that is being sent.
    #[track_caller]
    pub fn partition(&mut self, members: &[usize]) {
        assert!(members.iter().all(|at| *at < self.nodes.len()), "not all of {members:?} are in {self:?}");
        self.separated = members.to_vec();
        self.inject_partition();
    }

    /// Ends the partition. Faults that a test has injected through [`Member::transport`] or [`Shards::transport`] stay.
    pub fn heal(&mut self) {
        self.partition(&[]);
    }

    /// Compares the [digests](StateMachine::digest) of all replicas at the members that run, at one index for each shard. Call it
    /// at the end of a test, after [`LocalCluster::heal`]. Writes may go on meanwhile.
    ///
    /// # Panics
    /// If two replicas differ, if the state machine has no digest, or if a member that runs cannot read.
    #[track_caller]
    pub fn assert_equal_replicas(&self) {
        let members = (0..self.nodes.len()).map(|at| (at, self.local(at)));
        let running = Vec::from_iter(members.filter(|(_, member)| member.status().is_running));
        if let Err(cause) = compare_digests(&running) {
            panic!("{cause}");
        }
    }

    /// Changes the settings with which a member is [restarted](LocalCluster::restart), such as its
    /// [`app_version`](Config::app_version). `configure` must leave `url`, `listen` and `members` as they are.
    ///
    /// # Errors
    /// If `configure` has changed one of those.
    #[track_caller]
    pub fn configure(&mut self, at: usize, configure: impl FnOnce(&mut Config)) -> Result<(), Failure> {
        self.nodes[at].config = configured(self.nodes[at].config.clone(), configure)?;
        Ok(())
    }

    #[track_caller]
    fn local(&self, at: usize) -> &dyn LocalMember {
        (self.as_local)(self.member(at))
    }

    fn open(&self, at: usize, config: Config) -> Result<LocalNode<M>, Failure> {
        let control = Arc::new(StartControl::local());
        let open = lock(&self.prepare)(self.site.dir(at));
        let member = open(config.clone(), &control)?;
        Ok(self.node(at, config, member, control))
    }

    fn node(&self, at: usize, config: Config, member: M, control: Arc<StartControl>) -> LocalNode<M> {
        let crash_point = (self.as_local)(&member).crash_point(self.site.dir(at));
        LocalNode { config, member, control, faults: Vec::new(), crash_point }
    }

    fn is_apart(&self, one: usize, other: usize) -> bool {
        self.separated.contains(&one) != self.separated.contains(&other)
    }

    /// Injects the faults of the current partition. The new faults begin before the old ones end, so that nothing passes between
    /// members that stay apart.
    fn inject_partition(&mut self) {
        for at in 0..self.nodes.len() {
            let transport = self.local(at).transport().clone();
            let mut faults = Vec::new();
            for other in (0..self.nodes.len()).filter(|other| self.is_apart(at, *other)) {
                let peer = self.local(other).transport().id();
                // `Cut` takes effect at once, and only `Disconnect` refuses snapshots.
                for fault in [Fault::Cut, Fault::Disconnect] {
                    let injected = transport.inject(Injection::new(fault).peer(peer));
                    faults.push(injected.expect("the test has injected at most 32 other faults"));
                }
            }
            for former in std::mem::replace(&mut self.nodes[at].faults, faults) {
                transport.mend(former);
            }
        }
    }

    /// Waits until a majority follows one leader. `status_at` returns what a member knows of the group.
    #[track_caller]
    fn wait_for_leader(&self, status_at: impl Fn(usize) -> Status) -> usize {
        let deadline = Instant::now() + LEADER_WAIT_MAX;
        loop {
            if let Some(leader) = (0..self.nodes.len()).find(|at| self.is_followed(*at, &status_at)) {
                return leader;
            }
            assert!(Instant::now() < deadline, "no leader has a majority: restart members, or heal {self:?}");
            thread::sleep(POLL);
        }
    }

    fn is_followed(&self, leader: usize, status_at: impl Fn(usize) -> Status) -> bool {
        let own = status_at(leader);
        let follows = |at: &usize| {
            let status = status_at(*at);
            status.is_running
                && !self.is_apart(leader, *at)
                && own.voters.contains(&status.url)
                && (status.leader.as_ref(), status.term) == (Some(&own.url), own.term)
        };
        follows(&leader) && (0..self.nodes.len()).filter(follows).count() > own.voters.len() / 2
    }
}

fn check_count(count: usize) -> Result<(), Failure> {
    if (1..=COUNT_MAX).contains(&count) {
        return Ok(());
    }
    Err(Failure::Config {
        setting: "members",
        advice: format!("a local cluster has 1 to {COUNT_MAX} members"),
    })
}

fn configured(mut config: Config, configure: impl FnOnce(&mut Config)) -> Result<Config, Failure> {
    let url = config.url.clone();
    let members = config.members.clone();
    configure(&mut config);
    if config.url == url && config.members == members && config.listen.is_none() {
        return Ok(config);
    }
    let advice = "a local cluster chooses its addresses: leave `url`, `listen` and `members`".to_owned();
    Err(Failure::Config { setting: "url", advice })
}

/// Waits until all members have started. Returns at the first failure, because the other members would wait for the failed one.
fn wait_for_all<S: StateMachine, M: Send + 'static>(
    mut starts: Vec<Starting<S, M>>,
) -> Result<Vec<M>, Failure> {
    let mut members: Vec<_> = starts.iter().map(|_| None).collect();
    let outcome = futures_executor::block_on(future::poll_fn(|cx| {
        for (start, member) in starts.iter_mut().zip(&mut members).filter(|(_, member)| member.is_none()) {
            if let Poll::Ready(started) = Pin::new(start).poll(cx)? {
                *member = Some(started);
            }
        }
        if members.iter().all(Option::is_some) { Poll::Ready(Ok(())) } else { Poll::Pending }
    }));
    let released: Vec<_> = starts.into_iter().map(Starting::cancel).collect();
    for released in released {
        let _ = released.wait();
    }
    outcome.map(|()| members.into_iter().flatten().collect())
}

impl<S: StateMachine, M> Drop for LocalCluster<S, M> {
    /// Cancels all members first, because a regular stop would transfer the leadership to members that stop, too.
    fn drop(&mut self) {
        for node in &self.nodes {
            node.control.cancel();
        }
        for at in 0..self.nodes.len() {
            let _ = self.stop(at);
        }
    }
}

impl<S: StateMachine, M> fmt::Debug for LocalCluster<S, M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let members: Vec<_> = (0..self.nodes.len()).map(|at| self.local(at)).collect();
        f.debug_struct("LocalCluster").field("members", &members).field("separated", &self.separated).finish()
    }
}

/// The URLs and the temporary directory of one cluster.
struct Site {
    urls: Vec<String>,
    root: PathBuf,
    /// A listener that keeps other clusters from using this address, also while members are stopped.
    _reservation: TcpListener,
}

impl Site {
    fn reserve() -> Result<Self, Failure> {
        let mut found = reserve_addresses();
        for _ in 1..ADDRESS_TRIES_MAX {
            found = found.or_else(|_| reserve_addresses());
        }
        let (reservation, urls) = found
            .map_err(|error| Failure::Start(format!("no address of 127.0.0.0/8 can be used: {error}")))?;
        let root = env::temp_dir().join(format!("raftring-local-{:016x}", random_id()));
        fs::DirBuilder::new().mode(0o700).create(&root).map_err(|error| {
            io::Error::new(error.kind(), format!("cannot create {}: {error}", root.display()))
        })?;
        Ok(Self { urls, root, _reservation: reservation })
    }

    fn dir(&self, at: usize) -> PathBuf {
        self.root.join(at.to_string())
    }

    fn empty_dir(&self, at: usize) -> io::Result<()> {
        match fs_err::remove_dir_all(self.dir(at)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            _ => create_directory(&self.dir(at)),
        }
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.root);
    }
}

/// Tries to reserve a random loopback address, and returns the members' URLs. The reserved port follows from the address, so two
/// clusters that pick the same address collide.
fn reserve_addresses() -> io::Result<(TcpListener, Vec<String>)> {
    let [a, b, c, ..] = random_id().to_le_bytes();
    let host = Ipv4Addr::new(127, a.clamp(1, 127), b, c);
    let port = PORT_MIN + u16::from_le_bytes([b, c]) % PORT_CHOICES;
    let reservation = TcpListener::bind((host, port))?;
    let url = |port| {
        // Another program may listen at this port on all addresses. A child process inherits the probe until its `exec`, so
        // the probe uses another address than the member.
        TcpListener::bind((Ipv4Addr::new(127, a.clamp(1, 127) + 127, b, c), port))?;
        Ok(format!("http://{}", SocketAddr::from((host, port))))
    };
    Ok((reservation, (port + 1..).take(COUNT_MAX).map(url).collect::<io::Result<_>>()?))
}
