//! Processes of the service, and a client.

use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, TcpStream};
use std::ops::{Deref, DerefMut};
use std::path::PathBuf;
use std::process::Command;

use raftring_testkit::{PATIENCE, ProcessCluster, TOKEN, own_host, wait_for};
use serde_json::Value;

pub(crate) const PROGRAM: &str = env!("CARGO_BIN_EXE_raftring-service");

#[derive(Debug)]
pub(crate) struct Response {
    pub(crate) status: u16,
    pub(crate) body: Vec<u8>,
}

impl Response {
    pub(crate) fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }

    /// The JSON of a successful response.
    #[track_caller]
    pub(crate) fn ok(&self) -> Value {
        assert_eq!(self.status, 200, "{}", self.text());
        serde_json::from_slice(&self.body).unwrap_or_default()
    }
}

/// `request` is a method and a path.
pub(crate) fn send(mut socket: TcpStream, request: &str, token: &str, body: &str) -> io::Result<Response> {
    socket.set_read_timeout(Some(PATIENCE))?;
    let headers =
        format!("connection: close\r\nauthorization: Bearer {token}\r\ncontent-length: {}", body.len());
    socket.write_all(format!("{request} HTTP/1.1\r\nhost: kv\r\n{headers}\r\n\r\n{body}").as_bytes())?;
    let mut bytes = Vec::new();
    // A reset follows the response to a request that the server has not read to its end.
    let read = socket.read_to_end(&mut bytes);
    let Some(end) = bytes.windows(4).position(|it| it == b"\r\n\r\n") else {
        return Err(read.err().unwrap_or_else(|| io::ErrorKind::UnexpectedEof.into()));
    };
    let status = String::from_utf8_lossy(&bytes[9..12]).parse().expect("a status");
    Ok(Response { status, body: bytes.split_off(end + 4) })
}

/// A client of the members on this address.
#[derive(Clone, Copy)]
pub(crate) struct Host(pub(crate) Ipv4Addr);

impl Host {
    pub(crate) fn connect(&self, at: usize) -> io::Result<TcpStream> {
        TcpStream::connect(format!("{}:808{at}", self.0))
    }

    pub(crate) fn try_call(&self, at: usize, request: &str, body: &str) -> io::Result<Response> {
        send(self.connect(at)?, request, "", body)
    }

    #[track_caller]
    pub(crate) fn call(&self, at: usize, request: &str, body: &str) -> Response {
        self.try_call(at, request, body).expect(request)
    }

    pub(crate) fn try_admin(&self, at: usize, request: &str, token: &str) -> io::Result<Response> {
        send(TcpStream::connect(format!("{}:909{at}", self.0))?, request, token, "")
    }

    #[track_caller]
    pub(crate) fn admin(&self, at: usize, request: &str) -> Response {
        self.try_admin(at, request, TOKEN).expect(request)
    }

    /// All records that this member lists.
    pub(crate) fn list(&self, at: usize) -> Vec<Value> {
        let mut records = Vec::<Value>::new();
        loop {
            let after = records.last().and_then(|last| last["key"].as_str()).unwrap_or_default();
            let page = self.call(at, &format!("GET /kv?after={after}"), "").ok();
            records.extend_from_slice(page["records"].as_array().expect("records"));
            if page["more"] == false {
                return records;
            }
        }
    }

    /// Watches until it has `count` changes after a revision.
    pub(crate) fn watch(&self, at: usize, mut after: u64, count: usize) -> Vec<Value> {
        let mut records = Vec::new();
        wait_for("changes", || {
            let response = self.call(at, &format!("GET /watch?after={after}"), "");
            let page = (response.status < 503).then(|| response.ok())?;
            after = page["revision"].as_u64().expect("a revision");
            records.extend_from_slice(page["records"].as_array().expect("records"));
            (records.len() >= count).then_some(())
        });
        records
    }
}

/// Members 0, 1 and 2 are the initial ones.
pub(crate) struct Cluster {
    local: ProcessCluster,
    pub(crate) host: Host,
    pub(crate) scheme: &'static str,
    /// The program of the members that start from now on.
    pub(crate) program: PathBuf,
    /// Their variables.
    pub(crate) environment: Vec<(&'static str, String)>,
    /// Shell commands that set their limits, such as `ulimit -n 1024`.
    pub(crate) limits: &'static str,
}

impl Cluster {
    pub(crate) fn new() -> Self {
        Self::at(own_host())
    }

    pub(crate) fn at(host: Ipv4Addr) -> Self {
        let environment = vec![("KV_ADMIN_TOKEN", TOKEN.to_owned())];
        Self {
            local: ProcessCluster::new(host),
            host: Host(host),
            scheme: "http",
            program: PROGRAM.into(),
            environment,
            limits: ":",
        }
    }

    /// Member 0 lists no other.
    pub(crate) fn of_one() -> Self {
        let mut cluster = Self::new();
        cluster.environment.push(("KV_MEMBERS", cluster.url(0)));
        cluster
    }

    pub(crate) fn started(mut self) -> Self {
        self.start(&[0, 1, 2]);
        self
    }

    pub(crate) fn url(&self, at: usize) -> String {
        self.local.url(at).replacen("http", self.scheme, 1)
    }

    pub(crate) fn command(&self, at: usize) -> Command {
        let mut command = Command::new("/bin/sh");
        command.args(["-ec", &format!(r#"{}; exec "$0" "$@""#, self.limits)]).arg(&self.program);
        (command.env_clear().stderr(self.open_log(at)))
            .env("KV_CLUSTER", "kv")
            .env("KV_DIR", self.directory(at))
            .env("KV_URL", self.url(at))
            .env("KV_MEMBERS", [0, 1, 2].map(|at| self.url(at)).join(","))
            .env("KV_CLIENT_LISTEN", format!("{}:808{at}", self.host.0))
            .env("KV_ADMIN_LISTEN", format!("{}:909{at}", self.host.0))
            .env("KV_TIMEOUT_MS", "60000")
            .envs(self.environment.clone());
        command
    }

    pub(crate) fn spawn(&mut self, at: usize) {
        let mut command = self.command(at);
        self.local.spawn(at, &mut command);
    }

    /// Starts members, and waits until they are ready.
    pub(crate) fn start(&mut self, members: &[usize]) {
        for &at in members {
            self.spawn(at);
        }
        for &at in members {
            wait_for("readiness", || {
                self.assert_runs(at);
                self.host.try_admin(at, "GET /readyz", "").ok().filter(|it| it.status == 200)
            });
        }
    }

    pub(crate) fn status(&self, at: usize) -> Value {
        self.host.admin(at, "GET /status").ok()
    }

    pub(crate) fn gauge(&self, at: usize, name: &str) -> usize {
        let metrics = self.host.admin(at, "GET /metrics").text();
        metrics.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.parse().ok()).expect(name)
    }

    /// The leader that this member knows.
    pub(crate) fn leader(&self, at: usize) -> usize {
        wait_for("a leader", || {
            let status = self.status(at);
            (0..4).find(|&at| status["leader"] == self.url(at))
        })
    }
}

impl Deref for Cluster {
    type Target = ProcessCluster;

    fn deref(&self) -> &ProcessCluster {
        &self.local
    }
}

impl DerefMut for Cluster {
    fn deref_mut(&mut self) -> &mut ProcessCluster {
        &mut self.local
    }
}
