//! A member of a cluster: a raft server of ours, or an etcd.

use std::net::{SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus, Stdio};
use std::sync::Arc;

use raftring_testkit::{Log, Process, free_port, own_host, wait_for};
use rustix::process::Signal;

use crate::certificates::Certificates;
use crate::door::Door;
use crate::seccomp::without_io_uring;

/// Always free, because each member has its own address.
const SECOND_PORT: u16 = 2380;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Kind {
    Raftring,
    Etcd,
}

/// Both kinds take the same flags, which is why there is one of these for both.
pub struct Member {
    pub name: String,
    pub kind: Kind,
    pub peer: SocketAddr,
    pub client: SocketAddr,
    /// `--initial-cluster`: `name=url,name=url`.
    pub cluster: String,
    /// `--initial-cluster-state`: `new`, or `existing` if it joins at run time.
    pub state: &'static str,
    /// Flags beyond those of every test.
    pub flags: Vec<String>,
    /// Its peer URL, if it is not `http://` and `peer`.
    pub url: Option<String>,
    /// Where it listens for members, if that is neither a socket nor `http://` and `peer`.
    pub listen: Option<String>,
    /// `--initial-advertise-peer-urls` is given.
    pub advertises: bool,
    /// Those of its clients, if they need any.
    pub certificates: Option<Arc<Certificates>>,
    /// Variables of its environment.
    pub environment: Vec<(&'static str, String)>,
    /// A network namespace in which it lives.
    pub namespace: Option<String>,
    /// Its `/etc/hosts`, if it has a namespace.
    pub hosts: Option<PathBuf>,
    /// The program of another release.
    pub released: Option<PathBuf>,
    /// All of its arguments, instead of those that follow from the other fields.
    pub arguments: Option<Vec<String>>,
    /// The error with which the kernel refuses io_uring to it.
    pub io_uring_error: Option<i32>,
    /// A command of the shell that runs in its process first, such as `ulimit`.
    pub shell: Option<String>,
    /// A directory for its data, if that is not in the directory of its log.
    pub disk: Option<PathBuf>,
    folder: PathBuf,
    // The process dies before its log is printed.
    process: Option<Process>,
    log: Log,
}

impl Member {
    /// One that is not started. Its data and its log are in `folder`.
    pub fn new(name: &str, kind: Kind, folder: &Path) -> Self {
        let host = own_host();
        Self {
            name: name.to_owned(),
            kind,
            peer: free_port(host),
            client: free_port(host),
            cluster: String::new(),
            state: "new",
            flags: Vec::new(),
            url: None,
            listen: None,
            advertises: true,
            certificates: None,
            environment: Vec::new(),
            namespace: None,
            hosts: None,
            released: None,
            arguments: None,
            io_uring_error: None,
            shell: None,
            disk: None,
            folder: folder.to_owned(),
            process: None,
            log: Log::new(folder.join(format!("{name}.log"))),
        }
    }

    /// Where the others reach it.
    pub fn peer_url(&self) -> String {
        self.url.clone().unwrap_or_else(|| format!("http://{}", self.peer))
    }

    /// Where it listens: an address has no zone there.
    fn listen_url(&self) -> String {
        let socket = self.url.clone().filter(|url| url.starts_with("unix://"));
        self.listen.clone().or(socket).unwrap_or_else(|| format!("http://{}", self.peer))
    }

    pub fn client_url(&self) -> String {
        let scheme = if self.certificates.is_some() { "https" } else { "http" };
        format!("{scheme}://{}", self.client)
    }

    /// Members reach it over TLS alone, before it is introduced.
    pub fn secure_peers(&mut self) {
        let url = format!("https://{}", self.peer);
        (self.listen, self.url) = (Some(url.clone()), Some(url));
    }

    /// The same address with TLS, at another port.
    pub fn second_peer_url(&self) -> String {
        format!("https://{}:{}", self.peer.ip(), SECOND_PORT)
    }

    /// Clients need certificates.
    pub fn secure_clients(&mut self, certificates: &Arc<Certificates>) {
        self.flags.extend(certificates.flags());
        self.certificates = Some(Arc::clone(certificates));
    }

    /// As a client of it.
    pub fn door(&self) -> Door {
        let door = Door::new(self.kind, self.client);
        match &self.certificates {
            Some(certificates) => door.with_tls(certificates.client(true)),
            None => door,
        }
    }

    pub fn data(&self) -> PathBuf {
        self.disk.as_ref().unwrap_or(&self.folder).join(format!("{}.data", self.name))
    }

    /// Everything that the member has logged, over all restarts.
    pub fn log(&self) -> String {
        self.log.text()
    }

    // ---- life and death ------------------------------------------------------------------------

    /// Starts it; the second time it finds the data that it left.
    pub fn start(&mut self) {
        assert!(self.process.is_none(), "{} runs", self.name);
        // The kernel releases the address late after a kill; on a busy machine, later than a member waits for
        // it.
        if self.namespace.is_none() {
            wait_for(format_args!("the address of {}", self.name), || TcpListener::bind(self.peer).ok());
        }
        let start = || {
            Process::spawn(
                self.command().stdin(Stdio::null()).stdout(self.log.open()).stderr(self.log.open()),
            )
        };
        self.process = Some(match self.io_uring_error {
            Some(errno) => without_io_uring(errno, start),
            None => start(),
        });
    }

    fn command(&self) -> Command {
        let mut command = self.program();
        if let Some(arguments) = &self.arguments {
            command.args(arguments);
            return command;
        }
        command
            .args(["--name", &self.name, "--data-dir"])
            .arg(self.data())
            .args(["--initial-cluster", &self.cluster, "--initial-cluster-state", self.state])
            .args(["--listen-peer-urls", &self.listen_url()])
            .args(["--listen-client-urls", &self.client_url()]);
        if self.advertises {
            command.args(["--initial-advertise-peer-urls", &self.peer_url()]);
        }
        if self.kind == Kind::Etcd {
            command.args(["--advertise-client-urls", &self.client_url()]);
            command.args(["--logger", "zap", "--log-outputs", "stderr"]);
        }
        command.args(&self.flags).envs(self.environment.iter().cloned());
        command
    }

    fn program(&self) -> Command {
        let program = match (self.kind, &self.released) {
            (_, Some(released)) => released.as_path(),
            (Kind::Raftring, None) => Path::new(env!("CARGO_BIN_EXE_raft_server")),
            (Kind::Etcd, None) => Path::new("etcd"),
        };
        if let Some(shell) = &self.shell {
            let mut command = Command::new("sh");
            command.args(["-c", &format!(r#"{shell} && exec "$0" "$@""#)]).arg(program);
            return command;
        }
        let Some(namespace) = &self.namespace else { return Command::new(program) };
        let mut command = Command::new("ip");
        command.args(["netns", "exec", namespace]);
        if let Some(hosts) = &self.hosts {
            // `ip netns exec` has made a mount namespace.
            command.args(["sh", "-c", r#"mount --bind "$0" /etc/hosts && exec "$@""#]).arg(hosts);
        }
        command.arg(program);
        command
    }

    pub fn is_running(&mut self) -> bool {
        self.process.as_mut().is_some_and(|process| process.exit_status().is_none())
    }

    pub fn peak_memory_kib(&self) -> u64 {
        self.process.as_ref().expect("it runs").figure("status", "VmHWM:")
    }

    /// SIGKILL, in the middle of whatever it does.
    pub fn kill(&mut self) {
        self.process = None;
    }

    pub fn signal(&self, signal: Signal) {
        self.process.as_ref().expect("it runs").signal(signal);
    }

    /// SIGTERM: a graceful shutdown.
    pub fn terminate(&mut self) -> ExitStatus {
        self.signal(Signal::TERM);
        self.wait()
    }

    /// Waits until the member exits by itself.
    pub fn wait(&mut self) -> ExitStatus {
        self.process.take().expect("it runs").wait()
    }
}
