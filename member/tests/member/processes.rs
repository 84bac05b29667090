//! The examples as processes, which are killed.

use std::fs;
use std::net::Ipv4Addr;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::mpsc::Receiver;

use raftring_testkit::{PATIENCE, Process, eventually, example, free_port};

use crate::cluster::Site;

/// An example that answers each line of its input with a line.
pub(crate) struct Example {
    process: Process,
    lines: Receiver<String>,
}

impl Example {
    pub(crate) fn start(command: &mut Command) -> Self {
        let mut process = Process::spawn(command.stdin(Stdio::piped()).stdout(Stdio::piped()));
        Self { lines: process.take_lines(), process }
    }

    /// One of three members of the example `map`. Its errors go to a file beside the site's directories.
    pub(crate) fn map(site: &Site, at: usize, dir: &Path) -> Self {
        let errors = fs::File::create(site.dir(at).with_extension("errors")).expect("a file");
        Self::start(
            Command::new(example("map")).arg(dir).arg(site.url(at)).args(site.urls(0..3)).stderr(errors),
        )
    }

    pub(crate) fn tell(&mut self, line: &str) {
        // It may have ended.
        let _ = self.process.tell(line);
    }

    /// `None` if it has ended.
    pub(crate) fn answer(&self) -> Option<String> {
        self.lines
            .recv_timeout(PATIENCE)
            .ok()
            .and_then(|line| if line == "ready" { self.answer() } else { Some(line) })
    }

    /// Repeats a command until it has an answer.
    pub(crate) fn ask(&mut self, line: &str) -> String {
        let mut answer = String::new();
        eventually(|| {
            self.tell(line);
            answer = self.answer().expect("it runs");
            !answer.starts_with("error")
        });
        answer
    }

    pub(crate) fn has_failed(&mut self) -> bool {
        self.process.exit_status().is_some_and(|status| !status.success())
    }
}

#[test]
#[ignore = "long"]
fn the_program_of_the_readme_keeps_its_notes_through_kills_and_gets_a_fourth_member() {
    let program = include_str!("../../examples/notes/program.rs");
    let readme = include_str!("../../docs/guide.md");
    assert!(readme.contains(&format!("\n{program}```")), "the guide prints another program");

    let dir = tempfile::tempdir().expect("a directory");
    let ports = [(); 4].map(|()| free_port(Ipv4Addr::LOCALHOST).port().to_string());
    let start = |at: usize| {
        Example::start(Command::new(example("notes")).arg(&ports[at]).args(&ports[..3]).current_dir(&dir))
    };
    let note = |member: &mut Example, line: &str| {
        member.tell(line);
        member.answer().expect("it runs")
    };
    let mut members = [0, 1, 2].map(start);
    assert_eq!(note(&mut members[0], "milk"), "milk;");
    assert_eq!(note(&mut members[1], "tea"), "milk;tea;");
    assert_eq!(note(&mut members[2], "rice"), "milk;tea;rice;");
    drop(members);
    // The fourth waits until there is a leader, however long that takes.
    let mut members = [0, 1, 2, 3].map(start);
    assert_eq!(note(&mut members[3], "salt"), "milk;tea;rice;salt;");
    assert_eq!(note(&mut members[0], "oil"), "milk;tea;rice;salt;oil;");
}

#[test]
#[ignore = "long"]
fn the_queue_on_sqlite_keeps_its_jobs_through_a_kill() {
    let site = Site::new(1);
    let start =
        || Example::start(Command::new(example("sqlite")).arg(site.dir(0)).arg(site.url(0)).arg(site.url(0)));
    let mut queue = start();
    assert!(queue.ask("add mow").starts_with("job") && queue.ask("add rake").starts_with("job"));
    drop(queue);
    let mut queue = start();
    assert_eq!(["take", "count", "take", "take"].map(|line| queue.ask(line)), ["mow", "1", "rake", "-"]);
}
