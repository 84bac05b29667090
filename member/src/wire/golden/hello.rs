//! Hellos, requests to join, announcements and notices.

use super::{A, config, identity};
use crate::Config;
use crate::wire::hello::{self, HELLO_PATH, Hello, Identity, Joiner, Notice};
use crate::wire::membership::Membership;

#[test]
fn hellos() {
    let (own, listed) = ("name shop\nurl http://a:1\n", "listed http://a:1\nlisted http://b:1\n");
    let mut membership = Membership::bootstrap(0x1d, A, &[]);
    membership.needs = 2;
    for (hello, text) in [
        (Hello::of_new(&config(1, true)), format!("protocol 1\nneeds 1\n{own}cluster 0\n{listed}")),
        (
            Hello::of_new(&config(2, false)),
            format!("protocol 2\nneeds 1\n{own}cluster 0\nvotes no\n{listed}"),
        ),
        (
            Hello::of_member(&config(2, true), &identity(), &membership),
            format!("protocol 2\nneeds 2\n{own}cluster c1\n{listed}member 1d http://a:1\n"),
        ),
    ] {
        assert_eq!(hello.to_text(), text);
        assert_eq!(Hello::from_text(&text), Some(hello));
    }
    assert_eq!(HELLO_PATH, "/member");
}

#[test]
fn the_hellos_of_members_with_shards() {
    let own = "protocol 3\nneeds 1001\nname shop\nurl http://a:1\ncluster 0\n";
    for (replicas, expected) in [
        (0, format!("shards 16\n{own}listed http://a:1\n")),
        (3, format!("shards 16\n{own}replicas 3\nlisted http://a:1\n")),
    ] {
        let read = Hello::from_text(&expected).expect("a hello");
        assert_eq!((read.shards, read.replicas, read.protocol, read.needs), (16, replicas.into(), 3, 1));

        // A later release may add lines. The order counts, because `needs` is read with the offset only after `shards`.
        let config = Config { protocol: 3, shards: 16, replicas, ..Config::new("shop", A, [A]) };
        let written = Hello::of_new(&config).to_text();
        let mut lines = written.lines();
        for line in expected.lines() {
            assert!(lines.any(|it| it == line), "no {line:?} at its place in:\n{written}");
        }
    }
}

#[test]
fn the_version_in_a_hello_and_in_a_request_to_join() {
    let config = Config { protocol: 4, app_version: 7, ..Config::new("shop", A, [A]) };
    let identity = Identity::new(&config, 0xc1, 0x1d);
    let mut membership = Membership::bootstrap(0x1d, A, &config.members);
    membership.switch_app_version(7);
    let hello = Hello::of_member(&config, &identity, &membership);
    let expected = "protocol 4\nneeds 4\nname shop\nurl http://a:1\ncluster c1\napp 7\nlisted http://a:1\nmember 1d http://a:1\n";
    assert_eq!(hello.to_text(), expected);
    assert_eq!(Hello::from_text(expected), Some(hello));

    let form = "join=c1&protocol=4&app=7&id=1d&url=http://a:1";
    assert_eq!(hello::join_form(&config, &identity), form);
    assert_eq!(hello::read_join_form(form, 0xc1), Some(Joiner::new(&config, 0x1d)));
}

/// A member without that line would count as outdated.
#[test]
fn a_member_that_has_a_cluster_names_its_process() {
    let head = "protocol 4\nneeds 1\nname shop\nurl http://a:1\n";
    for (lines, is_outdated) in
        [("cluster c1\nprocess 1d\n", false), ("cluster c1\n", true), ("cluster 0\n", false)]
    {
        let text = format!("{head}{lines}");
        let hello = Hello::from_text(&text).expect("a hello");
        assert_eq!(hello.is_outdated(), is_outdated, "{lines}");
        assert_eq!(hello.to_text(), text);
    }
}

#[test]
fn forms() {
    for (protocol, votes, form) in [
        (1, true, "join=c1&protocol=1&id=1d&url=http://a:1"),
        (2, true, "join=c1&protocol=2&id=1d&url=http://a:1"),
        (2, false, "replica=c1&protocol=2&id=1d&url=http://a:1"),
    ] {
        let joiner = hello::read_join_form(form, 0xc1).expect("a request to join");
        assert_eq!((joiner.id, &*joiner.url, joiner.protocol, joiner.votes), (0x1d, A, protocol, votes));
        assert_eq!(hello::join_form(&config(protocol, votes), &identity()), form);
    }
    let form = "name=shop&recovered=http://a:1";
    assert_eq!(hello::read_announcement(form, "shop"), Some(A));
    assert_eq!(hello::announcement(&config(2, true)), form);
}

#[test]
fn notices() {
    let member = |cluster| Identity { name: "shop".into(), cluster, id: 0x1d, ..Default::default() };
    for (notice, form, receiver) in [
        (Notice::Removed(0x1d), "cluster=c1&removed=1d", member(0xc1)),
        (Notice::Reached(0x1d), "cluster=c1&reached=1d", member(0xc1)),
        (Notice::Superseded(A.into()), "cluster=c1&name=shop&superseded=http://a:1", member(0xc2)),
    ] {
        assert!(notice.to_form(&member(0xc1)).starts_with(form), "{notice:?}");
        assert_eq!(Notice::read(form, &receiver), Some(notice));
    }
}
