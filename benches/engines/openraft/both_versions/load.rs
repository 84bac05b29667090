//! Closed-loop clients write at the leader.

use std::time::{Duration, Instant};

use anyhow::Result;
use raftring_engines::latency::percentiles_us;
use raftring_engines::rounds::Figures;
use raftring_perf::clock::cpu_ns;

use super::Node;

/// The size of the string that each write replicates.
const BYTES: usize = 64;

const CATCH_UP_MAX: Duration = Duration::from_secs(60);

/// The result for one number of clients.
struct Load {
    writes_per_s: f64,
    p50_us: f64,
    cpu_us_per_write: f64,
}

/// Warms up, and writes at the first member with each number of clients.
pub(super) async fn loads(members: &[Node], time: Duration) -> Result<Figures> {
    let run = |clients, time| tokio::spawn(load(members.to_vec(), clients, time));
    run(64, time / 4).await??;
    let [many, some, one] = [run(64, time).await??, run(16, time).await??, run(1, time).await??];
    Ok(vec![
        ("64 clients: writes/s", many.writes_per_s),
        ("16: writes/s", some.writes_per_s),
        ("1: p50, us", one.p50_us),
        ("64: CPU us/write", many.cpu_us_per_write),
        ("16: CPU us/write", some.cpu_us_per_write),
        ("1: CPU us/write", one.cpu_us_per_write),
    ])
}

/// The clock runs until all members have the whole log, so that a network gains nothing by leaving one behind.
async fn load(members: Vec<Node>, clients: usize, time: Duration) -> Result<Load> {
    let leader = &members[0];
    let (began, cpu_before) = (Instant::now(), cpu_ns());
    let client = |leader: Node| async move {
        let mut latencies = Vec::new();
        while began.elapsed() < time {
            let at = Instant::now();
            leader.client_write("x".repeat(BYTES)).await.expect("the leader stays");
            latencies.push(at.elapsed());
        }
        latencies
    };
    let clients: Vec<_> = (0..clients).map(|_| tokio::spawn(client(leader.clone()))).collect();
    let mut latencies = Vec::new();
    for client in clients {
        latencies.extend(client.await.expect("no client panics"));
    }
    let last = leader.wait(None).metrics(|_| true, "its log").await?.last_log_index;
    for member in &members {
        member.wait(Some(CATCH_UP_MAX)).log_index_at_least(last, "it has the whole log").await?;
    }
    let (took, writes) = (began.elapsed().as_secs_f64(), latencies.len() as f64);
    let cpu_us_per_write = (cpu_ns() - cpu_before) as f64 / 1e3 / writes;
    let [p50_us] = percentiles_us(&mut latencies, [50]);
    Ok(Load { writes_per_s: writes / took, p50_us, cpu_us_per_write })
}
