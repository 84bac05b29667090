//! A cluster in one process, for the tests of applications.

use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::Poll;
use std::time::{Duration, Instant};
use std::{env, fmt, fs, future, io, thread};

use raftring::{Fault, Injection, InjectionId};

use crate::error::lock;
use crate::system::host::random_id;
use crate::system::start_control::StartControl;
use crate::{Config, Failure, Member, Starting, StateMachine};

/// A partition takes two of a transport's 64 faults for each member on the other side, and twice as many while it changes.
const COUNT_MAX: usize = 9;

/// The ports of a cluster follow one of so many from `PORT_MIN` on. All have five digits, so the URLs sort like the members,
/// and are below those that Linux gives to connections.
const PORT_MIN: u16 = 10_000;
const PORT_CHOICES: u16 = 20_000;

/// So many random addresses are tried.
const ADDRESS_TRIES_MAX: usize = 16;

/// How long [`LocalCluster::leader`] waits, and how often it looks.
const LEADER_WAIT_MAX: Duration = Duration::from_secs(120);
const LEADER_POLL: Duration = Duration::from_millis(5);

/// A cluster for tests: real members in this process, with temporary data directories and their own loopback address.
/// Any number of them can run at once, also in several processes.
///
/// Members are numbered from 0, and a number out of range panics. The methods block, also in async code. Dropping the cluster
/// stops its members and deletes their directories.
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
pub struct LocalCluster<S: StateMachine> {
    nodes: Vec<LocalNode<S>>,
    /// The mutex only makes the cluster `Sync`.
    new_state: Mutex<Box<NewState<S>>>,
    /// The members on one side of the partition.
    separated: Vec<usize>,
    // Dropped after the members.
    site: Site,
}

type NewState<S> = dyn FnMut(&Path) -> S + Send;

struct LocalNode<S: StateMachine> {
    config: Config,
    member: Member<S>,
    control: Arc<StartControl>,
    /// The faults that make the partition.
    faults: Vec<InjectionId>,
}

impl<S: StateMachine> LocalCluster<S> {
    /// Starts 1 to 9 members, and returns when all have joined.
    ///
    /// `state` is called at each start of a member with its data directory, in which the state machine may keep files of
    /// its own. Member 0 bootstraps the cluster, so its state is the initial one.
    ///
    /// # Errors
    /// As [`Member::open`].
    pub fn start(count: usize, state: impl FnMut(&Path) -> S + Send + 'static) -> Result<Self, Failure> {
        Self::start_with(count, |_, _| (), state)
    }

    /// Like [`LocalCluster::start`], with other settings. `configure` gets the number and the default settings of each member,
    /// and must leave `url`, `listen` and `members` as they are. [Read replicas](Config::votes) need at least two voters.
    ///
    /// # Errors
    /// As [`Member::open`].
    pub fn start_with(
        count: usize,
        mut configure: impl FnMut(usize, &mut Config),
        mut state: impl FnMut(&Path) -> S + Send + 'static,
    ) -> Result<Self, Failure> {
        if !(1..=COUNT_MAX).contains(&count) {
            let advice = format!("a local cluster has 1 to {COUNT_MAX} members");
            return Err(Failure::Config { setting: "members", advice });
        }
        let site = Site::reserve(count)?;
        let mut prepared = Vec::new();
        for (at, url) in site.urls.iter().enumerate() {
            let mut config = Config::new("local", url, &site.urls);
            configure(at, &mut config);
            if config.url != *url || config.members != site.urls || config.listen.is_some() {
                let advice =
                    "a local cluster chooses its addresses: leave `url`, `listen` and `members`".to_owned();
                return Err(Failure::Config { setting: "url", advice });
            }
            fs_err::create_dir(site.dir(at))?;
            prepared.push((config, state(&site.dir(at)), Arc::new(StartControl::local())));
        }
        // Read replicas join the cluster of the voters.
        let voters = prepared.iter().filter(|(config, ..)| config.votes);
        let voters: Vec<_> = voters.map(|(config, ..)| config.url.clone()).collect();
        prepared.iter_mut().for_each(|(config, ..)| config.members.clone_from(&voters));
        let (starts, rest): (Vec<_>, Vec<_>) = (prepared.into_iter().enumerate())
            .map(|(at, (config, state, control))| {
                (
                    Starting::new(&site.dir(at), config.clone(), |_| Ok(state), Arc::clone(&control)),
                    (config, control),
                )
            })
            .unzip();
        let nodes = (wait_for_all(starts)?.into_iter().zip(rest))
            .map(|(member, (config, control))| LocalNode { config, member, control, faults: Vec::new() })
            .collect();
        Ok(Self { nodes, new_state: Mutex::new(Box::new(state)), separated: Vec::new(), site })
    }

    /// Returns a member. A stopped one refuses calls, and so do clones from before a restart.
    #[track_caller]
    pub fn member(&self, at: usize) -> &Member<S> {
        &self.nodes[at].member
    }

    /// Waits until a majority of the voters runs on one side of the partition and follows one leader. Returns its number.
    ///
    /// # Panics
    /// If that has not happened after two minutes.
    #[track_caller]
    pub fn leader(&self) -> usize {
        let deadline = Instant::now() + LEADER_WAIT_MAX;
        loop {
            if let Some(leader) = (0..self.nodes.len()).find(|at| self.is_followed(*at)) {
                return leader;
            }
            assert!(Instant::now() < deadline, "no leader has a majority: restart members, or heal {self:?}");
            thread::sleep(LEADER_POLL);
        }
    }

    /// Calls [`Member::stop`], and waits for it.
    ///
    /// # Errors
    /// If the member has failed, now or before.
    #[track_caller]
    pub fn stop(&mut self, at: usize) -> Result<(), Failure> {
        self.member(at).stop().wait()
    }

    /// Stops the member if it runs, and starts it with the same data directory and a new state. It stays on its side of the
    /// partition.
    ///
    /// # Errors
    /// As [`Member::open`].
    #[track_caller]
    pub fn restart(&mut self, at: usize) -> Result<(), Failure> {
        // A test may restart a member after its failure.
        let _ = self.stop(at);
        let (dir, control) = (self.site.dir(at), Arc::new(StartControl::local()));
        let (node, state) = (&mut self.nodes[at], lock(&self.new_state)(&dir));
        node.member = Member::open_controlled(&dir, node.config.clone(), |_| Ok(state), &control)?;
        (node.control, node.faults) = (control, Vec::new());
        // Until here the faults of the members on the other side have kept it apart.
        self.inject_partition();
        Ok(())
    }

    /// Separates these members from all others, instead of an earlier partition. No raft message, forwarded write or snapshot
    /// passes in either direction, except for the rest of a snapshot that is being sent.
    #[track_caller]
    pub fn partition(&mut self, members: &[usize]) {
        assert!(members.iter().all(|at| *at < self.nodes.len()), "not all of {members:?} are in {self:?}");
        self.separated = members.to_vec();
        self.inject_partition();
    }

    /// Ends the partition. Faults that a test has injected through [`Member::transport`] stay.
    pub fn heal(&mut self) {
        self.partition(&[]);
    }

    fn is_apart(&self, one: usize, other: usize) -> bool {
        self.separated.contains(&one) != self.separated.contains(&other)
    }

    /// The new faults begin before the old ones end, so that nothing passes between members that stay apart.
    fn inject_partition(&mut self) {
        for at in 0..self.nodes.len() {
            let transport = self.member(at).transport().clone();
            let others = (0..self.nodes.len()).filter(|other| self.is_apart(at, *other));
            // `Cut` takes effect at once, and only `Disconnect` refuses snapshots.
            let faults = (others.map(|other| self.member(other).transport().id()))
                .flat_map(|id| [Fault::Cut, Fault::Disconnect].map(|fault| Injection::new(fault).peer(id)))
                .map(|fault| transport.inject(fault).expect("the test has injected at most 32 other faults"))
                .collect();
            for former in std::mem::replace(&mut self.nodes[at].faults, faults) {
                transport.mend(former);
            }
        }
    }

    fn is_followed(&self, leader: usize) -> bool {
        let own = self.member(leader).status();
        let follows = |at: &usize| {
            let status = self.member(*at).status();
            status.is_running
                && !self.is_apart(leader, *at)
                && own.voters.contains(&status.url)
                && (status.leader.as_ref(), status.term) == (Some(&own.url), own.term)
        };
        follows(&leader) && (0..self.nodes.len()).filter(follows).count() > own.voters.len() / 2
    }
}

/// Returns at the first failure, because the other members would wait for the failed one.
fn wait_for_all<S: StateMachine>(mut starts: Vec<Starting<S>>) -> Result<Vec<Member<S>>, Failure> {
    let mut members = vec![None; starts.len()];
    let outcome = futures_executor::block_on(future::poll_fn(|cx| {
        for (start, member) in starts.iter_mut().zip(&mut members).filter(|(_, member)| member.is_none()) {
            if let Poll::Ready(started) = Pin::new(start).poll(cx)? {
                *member = Some(started);
            }
        }
        if members.iter().all(Option::is_some) { Poll::Ready(Ok(())) } else { Poll::Pending }
    }));
    let released: Vec<_> = starts.into_iter().map(Starting::cancel).collect();
    released.into_iter().for_each(|released| _ = released.wait());
    outcome.map(|()| members.into_iter().flatten().collect())
}

impl<S: StateMachine> Drop for LocalCluster<S> {
    /// A regular stop would transfer the leadership to members that stop, too.
    fn drop(&mut self) {
        self.nodes.iter().for_each(|node| node.control.cancel());
        self.nodes.iter().for_each(|node| _ = node.member.stop().wait());
    }
}

impl<S: StateMachine> fmt::Debug for LocalCluster<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let members: Vec<_> = self.nodes.iter().map(|node| &node.member).collect();
        f.debug_struct("LocalCluster").field("members", &members).field("separated", &self.separated).finish()
    }
}

/// The URLs and the temporary directory of one cluster.
struct Site {
    urls: Vec<String>,
    root: PathBuf,
    /// Keeps other clusters from this address, also while members are stopped.
    _reservation: TcpListener,
}

impl Site {
    fn reserve(count: usize) -> Result<Self, Failure> {
        let mut found = reserve_addresses(count);
        for _ in 1..ADDRESS_TRIES_MAX {
            found = found.or_else(|_| reserve_addresses(count));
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
}

impl Drop for Site {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.root);
    }
}

/// Tries a random loopback address. The port follows from the address, so two clusters with one address want the same port.
fn reserve_addresses(count: usize) -> io::Result<(TcpListener, Vec<String>)> {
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
    Ok((reservation, (port + 1..).take(count).map(url).collect::<io::Result<_>>()?))
}
