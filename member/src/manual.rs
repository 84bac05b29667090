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
    ctl: "member/ctl.md",
    deployment: "member/deployment.md",
    guide: "member/guide.md",
    impaired_members: "member/impaired-members.md",
    limits: "member/limits.md",
    metrics: "member/metrics.md",
    operations: "member/operations.md",
    placement: "member/placement.md",
    recovery: "member/recovery.md",
    reference: "member/reference.md",
    releases: "member/releases.md",
    repair: "member/repair.md",
    shards: "member/shards.md",
    sizing: "member/sizing.md",
    troubleshooting: "troubleshooting.md",
    upgrade: "upgrade.md",
}
