//! Runs the `raftring-ctl` of a release, or today's.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use serde_json::Value;

use crate::cluster::ProcessCluster;
use crate::wait::wait_for;

/// [`Ctl`] sends this token, so members need it in `RAFTRING_TOKEN`.
pub const TOKEN: &str = "the-token-of-the-tests";

/// The exit codes after which a command is repeated: a refusal, and a cluster that is not healthy yet.
const NOT_YET: [i32; 2] = [3, 7];

/// A `raftring-ctl` with one endpoint. It runs in the root directory of its cluster.
#[derive(Debug)]
pub struct Ctl {
    program: PathBuf,
    endpoint: String,
    directory: PathBuf,
}

impl Ctl {
    /// Member `at` is the endpoint.
    pub fn new(program: &Path, cluster: &ProcessCluster, at: usize) -> Self {
        Self { program: program.to_owned(), endpoint: cluster.url(at), directory: cluster.root().to_owned() }
    }

    /// Returns a command that is not started yet.
    pub fn command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(&self.program);
        command.env_clear().env("RAFTRING_ENDPOINTS", &self.endpoint).env("RAFTRING_TOKEN", TOKEN);
        command.args(arguments).arg("--response-timeout=1m");
        command.current_dir(&self.directory).stdin(Stdio::null());
        command
    }

    /// Runs a command once, and returns its exit code and its JSON.
    pub fn run(&self, arguments: &[&str]) -> (i32, Value) {
        let (code, text) = self.output(&[arguments, &["--json"]].concat());
        (code, serde_json::from_str(&text).expect("JSON"))
    }

    /// Repeats a command until it succeeds, and returns its JSON. A busy machine may cause refusals.
    #[track_caller]
    pub fn until_done(&self, arguments: &[&str]) -> Value {
        serde_json::from_str(&self.text_when_done(&[arguments, &["--json"]].concat())).expect("JSON")
    }

    /// Like [`Self::until_done`], but returns the text for people.
    #[track_caller]
    pub fn text_when_done(&self, arguments: &[&str]) -> String {
        wait_for(format!("{arguments:?} succeeds"), || {
            let (code, text) = self.output(arguments);
            assert!(code == 0 || NOT_YET.contains(&code), "{arguments:?} has exited with {code}: {text}");
            (code == 0).then_some(text)
        })
    }

    fn output(&self, arguments: &[&str]) -> (i32, String) {
        let output = self.command(arguments).output().expect("it starts");
        eprint!("{}", String::from_utf8_lossy(&output.stderr));
        (output.status.code().expect("no signal"), String::from_utf8(output.stdout).expect("text"))
    }
}
