//! Runs the `raftring-ctl` of a release, or today's.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use raftring_testkit::wait_until;
use serde_json::Value;

use crate::process::TOKEN;

/// The exit codes after which a command is repeated: a refusal, and a cluster that is not healthy yet.
const NOT_YET: [i32; 2] = [3, 7];

pub(crate) struct Ctl {
    program: PathBuf,
    endpoint: String,
}

impl Ctl {
    pub(crate) fn new(program: &Path, endpoint: &str) -> Self {
        Self { program: program.to_owned(), endpoint: endpoint.to_owned() }
    }

    /// Repeats a command until it succeeds, and returns its JSON. A busy machine may cause refusals.
    #[track_caller]
    pub(crate) fn until_done(&self, arguments: &[&str]) -> Value {
        let mut result = Value::Null;
        wait_until(format!("{arguments:?} succeeds"), || {
            let (code, json) = self.run(arguments);
            assert!(code == 0 || NOT_YET.contains(&code), "{arguments:?} has exited with {code}: {json}");
            result = json;
            code == 0
        });
        result
    }

    /// Removes a member. The removal is repeated also after an unknown outcome, until `status` no longer lists the member.
    #[track_caller]
    pub(crate) fn remove(&self, url: &str) {
        wait_until("the member is removed", || {
            let (code, json) = self.run(&["remove", url, "--yes"]);
            assert!([0, 3, 4].contains(&code), "the removal has exited with {code}: {json}");
            assert!(code != 0 || json["removed"] == url, "{json}");
            code == 0 || !urls_in(&self.run(&["status"]).1).contains(&url)
        });
    }

    /// Returns the exit code and the JSON.
    pub(crate) fn run(&self, arguments: &[&str]) -> (i32, Value) {
        let mut command = Command::new(&self.program);
        command.env_clear().env("RAFTRING_ENDPOINTS", &self.endpoint).env("RAFTRING_TOKEN", TOKEN);
        command.args(arguments).args(["--json", "--response-timeout=1m"]).stdin(Stdio::null());
        let output = command.output().expect("it starts");
        eprint!("{}", String::from_utf8_lossy(&output.stderr));
        (output.status.code().expect("no signal"), serde_json::from_slice(&output.stdout).expect("JSON"))
    }
}

/// The members in the result of `status`.
pub(crate) fn urls_in(status: &Value) -> Vec<&str> {
    let members = status["members"].as_array().expect("a list");
    members.iter().map(|member| member["url"].as_str().expect("a URL")).collect()
}
