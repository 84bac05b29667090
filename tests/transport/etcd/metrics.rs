//! Compares etcd's metrics with ours.

use raftring::{Dialect, Transport};
use raftring_testkit::wait_until;

use super::cluster::Cluster;
use super::server;

/// The types of the peer network metrics; those about clients and the member list do not belong to rafthttp.
fn types(text: &str) -> Vec<&str> {
    let others = ["etcd_network_client_grpc_", "etcd_network_known_peers", "etcd_network_server_stream_"];
    let is_ours = |line: &&str| {
        line.starts_with("# TYPE etcd_network_") && !others.iter().any(|other| line.contains(other))
    };
    text.lines().filter(is_ours).collect()
}

/// One of our metrics, summed over all label sets that contain `label`.
fn ours(transport: &Transport, name: &str, label: &str) -> f64 {
    let text = transport.metrics_text();
    let lines = text.lines().filter(|line| line.starts_with(name) && line.contains(label));
    lines.filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok()).sum()
}

/// Goal: our metrics have etcd's names and types, and both ends count the same bytes.
///
/// Method: put twenty keys in etcd's own dialect. Look up every metric type of etcd in ours. Then compare
/// the bytes that etcd received with those we sent, including link heartbeats, and vice versa, once the
/// counters are momentarily stable.
#[test]
#[ignore = "long"]
fn metrics_have_etcds_names_and_count_the_same_bytes() {
    if server::is_missing() {
        return;
    }
    let cluster = Cluster::start(|config| config.dialect = Dialect::V3_4);
    cluster.put_all(80..100);
    cluster.assert_arrived(80..100);
    let transport = cluster.member().transport();
    let (us, etcd) = (format!("\"{}\"", cluster.us.id), format!("\"{}\"", cluster.etcd_id));

    let theirs = cluster.etcd.metrics();
    let mut all = Vec::new();
    let families = transport.families();
    for family in families.iter() {
        all.push(format!("# TYPE {} {}", family.name, family.kind.name()));
    }
    assert!(types(&theirs).len() >= 3, "{:?}", types(&theirs));
    for line in types(&theirs) {
        assert!(all.iter().any(|ours| ours == line), "{line}");
    }
    for line in types(&transport.metrics_text()) {
        assert!(all.iter().any(|known| known == line));
    }

    let (sent, received) = ("etcd_network_peer_sent_bytes_total", "etcd_network_peer_received_bytes_total");
    wait_until("what we sent is what etcd received", || {
        let of_nobody = cluster.etcd.metric(received, "\"0\"");
        ours(transport, sent, &etcd) == cluster.etcd.metric(received, &us) + of_nobody
    });
    wait_until("what etcd sent is what we received", || {
        let of_nobody = ours(transport, received, "\"0\"");
        cluster.etcd.metric(sent, &us) == ours(transport, received, &etcd) + of_nobody
    });
    cluster.finish();
}
