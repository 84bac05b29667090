//! The commands that the example and the page print work as they are.

use std::io::{BufRead, BufReader};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use raftring_testkit::{Need, example, own_host, skip, wait_for};

/// A process group, and its directory.
struct Group(Child, PathBuf);

impl Group {
    fn start(command: &mut Command, host: &str) -> Self {
        let directory = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("processes-{host}"));
        let _ = std::fs::remove_dir_all(&directory);
        std::fs::create_dir_all(&directory).expect("a directory");
        command.current_dir(&directory).env("TMPDIR", &directory).env("no_proxy", "*").process_group(0);
        Self(command.stdout(Stdio::piped()).spawn().expect("it starts"), directory)
    }

    fn lines(&mut self) -> impl Iterator<Item = String> + use<> {
        BufReader::new(self.0.stdout.take().expect("a pipe")).lines().map(|line| line.expect("text"))
    }

    fn succeeds(&mut self) -> bool {
        wait_for("it ends", || self.0.try_wait().expect("it is a child")).success()
    }
}

impl Drop for Group {
    fn drop(&mut self) {
        let _ = Command::new("bash").args(["-c", &format!("kill -9 -- -{}", self.0.id())]).output();
        let _ = self.0.wait();
        let _ = std::fs::remove_dir_all(&self.1);
    }
}

fn has_curl() -> bool {
    let has_curl = Command::new("curl").arg("--version").output().is_ok();
    if !has_curl {
        skip(Need::Curl, "curl is not installed");
    }
    has_curl
}

#[test]
#[ignore = "long"]
fn those_of_the_example_work() {
    if !has_curl() {
        return;
    }
    let host = own_host().to_string();
    let mut example = Group::start(Command::new(example("three_processes")).arg(&host), &host);
    let script = example.lines().take(5).collect::<Vec<_>>().join("\n");
    let mut shell = Group::start(Command::new("bash").args(["-ec", &script]), &own_host().to_string());
    assert!(shell.succeeds() && example.succeeds());
    assert_eq!(shell.lines().collect::<Vec<_>>(), ["ok", "ok", "blue"]);
}

#[test]
#[ignore = "long"]
fn those_of_the_page_work() {
    if !has_curl() {
        return;
    }
    let page = include_str!("../../../docs/transport/openraft.md");
    let blocks = page.split("```sh\n").skip(1).filter_map(|rest| rest.split("```").next());
    let script: String = blocks.filter(|block| block.contains("# prints ")).collect();
    let host = own_host().to_string();
    // The example has the modules that the page copies.
    let program = example("three_processes").display().to_string();
    let script = script.replace("target/debug/map", &program).replace("127.0.0.1", &host);
    let expected: Vec<_> = script.lines().filter_map(|line| line.split("# prints ").nth(1)).collect();
    assert!(expected.len() > 3, "{script}");
    let mut shell = Group::start(Command::new("bash").args(["-ec", &script]), &host);
    assert!(shell.succeeds());
    assert_eq!(shell.lines().collect::<Vec<_>>(), expected);
}
