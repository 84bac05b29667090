//! Calls `raftring_member::recover`. It works for the folder of any application.

use std::env;
use std::process::ExitCode;

const USAGE: &str = "usage: raftring-recover FOLDER URL

Turns the folder of a stopped member into a new cluster, whose only member is at URL. Writes that this member had not
received are lost. Stop all members first, and keep a copy of the folder.";

fn main() -> ExitCode {
    let arguments: Vec<_> = env::args_os().skip(1).collect();
    let [folder, url] = &arguments[..] else {
        eprintln!("{USAGE}");
        return ExitCode::from(2);
    };
    match raftring_member::recover(folder, &url.to_string_lossy()) {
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
