//! A place for members, and runs of the command.

use std::io::{self, BufRead, Write};
use std::path::PathBuf;
use std::process::{Command, Output, Stdio};
use std::{env, fs};

use raftring_member::{Config, Entry, Member, StateMachine};
use raftring_testkit::{PATIENCE, own_host};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use serde_json::Value;
use tempfile::TempDir;

pub(crate) const TOKEN: &str = "0123456789abcdef0123456789abcdef";

/// A working directory, and a loopback address at which no port is in use.
pub(crate) struct Site {
    pub(crate) root: TempDir,
    pub(crate) host: String,
    /// For the command, and for members in other processes.
    pub(crate) variables: Vec<(&'static str, String)>,
}

impl Site {
    pub(crate) fn new() -> Self {
        let host = own_host().to_string();
        let mut site = Self { root: TempDir::new().expect("a directory"), host, variables: Vec::new() };
        site.variables = vec![("RAFTRING_ENDPOINTS", site.url(0)), ("RAFTRING_TOKEN", TOKEN.to_owned())];
        site
    }

    pub(crate) fn url(&self, at: usize) -> String {
        format!("http://{}:{}", self.host, 9001 + at)
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.root.path().join(name)
    }

    pub(crate) fn set(&mut self, name: &'static str, value: impl Into<String>) {
        self.variables.push((name, value.into()));
    }

    /// Writes a new CA and a certificate for members and operators, and sets their variables.
    pub(crate) fn issue_certificate(&mut self, name: &str) {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.distinguished_name.push(DnType::CommonName, name);
        let authority =
            CertifiedIssuer::self_signed(params, KeyPair::generate().expect("a key")).expect("a CA");
        let mut params =
            CertificateParams::new([self.host.clone(), "127.0.0.1".to_owned()]).expect("addresses");
        params.not_after = rcgen::date_time_ymd(2100, 1, 1);
        let key = KeyPair::generate().expect("a key");
        let certificate = params.signed_by(&key, &authority).expect("a certificate");
        for (variable, kind, text) in [
            ("RAFTRING_CERT", "crt", certificate.pem()),
            ("RAFTRING_KEY", "key", key.serialize_pem()),
            ("RAFTRING_CACERT", "ca", authority.pem()),
        ] {
            fs::write(self.path(&format!("{name}.{kind}")), text).expect("a file");
            self.set(variable, format!("{name}.{kind}"));
        }
    }

    pub(crate) fn program(&self, path: impl Into<PathBuf>) -> Command {
        let mut command = Command::new(path.into());
        command.env_clear().envs(self.variables.clone()).current_dir(&self.root).stdin(Stdio::null());
        command
    }

    /// The arguments are separated by spaces.
    pub(crate) fn command(&self, arguments: &str) -> Command {
        let mut command = self.program(env!("CARGO_BIN_EXE_raftring-ctl"));
        command.args(arguments.split_whitespace());
        if !arguments.contains("--response-timeout") {
            command.arg("--response-timeout=1m");
        }
        command
    }

    pub(crate) fn run(&self, arguments: &str) -> Run {
        Run::of(self.command(arguments).output().expect("it starts"))
    }

    /// Returns standard output and standard error.
    #[track_caller]
    pub(crate) fn expect(&self, code: i32, arguments: &str) -> String {
        let run = self.run(arguments);
        assert_eq!(run.code, Some(code), "{arguments}: {run:?}");
        run.out + &run.err
    }

    #[track_caller]
    pub(crate) fn json(&self, code: i32, arguments: &str) -> Value {
        let run = self.run(&format!("{arguments} --json"));
        assert_eq!(run.code, Some(code), "{arguments}: {run:?}");
        run.json()
    }

    /// For a member in this process, with the token.
    pub(crate) fn config(&self, at: usize, count: usize) -> Config {
        let mut config = Config::new("shop", self.url(at), (0..count).map(|at| self.url(at)));
        (config.admin_token, config.timeout) = (Some(TOKEN.to_owned()), PATIENCE);
        config
    }

    pub(crate) fn open(&self, directory: &str, config: Config) -> Member<Blob> {
        Member::open(self.path(directory), config, Blob::default()).expect("it starts")
    }

    pub(crate) fn cluster(&self, count: usize, configure: impl Fn(&mut Config)) -> Vec<Member<Blob>> {
        let start = |at: usize| {
            let mut config = self.config(at, count);
            configure(&mut config);
            Member::start(self.path(&at.to_string()), config, Blob::default())
        };
        let starts = Vec::from_iter((0..count).map(start));
        starts.into_iter().map(|start| start.wait().expect("it starts")).collect()
    }

    /// The names of the files that are no directories.
    pub(crate) fn files(&self) -> Vec<String> {
        let files = fs::read_dir(&self.root).expect("a directory").flatten().filter(|it| !it.path().is_dir());
        files.map(|file| file.file_name().to_string_lossy().into_owned()).collect()
    }
}

#[derive(Debug)]
pub(crate) struct Run {
    pub(crate) code: Option<i32>,
    pub(crate) out: String,
    pub(crate) err: String,
}

impl Run {
    pub(crate) fn of(output: Output) -> Self {
        let [out, err] = [output.stdout, output.stderr].map(|bytes| String::from_utf8(bytes).expect("UTF-8"));
        Self { code: output.status.code(), out, err }
    }

    #[track_caller]
    pub(crate) fn json(&self) -> Value {
        serde_json::from_str(&self.out).unwrap_or_else(|error| panic!("{error}: {self:?}"))
    }
}

/// All writes, one after the other. It panics at the write `poison`.
#[derive(Default)]
pub(crate) struct Blob(pub(crate) Vec<u8>);

impl StateMachine for Blob {
    type Answer = u64;

    fn apply(&mut self, write: Entry<'_>) -> u64 {
        assert!(write.data != b"poison", "a bad write");
        self.0.extend(write.data);
        write.index
    }

    fn save(&self, to: &mut dyn Write) -> io::Result<()> {
        to.write_all(&self.0)
    }

    fn restore(mut self, from: &mut dyn BufRead) -> io::Result<Self> {
        self.0.clear();
        from.read_to_end(&mut self.0).map(|_| self)
    }
}

#[track_caller]
pub(crate) fn has(text: &str, part: &str) {
    assert!(text.contains(part), "no {part:?} in:\n{text}");
}
