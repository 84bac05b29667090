//! A cluster with plain URLs on a network is upgraded, and then moves to a secret by the steps of the manual.

use std::net::Ipv4Addr;
use std::path::Path;
use std::process::Command;
use std::sync::Mutex;
use std::sync::mpsc::{TryRecvError, channel};
use std::time::{Duration, SystemTime};
use std::{fs, thread};

use raftring_testkit::{Ctl, is_isolated, run_isolated, todays_ctl, wait_for, wait_until};

use crate::cluster::{Cluster, PROGRAM, files_in, redis_tool};

/// It exists only in the test's network namespace, and is no loopback address.
const HOST: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 1);

const SECRET: &str = "2f8a1c4e7b90d3566ce1f02ab49d8e7351c7e0a94d3b86f2e5a1097cd4b3f628";
const NEXT_SECRET: &str = "9b1d47e0c3a85f6216e8d0b7a4c9f3525d7e0a18c6b4f9e3a2d5c8071f6b3e94";

/// The settings that an operator changes, for the members and for `raftring-ctl`.
struct Operator {
    cluster: Cluster,
    variables: Vec<(&'static str, String)>,
    urls: [String; 3],
}

impl Operator {
    fn secure_url(&self, at: usize) -> String {
        self.cluster.url(at).replace("http:", "https:")
    }

    fn ctl(&self, arguments: &str) -> (Option<i32>, String) {
        let mut command =
            Ctl::new(&todays_ctl(), &self.cluster, 0).command(&Vec::from_iter(arguments.split(' ')));
        let output = command.envs(self.variables.clone()).output().expect("it starts");
        (output.status.code(), String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned())
    }

    fn ctl_until_done(&self, arguments: &str) {
        wait_for(arguments, || {
            let (code, text) = self.ctl(arguments);
            assert!(matches!(code, Some(0 | 3 | 7)), "{arguments}: {text}");
            (code == Some(0)).then_some(())
        });
    }

    fn member(&self, at: usize) -> Command {
        let mut command = self.cluster.command(at);
        command.env("KV_URL", &self.urls[at]).envs(self.variables.clone());
        command
    }

    /// Restarts a member with today's build, while a client writes at the next member.
    fn restart(&mut self, at: usize, writes_at: &Mutex<usize>, while_down: impl FnOnce(&Self)) {
        self.ctl_until_done("wait --can-lose-voter");
        *writes_at.lock().expect("no write fails") = (at + 1) % 3;
        self.cluster.stop(at);
        while_down(self);
        let command = &mut self.member(at);
        self.cluster.spawn(at, command);
        self.cluster.wait_for_clients(at);
    }

    fn restart_all(&mut self, writes_at: &Mutex<usize>) {
        (0..3).for_each(|at| self.restart(at, writes_at, |_| ()));
    }

    fn assert_exits_without_touching_its_data(&self, at: usize) {
        let files = || {
            let describe = |path: &Path| -> Option<(SystemTime, Vec<u8>)> {
                Some((path.metadata().ok()?.modified().ok()?, fs::read(path).ok()?))
            };
            Vec::from_iter(files_in(&self.cluster.directory(at)).iter().map(|path| describe(path)))
        };
        let before = files();
        let output = self.member(at).env_remove("RAFTRING_PLAINTEXT").output().expect("it starts");
        let text = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(78), "{text}");
        assert!(text.contains("https://") && text.contains("RAFTRING_PLAINTEXT=allow"), "{text}");
        assert!(files() == before, "the data has changed");
    }

    /// Replaces the file of all members, and waits for the line with which each reports the reload.
    fn install_secrets(&self, lines: &[&str]) {
        let reloads = |at| self.cluster.log(at).matches("were reloaded").count();
        let before = [0, 1, 2].map(reloads);
        fs::write(self.cluster.path("new"), lines.join("\n")).expect("a file");
        fs::rename(self.cluster.path("new"), self.cluster.path("secret")).expect("both are ours");
        wait_until("all have reloaded", || (0..3).all(|at| reloads(at) > before[at]));
    }

    fn upgrade(&mut self, writes_at: &Mutex<usize>) {
        let (code, text) = self.ctl("snapshot");
        assert!(code == Some(6) && text.contains("RAFTRING_PLAINTEXT=allow"), "{text}");
        self.variables.push(("RAFTRING_PLAINTEXT", "allow".to_owned()));
        for at in 0..3 {
            self.restart(at, writes_at, |operator| operator.assert_exits_without_touching_its_data(at));
        }
    }

    fn move_to_secret(&mut self, writes_at: &Mutex<usize>) {
        let file = self.cluster.path("secret");
        fs::write(&file, SECRET).expect("a file");
        self.variables.push(("RAFTRING_SECRET_FILE", file.display().to_string()));
        for at in 0..3 {
            self.restart(at, writes_at, |operator| operator.assert_exits_without_touching_its_data(at));
        }
        for at in 0..3 {
            self.urls[at] = self.secure_url(at);
            self.ctl_until_done(&format!("move {} {}", self.cluster.url(at), self.urls[at]));
            self.restart(at, writes_at, |_| ());
        }
        self.variables.retain(|(name, _)| *name != "RAFTRING_PLAINTEXT");
        self.variables.extend(["KV_MEMBERS", "RAFTRING_ENDPOINTS"].map(|name| (name, self.urls.join(","))));
        self.restart_all(writes_at);
    }

    /// This joiner has the secret and the opt-out, so only the leader can keep its plain port out of the cluster.
    fn assert_refuses_plain_joiner(&mut self) {
        let mut joiner = self.cluster.command(3);
        joiner.envs(self.variables.clone()).env("RAFTRING_PLAINTEXT", "allow");
        self.cluster.spawn(3, &mut joiner);
        wait_until("a member warns", || {
            (0..3).any(|at| self.cluster.log(at).contains("without TLS is not admitted"))
        });
        self.cluster.kill(3);
        let (_, status) = self.ctl("status");
        assert!(status.contains(&self.urls[0]) && !status.contains(&self.cluster.url(3)), "{status}");
    }
}

/// `first` is the program that runs the cluster before its upgrade.
pub(crate) fn upgrade_and_move_to_a_secret(first: &Path) {
    if !is_isolated() {
        return;
    }
    run_isolated(&format!("ip address add {HOST}/32 dev lo"));
    let mut cluster = Cluster::on(HOST, 3, 2);
    for at in 0..3 {
        // Releases up to 0.9.0 ignore the variable.
        let mut command = cluster.command_of(first, at);
        cluster.spawn(at, command.env("RAFTRING_PLAINTEXT", "allow"));
    }
    (0..3).for_each(|at| cluster.wait_for_clients(at));
    let urls = [0, 1, 2].map(|at| cluster.url(at));
    let mut operator = Operator { cluster, variables: Vec::new(), urls };
    let writes_at = &Mutex::new(0);
    let acknowledged = thread::scope(|scope| {
        let (stop, stopped) = channel::<()>();
        let load = scope.spawn(move || {
            let mut count = 0;
            while stopped.try_recv() == Err(TryRecvError::Empty) {
                let at = writes_at.lock().expect("no step fails");
                count += 1;
                assert_eq!(redis_tool("redis-cli", HOST, *at, "INCR counter").trim(), count.to_string());
                drop(at);
                // The mutex is not fair.
                thread::sleep(Duration::from_millis(5));
            }
            count
        });
        operator.upgrade(writes_at);
        operator.move_to_secret(writes_at);
        operator.assert_refuses_plain_joiner();
        for lines in [&[SECRET, NEXT_SECRET][..], &[NEXT_SECRET, SECRET], &[NEXT_SECRET]] {
            operator.install_secrets(lines);
        }
        operator.ctl_until_done("check");
        drop(stop);
        load.join().expect("no write fails")
    });
    for at in 0..3 {
        assert_eq!(redis_tool("redis-cli", HOST, at, "GET counter").trim(), acknowledged.to_string());
        assert!(!operator.cluster.log(at).contains("cannot be connected to"));
    }
    operator.variables.retain(|(name, _)| *name != "RAFTRING_SECRET_FILE");
    assert_eq!(operator.ctl(&format!("status -e {}", operator.cluster.url(0))).0, Some(6));
}

#[test]
#[ignore = "long"]
fn a_plain_cluster_moves_to_a_secret_and_rotates_it_and_no_write_fails() {
    upgrade_and_move_to_a_secret(Path::new(PROGRAM));
}
