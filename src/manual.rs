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
    etcd: "transport/etcd.md",
    files: "transport/files.md",
    guide: "transport/guide.md",
    limits: "transport/limits.md",
    link: "transport/link.md",
    metrics_and_events: "transport/metrics-and-events.md",
    protocol: "transport/protocol.md",
    raft_rs: "transport/raft-rs.md",
    runtime: "transport/runtime.md",
    tls: "transport/tls.md",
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
    own_messages: "own_messages.rs",
    own_messages_on_tokio: "own_messages_on_tokio.rs",
    three_nodes: "three_nodes.rs",
    two_members: "two_members.rs",
}
