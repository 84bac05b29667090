//! Tells the program with which profile it is built, because each result says so.

use std::path::Path;

fn main() {
    // `PROFILE` is only `debug` or `release`. The output directory is below `PROFILE/build`.
    let output = std::env::var_os("OUT_DIR").unwrap_or_default();
    let build = Path::new(&output).ancestors().find(|directory| directory.ends_with("build"));
    let profile = build.and_then(Path::parent).and_then(Path::file_name).unwrap_or_default();
    println!("cargo::rustc-env=RAFTRING_PERF_BUILD={}", profile.to_string_lossy());
    println!("cargo::rerun-if-changed=build.rs");
}
