//! An engine that starts at a limit of its process names that limit.

use raftring::{Config, Inputs, Listen, TokioInputs};
use raftring_testkit::own_process::is_alone;
use raftring_testkit::{start_under_each_limit_of_descriptors, start_under_each_limit_of_threads};

fn config() -> Config {
    let mut config = Config::new(1, 7);
    config.listen = Listen::Address(([127, 0, 0, 1], 0).into());
    config
}

fn on_a_thread() -> Result<(), String> {
    let (peers, _inputs) = Inputs::<()>::start(config()).map_err(|error| error.to_string())?;
    peers.stop().wait();
    Ok(())
}

fn on_tokio() -> Result<(), String> {
    // The runtime is the application's, so it has no I/O driver, for which it would need descriptors.
    let runtime = tokio::runtime::Builder::new_current_thread().build().expect("it needs no resources");
    let started = runtime.block_on(TokioInputs::<()>::start(config()));
    let (peers, _inputs) = started.map_err(|error| error.to_string())?;
    peers.stop().wait();
    Ok(())
}

#[test]
fn an_engine_names_a_lack_of_threads() {
    if is_alone() {
        start_under_each_limit_of_threads(on_a_thread);
    }
}

#[test]
fn an_engine_on_tokio_names_a_lack_of_threads() {
    if is_alone() {
        start_under_each_limit_of_threads(on_tokio);
    }
}

#[test]
fn an_engine_names_a_lack_of_descriptors() {
    if is_alone() {
        start_under_each_limit_of_descriptors(on_a_thread);
        start_under_each_limit_of_descriptors(on_tokio);
    }
}
