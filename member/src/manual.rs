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
    ctl: "ctl.md",
    deployment: "deployment.md",
    guide: "guide.md",
    limits: "limits.md",
    operations: "operations.md",
    reference: "reference.md",
    repair: "repair.md",
    shards: "shards.md",
    sizing: "sizing.md",
    troubleshooting: "troubleshooting.md",
    upgrade: "upgrade.md",
}
