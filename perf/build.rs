//! Tells the program with which profile it is built, because each result says so.

use std::path::Path;

fn main() {
    // `PROFILE` is only `debug` or `release`. The folder is `PROFILE/build/PACKAGE/out`.
    let folder = std::env::var_os("OUT_DIR").unwrap_or_default();
    let profile = Path::new(&folder).ancestors().nth(3).and_then(Path::file_name).unwrap_or_default();
    println!("cargo::rustc-env=RAFTRING_PERF_BUILD={}", profile.to_string_lossy());
    println!("cargo::rerun-if-changed=build.rs");
}
