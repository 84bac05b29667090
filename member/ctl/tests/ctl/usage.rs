//! The command line without a cluster.

use crate::fixtures::{Run, Site, TOKEN, has};

#[test]
fn wrong_usage_and_a_missing_cluster_have_their_own_exit_codes() {
    let mut site = Site::new();
    assert_eq!(site.json(5, "status")["error"], "unreachable");
    has(&site.expect(7, "wait --can-lose-voter --timeout 0"), &site.url(0));
    for wrong in [
        "",
        "stat",
        "wait",
        "remove",
        "remove db1",
        "suspend-moves",
        "suspend-moves 0",
        "suspend-moves 9000h",
        "recover-shard",
        "backup file --part 0/3",
        "status -e ftp://a:1",
        "status --cert a",
        "status --response-timeout 0",
    ] {
        site.expect(2, wrong);
    }
    site.set("RAFTRING_ENDPOINTS", "");
    has(&site.expect(2, "status"), "RAFTRING_ENDPOINTS");
}

#[test]
fn it_describes_itself_and_keeps_the_token_secret() {
    let site = Site::new();
    assert_eq!(site.expect(0, "--version"), format!("raftring-ctl {}\n", env!("CARGO_PKG_VERSION")));
    let help = site.expect(0, "--help");
    assert!(help.contains("Exit codes") && !help.contains(TOKEN));
    for shell in ["bash", "zsh", "fish"] {
        has(&site.expect(0, &format!("completions {shell}")), "transfer-leadership");
    }
}

#[test]
fn a_closed_pipe_changes_no_exit_code() {
    let site = Site::new();
    for (code, arguments) in [(0, "--help"), (0, "completions bash"), (5, "status --json")] {
        let (reader, writer) = std::io::pipe().expect("a pipe");
        drop(reader);
        let mut command = site.command(arguments);
        command.stdout(writer.try_clone().expect("a pipe")).stderr(writer);
        assert_eq!(Run::of(command.output().expect("it starts")).code, Some(code), "{arguments}");
    }
}

#[test]
fn a_wrong_argument_is_named_by_its_position_and_not_quoted() {
    let site = Site::new();
    for (arguments, position) in [
        ("s3cr3t", 1),
        ("status s3cr3t", 2),
        ("status --s3cr3t", 2),
        ("remove --s3cr3t=1", 2),
        ("status --json=s3cr3t", 2),
        ("shards --sort s3cr3t", 3),
        ("status --response-timeout s3cr3t", 3),
        ("backup file --part s3cr3t", 4),
    ] {
        let text = site.expect(2, arguments);
        has(&text, &format!("<argument {position}>"));
        assert!(!text.contains("s3cr3t"), "{text}");
    }
    has(&site.expect(2, "status --jsno"), "--json");
    has(&site.expect(2, "stats"), "status");
}

#[test]
fn a_flag_is_never_the_value_of_another() {
    let site = Site::new();
    for flag in ["--token", "--token-file", "--cert", "--key", "--cacert"] {
        for next in ["--key s3cr3t", "--token=s3cr3t", "-e s3cr3t", "--yes s3cr3t"] {
            let text = site.expect(2, &format!("remove {flag} {next}"));
            has(&text, &format!("{flag} needs a value"));
            assert!(!text.contains("s3cr3t"), "{text}");
        }
    }
}
