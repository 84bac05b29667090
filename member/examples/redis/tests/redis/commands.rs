//! Commands and their errors, at a cluster of one.

use std::collections::BTreeSet;
use std::io::{Read, Write};

use raftring_testkit::eventually;

use crate::cluster::{Cluster, has_redis_tools, redis_tool};

/// Requests, each with the reply of Redis 7.0.
const DIALOGUE: &[(&str, &str)] = &[
    ("ping", "+PONG"),
    ("PING hello", "$5\r\nhello"),
    ("ECHO hello", "$5\r\nhello"),
    ("HELLO 4", "-NOPROTO unsupported protocol version"),
    ("GET a", "$-1"),
    ("SET a 1", "+OK"),
    ("SET a 2 NX", "$-1"),
    ("SET b 7 nx EX 100000", "+OK"),
    ("INCR a", ":2"),
    ("INCR c", ":1"),
    ("INCRBY c -3", ":-2"),
    ("MGET a missing b", "*3\r\n$1\r\n2\r\n$-1\r\n$1\r\n7"),
    ("DBSIZE", ":3"),
    ("DEL a a missing c", ":2"),
    ("DEL b", ":1"),
    ("SET  ", "+OK"),
    ("GET ", "$0\r\n"),
    ("SET a 01", "+OK"),
    ("INCR a", "-ERR value is not an integer or out of range"),
    ("SET a 9223372036854775807", "+OK"),
    ("INCR a", "-ERR increment or decrement would overflow"),
    ("SET a 1 EX 0", "-ERR invalid expire time in 'set' command"),
    ("SET a 1 EX soon", "-ERR value is not an integer or out of range"),
    ("SET a 1 EX", "-ERR syntax error"),
    ("GET", "-ERR wrong number of arguments for 'get' command"),
    ("SCAN here", "-ERR invalid cursor"),
    ("SCAN 0 COUNT 0", "-ERR syntax error"),
    ("Fly a\r\nb c", "-ERR unknown command 'Fly', with args beginning with: 'a  b' 'c' "),
];

#[test]
fn a_pipeline_gets_the_replies_of_redis_in_order() {
    let cluster = Cluster::of_one(4);
    let requests = String::from_iter(DIALOGUE.iter().map(|(request, _)| format!("{request};")));
    let replies = String::from_iter(DIALOGUE.iter().map(|(_, reply)| format!("{reply}\r\n")));
    assert_eq!(cluster.exchange(0, &requests), replies);

    let step = |number| format!("SET key{0} {number};INCR key{0};GET key{0};", number % 7);
    let requests = String::from_iter((100..200).map(step));
    let replies =
        String::from_iter((101..201).map(|number| format!("+OK\r\n:{number}\r\n$3\r\n{number}\r\n")));
    assert_eq!(cluster.exchange(0, &requests), replies);
}

#[test]
fn inline_commands_have_the_quotes_of_redis_and_quit_ends_the_connection() {
    let cluster = Cluster::of_one(1);
    let requests = "\r\n  set 'it\\'s a' \"\\x41\\t\\\"\\xz\"\n*0\r\nGET \"it's a\"\r\nQUIT\nPING\n";
    assert_eq!(cluster.exchange_raw(0, requests), "+OK\r\n$5\r\nA\t\"xz\r\n+OK\r\n");
}

#[test]
fn hello_chooses_the_protocol_of_later_replies() {
    let cluster = Cluster::of_one(1);
    let replies = cluster.exchange(0, "GET a;HELLO 3;GET a;HELLO;GET a;HELLO 2;GET a;INFO;");
    let kinds = replies.lines().filter(|line| ["$-1", "_", "%7", "*14", "loading:0"].contains(line));
    assert_eq!(Vec::from_iter(kinds), ["$-1", "%7", "_", "%7", "_", "*14", "$-1", "loading:0"]);
}

#[test]
fn no_command_of_a_refused_transaction_runs() {
    let cluster = Cluster::of_one(1);
    let replies = cluster.exchange(0, "MULTI;SET a 1;EXEC;");
    assert_eq!(replies, "-ERR unknown command 'MULTI', with args beginning with: \r\n");
    assert_eq!(cluster.exchange(0, "GET a;"), "$-1\r\n");
}

#[test]
fn a_key_expires_for_every_command_and_incr_keeps_its_expiry() {
    let cluster = Cluster::of_one(1);
    // On a slow machine the key may expire before INCR, which then makes one without an expiry.
    eventually(|| cluster.exchange(0, "SET a 5 EX 1;INCR a;") == "+OK\r\n:6\r\n");
    eventually(|| cluster.exchange(0, "GET a;") == "$-1\r\n");
    assert_eq!(cluster.exchange(0, "DBSIZE;SCAN 0;"), ":0\r\n*2\r\n$1\r\n0\r\n*0\r\n");
    eventually(|| cluster.exchange(0, "SET a 1 NX;") == "+OK\r\n");
}

#[test]
fn a_scan_returns_each_key_once() {
    if !has_redis_tools() {
        return;
    }
    let cluster = Cluster::of_one(5);
    let keys = BTreeSet::from_iter((0..300).map(|number| format!("key{number}")));
    cluster.exchange(0, &String::from_iter(keys.iter().map(|key| format!("SET {key} x;"))));
    let mut scanned =
        Vec::from_iter(redis_tool("redis-cli", cluster.host(), 0, "--scan").lines().map(str::to_owned));
    scanned.sort();
    assert_eq!(scanned, Vec::from_iter(keys));
    assert_eq!(cluster.exchange(0, "SCAN 99999999999999;"), "-ERR invalid cursor\r\n");
}

#[test]
fn oversized_and_malformed_input_gets_an_error_without_waiting_for_its_end() {
    let cluster = Cluster::of_one(1);
    let largest = "x".repeat(1 << 20);
    assert_eq!(
        cluster.exchange(0, &format!("SET a {largest};SET a {largest}x;SET {largest} x;")),
        "+OK\r\n-ERR a value has at most 1048576 bytes\r\n-ERR a key has at most 16384 bytes\r\n"
    );
    let replies = cluster.exchange(0, &format!("MGET{};", " a".repeat(65)));
    assert!(replies.starts_with("-ERR the values have more than"));

    for (input, cause) in [
        ("*2\r\n$3\r\nGET\r\n$99999999999\r\n", "invalid length: a request has at most"),
        ("*99999999\r\n", "a request has at most"),
        (&format!("*9\r\n{}", format!("$1048576\r\n{largest}\r\n").repeat(3)), "a request has at most"),
        ("*2\r\n$3\r\nGET\r\n$-5\r\n", "expected an array of bulk strings"),
        (&"*1\r\n".repeat(1_000), "expected an array of bulk strings"),
        ("GET \"a\n", "unbalanced quotes"),
        ("GET 'a'b\n", "unbalanced quotes"),
        (&largest, "an inline request has at most"),
        ("POST / HTTP/1.1\r\n\r\nSET a 1\r\n", "this port does not speak HTTP"),
    ] {
        let mut socket = cluster.connect(0).expect("it listens");
        socket.write_all(input.as_bytes()).expect("it reads");
        let mut reply = String::new();
        socket.read_to_string(&mut reply).expect("it closes the connection");
        assert!(reply.starts_with(&format!("-ERR Protocol error: {cause}")), "{reply}");
    }
}

#[test]
fn a_client_may_send_more_than_the_sockets_hold_before_it_reads() {
    let cluster = Cluster::of_one(1);
    let word = "x".repeat(1 << 20);
    let replies = cluster.exchange(0, &format!("PING {word};").repeat(40));
    assert!(replies == format!("${}\r\n{word}\r\n", word.len()).repeat(40));
}
