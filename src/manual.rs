//! The manual. Begin with the [`guide`].
#![allow(rustdoc::all, reason = "the pages are plain Markdown")]

macro_rules! pages {
    ($($name:ident: $file:literal,)*) => {$(
        #[doc = include_str!(concat!("../docs/", $file))]
        #[doc = include_str!("../docs/rustdoc-links.html")]
        pub mod $name {}
    )*};
}

pages! {
    differences_from_etcd: "transport/differences-from-etcd.md",
    etcd_messages: "transport/etcd-messages.md",
    fault_injection: "transport/fault-injection.md",
    files: "transport/files.md",
    groups: "transport/groups.md",
    guide: "transport/guide.md",
    limits: "transport/limits.md",
    link: "transport/link.md",
    metrics_and_events: "transport/metrics-and-events.md",
    on_a_thread: "transport/on-a-thread.md",
    on_tokio: "transport/on-tokio.md",
    protocol: "transport/protocol.md",
    raft_rs: "transport/raft-rs.md",
    replicated_map: "transport/replicated-map.md",
    runtime: "transport/runtime.md",
    snapshots: "transport/snapshots.md",
    tls: "transport/tls.md",
    wide_area: "transport/wide-area.md",
    troubleshooting: "troubleshooting.md",
    upgrade: "upgrade.md",
}

macro_rules! examples {
    ($($name:ident: $($file:literal)*,)*) => {$(
        /// A complete example.
        $(#[doc = concat!("\n`", $file, "`\n```\n", include_str!(concat!("../examples/", $file)), "```")])*
        pub mod $name {}
    )*};
}

examples! {
    own_messages_on_tokio: "own_messages_on_tokio.rs",
    three_nodes: "three_nodes.rs",
    two_members: "two_members.rs",
}
