//! Calls `raftring_member::recover`. It works for the directory of any application.

use std::env;
use std::process::ExitCode;

const USAGE: &str = "usage: raftring-recover FOLDER URL

Turns the dir of a stopped member into a new cluster, whose only member is at URL. Writes that this member had not
received are lost. Stop all members first, and keep a copy of the directory.";

fn main() -> ExitCode {
    let arguments: Vec<_> = env::args_os().skip(1).collect();
    let [dir, url] = &arguments[..] else {
        eprintln!("{USAGE}");
        return ExitCode::from(2);
    };
    match raftring_member::recover(dir, &url.to_string_lossy()) {
        Ok(recovered) => {
            println!("{recovered}");
            ExitCode::SUCCESS
        }
        Err(failure) => {
            eprintln!("raftring-recover: {failure}");
            ExitCode::FAILURE
        }
    }
}
