//! The command lines of the tools.

use std::process::Command;

#[test]
fn the_tools_print_their_version() {
    for (name, program) in [
        ("raftring-recover", env!("CARGO_BIN_EXE_raftring-recover")),
        ("raftring-restore", env!("CARGO_BIN_EXE_raftring-restore")),
    ] {
        let output = Command::new(program).arg("--version").output().expect("it starts");
        assert!(output.status.success(), "{output:?}");
        assert_eq!(output.stdout, format!("{name} {}\n", env!("CARGO_PKG_VERSION")).as_bytes());
    }
}
