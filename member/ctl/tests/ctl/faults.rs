//! Responses that are lost, changed or late, through a proxy at the member's URL.

use std::collections::VecDeque;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::os::unix::process::ExitStatusExt;
use std::sync::{Arc, Mutex};
use std::{fs, thread};

use raftring_member::Member;
use raftring_testkit::{Process, wait_for};
use rustix::process::Signal;

use crate::fixtures::{Blob, Run, Site, has};

/// Gets the first line of a request, and may change the response.
type Fault = Box<dyn FnMut(&str, &mut Vec<u8>) + Send>;

/// The next requests that begin so do not reach the member, and get these responses.
type TurnedAway = VecDeque<(&'static str, Vec<u8>)>;

pub(crate) struct Proxied {
    pub(crate) site: Site,
    member: Member<Blob>,
    fault: Arc<Mutex<Fault>>,
    turned_away: Arc<Mutex<TurnedAway>>,
    /// The first line of each request.
    requests: Arc<Mutex<Vec<String>>>,
}

impl Proxied {
    /// A cluster of one, whose backup has three chunks.
    pub(crate) fn start() -> Self {
        let site = Site::new();
        let (mut config, inner) = (site.config(0, 1), format!("{}:9100", site.host));
        config.listen = inner.parse().ok();
        let listener = TcpListener::bind((&*site.host, 9001)).expect("a free port");
        let (fault, requests) =
            (Arc::new(Mutex::<Fault>::new(Box::new(|_, _| ()))), Arc::<Mutex<Vec<_>>>::default());
        let (own_fault, own_requests) = (Arc::clone(&fault), Arc::clone(&requests));
        let turned_away = Arc::<Mutex<TurnedAway>>::default();
        let own_turned_away = Arc::clone(&turned_away);
        thread::spawn(move || {
            for client in listener.incoming().flatten() {
                let Some(request) = read_request(&client) else { continue };
                let mut next = own_turned_away.lock().expect("no panic");
                let is_next = next.front().is_some_and(|(start, _)| request.starts_with(start));
                let response =
                    if is_next { next.pop_front().map(|it| it.1) } else { forward(&request, &inner) };
                drop(next);
                let Some(mut response) = response else { continue };
                let line = request.lines().next().unwrap_or_default().to_owned();
                own_fault.lock().expect("no panic")(&line, &mut response);
                own_requests.lock().expect("no panic").push(line);
                let _ = (&client).write_all(&response);
            }
        });
        let member = site.open("0", config);
        (1..=3).for_each(|byte| _ = member.write(vec![byte; 3 << 20]).wait().expect("a write"));
        Self { site, member, fault, turned_away, requests }
    }

    pub(crate) fn inject(&self, fault: impl FnMut(&str, &mut Vec<u8>) + Send + 'static) {
        *self.fault.lock().expect("no panic") = Box::new(fault);
        self.requests.lock().expect("no panic").clear();
    }

    fn count(&self, is_counted: fn(&str) -> bool) -> usize {
        self.requests.lock().expect("no panic").iter().filter(|line| is_counted(line)).count()
    }
}

fn read_request(client: &TcpStream) -> Option<String> {
    let (mut client, mut request) = (BufReader::new(client), String::new());
    while !request.ends_with("\r\n\r\n") {
        client.read_line(&mut request).ok().filter(|length| *length > 0)?;
    }
    let length = request.lines().find_map(|line| line.strip_prefix("Content-Length: ")?.parse().ok());
    client.take(length.unwrap_or(0)).read_to_string(&mut request).ok()?;
    Some(request)
}

fn forward(request: &str, member: &str) -> Option<Vec<u8>> {
    let (mut member, mut response) = (TcpStream::connect(member).ok()?, Vec::new());
    member.write_all(request.as_bytes()).and_then(|()| member.read_to_end(&mut response)).ok()?;
    Some(response)
}

pub(crate) fn is_order(line: &str) -> bool {
    line.starts_with("POST") && !is_close(line)
}

fn is_close(line: &str) -> bool {
    line.contains("/close")
}

pub(crate) fn response(status: u16, body: &str) -> Vec<u8> {
    format!("HTTP/1.1 {status} X\r\nContent-Length: {}\r\n\r\n{body}", body.len()).into_bytes()
}

#[test]
fn an_order_whose_response_is_lost_takes_effect_once() {
    let proxied = Proxied::start();
    proxied.site.expect(0, "allow a:1");
    // A second call would be refused.
    let mut is_first = true;
    proxied.inject(move |line, bytes| {
        if is_order(line) && std::mem::take(&mut is_first) {
            bytes.clear();
        }
    });
    proxied.site.expect(0, "remove --yes a:1");
    assert_eq!((proxied.count(is_order), proxied.count(is_close)), (2, 1));

    // As if the member had restarted after it got the order: the status is that of another start.
    proxied.inject(|_, bytes| {
        if let Some(at) = bytes.windows(9).position(|part| part == br#""start":""#) {
            bytes[at + 9] = b'x';
        }
    });
    proxied.turned_away.lock().expect("no panic").push_back(("POST", Vec::new()));
    assert_eq!(proxied.site.json(4, "allow b:1")["error"], "unknown");
    assert!(proxied.member.remove("http://b:1").wait().is_err(), "the repetition has begun a call");
}

#[test]
fn an_overloaded_member_is_asked_again() {
    let proxied = Proxied::start();
    // It closes the connection once it has refused too many requests.
    let (busy, closed) = (response(503, "too many requests in flight\n"), Vec::new());
    for starts in [["POST"; 3], ["GET"; 3]] {
        let responses = starts.into_iter().zip([&busy, &closed, &busy].map(Vec::clone));
        proxied.turned_away.lock().expect("no panic").extend(responses);
        proxied.site.expect(0, "allow a:1");
        proxied.member.remove("http://a:1").wait().expect("it was allowed");
    }
}

#[test]
#[ignore = "long"]
fn many_commands_at_once_all_know_their_outcomes() {
    let site = Site::new();
    let _member = site.cluster(1, |_| ());
    thread::scope(|scope| {
        for port in 1..=32 {
            let site = &site;
            scope.spawn(move || {
                let run = site.run(&format!("allow a:{port}"));
                assert!(
                    run.code == Some(0) || run.code == Some(3) && run.err.contains("try again"),
                    "{run:?}"
                );
            });
        }
    });
}

#[test]
fn a_killed_backup_is_cleaned_up_by_the_next_and_a_running_one_is_not() {
    let proxied = Proxied::start();
    let site = &proxied.site;
    proxied.inject(|line, bytes| {
        if line.contains("/bytes") {
            bytes.clear();
        }
    });
    let process = Process::spawn(&mut site.command("backup first"));
    wait_for("it downloads", || (proxied.count(|line| line.contains("/bytes")) > 0).then_some(()));
    process.signal(Signal::STOP);
    let unreachable = format!("backup second -e {}", site.url(1));
    site.expect(5, &unreachable);
    assert_eq!(site.files().len(), 1);
    drop(process);
    site.expect(5, &unreachable);
    assert_eq!(site.files(), [""; 0]);
}

#[test]
fn a_backup_beyond_the_limit_on_file_sizes_fails_and_blames_no_member() {
    let proxied = Proxied::start();
    let mut shell = proxied.site.program("/bin/sh");
    let script = r#"ulimit -f 1; exec "$0" backup file --response-timeout 1m"#;
    let run =
        Run::of(shell.args(["-c", script, env!("CARGO_BIN_EXE_raftring-ctl")]).output().expect("it starts"));
    assert!(run.code == Some(1) && run.err.starts_with("raftring-ctl: file: File too large"), "{run:?}");
    assert_eq!(proxied.site.files(), [""; 0]);
}

#[test]
#[ignore = "long"]
fn a_backup_survives_cut_chunks_and_only_a_whole_one_replaces_a_file() {
    let proxied = Proxied::start();
    let (site, mut chunks) = (&proxied.site, 0);
    proxied.inject(move |line, bytes| {
        chunks += usize::from(line.contains("/bytes"));
        bytes.truncate(if chunks == 2 { bytes.len() / 2 } else { bytes.len() });
    });
    assert!(site.json(0, "backup file")["bytes"].as_u64() > Some(9 << 20));
    let good = fs::read(site.path("file")).expect("a file");
    let is_untouched = || site.files() == ["file"] && fs::read(site.path("file")).expect("a file") == good;
    site.expect(0, "verify file --name shop");
    proxied.member.write("later").wait().expect("a write");

    proxied
        .inject(|line, bytes| *bytes.last_mut().expect("a response") ^= u8::from(line.contains("offset=0")));
    has(&site.expect(1, "backup file"), "its checksum is wrong");
    assert!(is_untouched());

    // More often than a member has open backups, so each must be closed.
    for signal in [Signal::TERM; 5] {
        proxied.inject(|line, bytes| {
            if line.contains("/bytes") {
                bytes.clear();
            }
        });
        let mut process = Process::spawn(&mut site.command("backup file"));
        wait_for("it downloads", || (proxied.count(|line| line.contains("/bytes")) > 0).then_some(()));
        process.signal(signal);
        assert_eq!(process.wait().signal(), Some(signal.as_raw()));
        assert!(is_untouched() && proxied.count(is_close) == 1);
    }

    proxied.inject(|_, _| ());
    for file in [".", "new/"] {
        site.expect(2, &format!("backup {file}"));
    }
    assert!(is_untouched() && proxied.count(is_order) == 0);
    // The only call tells the history of the failure.
    site.expect(1, "backup missing/file");
    assert!(is_untouched() && proxied.count(is_order) == 1);
    wait_for("the history has it", || site.expect(0, "events").contains("missing").then_some(()));
    std::os::unix::fs::symlink("file", site.path("link")).expect("a link");
    site.expect(0, "backup link");
    assert!(
        site.path("link").is_symlink() && fs::read(site.path("file")).expect("a file").len() > good.len()
    );
}

#[test]
#[ignore = "long"]
fn a_backup_is_streamed_and_only_a_whole_one_succeeds() {
    let proxied = Proxied::start();
    let site = &proxied.site;
    let stream = || site.command("backup -").output().expect("it starts");
    let whole = stream();
    assert!(
        whole.status.success() && whole.stderr.starts_with(b"Saved to standard output"),
        "{:?}",
        whole.status
    );
    fs::write(site.path("file"), &whole.stdout).expect("a file");
    let mut restore = site.command(&format!("restore --name shop - restored {}", site.url(1)));
    let restored = restore.stdin(fs::File::open(site.path("file")).expect("a file")).output();
    assert!(restored.expect("it starts").status.success());
    site.expect(2, "backup - --json");

    let flips_a_bit: Fault =
        Box::new(|line, bytes| *bytes.last_mut().expect("a response") ^= u8::from(line.contains("offset=0")));
    let loses_the_snapshot: Fault = Box::new(|line, bytes| {
        if line.contains("/bytes") && !line.contains("offset=0") {
            *bytes = response(404, r#"{"state":"refused","message":"it is gone"}"#);
        }
    });
    for (fault, cause) in [(flips_a_bit, "its checksum is wrong"), (loses_the_snapshot, "it is gone")] {
        proxied.inject(fault);
        let broken = stream();
        let message = String::from_utf8_lossy(&broken.stderr);
        assert!(broken.status.code() == Some(1) && message.contains("no whole backup"), "{message}");
        has(&message, cause);
    }
}

#[test]
fn text_from_a_member_is_escaped_and_fields_of_later_releases_are_ignored() {
    let proxied = Proxied::start();
    proxied.inject(|line, bytes| {
        let text = String::from_utf8_lossy(bytes).into_owned();
        let body = text.split_once("\r\n\r\n").expect("a body").1;
        *bytes = match is_order(line) {
            true => response(200, r#"{"state":"refused","message":"\u001b[2J\u009b\n"}"#),
            false => {
                response(200, &body.replace(r#""name":"shop""#, r#""name":"\u001b[2J\u009b\n","zone":[1]"#))
            }
        };
    });
    for command in ["status", "status --json", "allow a:1", "allow a:1 --json"] {
        let run = proxied.site.run(command);
        let text = run.out + &run.err;
        assert!(text.contains("[2J") && !text.contains(['\u{1b}', '\u{9b}']), "{text:?}");
    }
    proxied.inject(|_, bytes| *bytes = response(200, "<html>"));
    has(&proxied.site.expect(5, "status"), "give its peer URL");
}
