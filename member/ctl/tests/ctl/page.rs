//! The command `report`.

use std::fs;
use std::io::ErrorKind;
use std::process::Command;
use std::sync::atomic::Ordering::SeqCst;

use raftring_testkit::{Need, skip, wait_for};

use crate::fixtures::{Site, TOKEN, has};
use crate::sharded::start;

const MARKUP: &str = "</td></title><script>document.title='owned'</script><img src=x>";

/// Writes the page of a cluster with a dead member, and with markup in a panic's message and in a user's name.
fn troubled_page(site: &mut Site) -> String {
    site.set("USER", MARKUP);
    let mut members = start(site, "", 3, 8);
    members[0].write(0, "a secret of the application");
    site.expect(0, "allow a:1");
    members[1].faults.panics.store(true, SeqCst);
    members[0].write(5, format!("poison{MARKUP}\u{202e}"));
    drop(members.pop());
    wait_for("the page has the panic and the call", || {
        site.expect(0, "report cluster.html");
        let page = fs::read_to_string(site.path("cluster.html")).expect("a page");
        ["a bad write", "rebuild-replica", "has called"]
            .iter()
            .all(|part| page.contains(part))
            .then_some(page)
    })
}

#[test]
#[ignore = "long"]
fn the_page_has_problems_and_settings_but_no_secret_and_no_markup_of_others() {
    let mut site = Site::new();
    let page = troubled_page(&mut site);
    for part in [
        "a bad write&lt;/td&gt;",
        "rebuild-replica",
        "<th>ROOM</th>",
        "<tr class=\"bad\">",
        "election_timeout",
        "raftring_member_calls_total",
        &site.url(2),
    ] {
        has(&page, part);
    }
    for part in [TOKEN, "\u{202e}", "a secret of", "<script", "<img", "href="] {
        assert!(!page.contains(part), "the page has {part}");
    }
}

#[test]
fn the_page_replaces_no_other_file() {
    let site = Site::new();
    let _members = site.cluster(1, |_| ());
    site.expect(0, "backup kv.backup");
    has(&site.expect(1, "report kv.backup"), "ends with .html");
    has(&site.expect(1, "report -"), "give a name");
    has(&site.expect(1, "report missing/cluster.html"), "missing/cluster.html");
    site.expect(0, "verify kv.backup");
    assert_eq!(site.json(0, "report cluster.html")["file"], "cluster.html");
}

#[test]
#[ignore = "long"]
fn a_browser_finds_each_part_of_the_page_and_no_element_of_others() {
    let mut site = Site::new();
    troubled_page(&mut site);
    let mut browser = Command::new("chromium");
    browser.args([
        "--headless",
        "--no-sandbox",
        "--disable-gpu",
        "--disable-background-networking",
        "--dump-dom",
    ]);
    browser.arg(format!("--user-data-dir={}", site.path("browser").display())).arg(site.path("cluster.html"));
    let output = match browser.output() {
        Err(error) if error.kind() == ErrorKind::NotFound => {
            return skip(Need::Chromium, "Chromium is not installed (Debian: apt-get install chromium)");
        }
        output => output.expect("the browser starts"),
    };
    let document = String::from_utf8(output.stdout).expect("UTF-8");
    has(&document, "<title>Cluster shop</title>");
    for section in ["health", "load", "shards", "history", "members"] {
        has(&document, &format!("<section id=\"{section}\">"));
    }
    assert_eq!(document.matches("<title>shard ").count(), 3 * 8);
    assert_eq!(document.matches(": down, ").count(), 8 + 1);
    assert!(!document.contains("<script") && !document.contains("<img"));
}
