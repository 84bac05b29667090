//! Counts the instructions that a server takes in user space to receive one message and to answer it, and checks their budgets.
//!
//!     cargo run --release --package raftring-instructions [-- --functions] [DESIGN...]
//!
//! The server runs under callgrind. The client sends each message only when all threads of the server sleep, so raftring's counts
//! hardly depend on the machine's speed. They grow by a tenth if the server gets almost no CPU time, because its timers then
//! expire between the messages.

mod callgrind;
mod messages;
mod on_raftring;
mod on_tcp;

use std::env;

use anyhow::{Context as _, Result, ensure};

use crate::callgrind::{Server, Threads};

/// One way to answer messages.
struct Design {
    name: &'static str,
    /// Gets the port of the client, prints its own, and answers until the process exits.
    serve: fn(u16) -> Result<()>,
    /// Starts the server with this name, and exchanges the messages with it.
    call: fn(&str) -> Result<Server>,
    threads: Threads,
}

struct Comparison {
    raftring: Design,
    plain: Design,
    /// The most instructions of raftring on x86-64. That is a tenth above its count, for other compilers and C libraries.
    budget: f64,
}

const COMPARISONS: [Comparison; 3] = [
    Comparison {
        raftring: Design {
            name: "task",
            serve: on_raftring::serve_in_task,
            call: on_raftring::call_task,
            threads: Threads::Main,
        },
        plain: Design {
            name: "tcp-tasks",
            serve: on_tcp::serve_in_tasks,
            call: on_tcp::call_engine,
            threads: Threads::All,
        },
        budget: 5_400.0,
    },
    Comparison {
        raftring: Design {
            name: "thread",
            serve: on_raftring::serve_in_thread,
            call: on_raftring::call_thread,
            threads: Threads::Main,
        },
        plain: Design {
            name: "tcp-threads",
            serve: on_tcp::serve_in_threads,
            call: on_tcp::call_engine,
            threads: Threads::All,
        },
        budget: 3_800.0,
    },
    Comparison {
        raftring: Design {
            name: "core",
            serve: on_raftring::serve_on_core,
            call: on_raftring::call_raft,
            threads: Threads::All,
        },
        plain: Design {
            name: "tcp-monoio",
            serve: on_tcp::serve_on_monoio,
            call: on_tcp::call_raft,
            threads: Threads::All,
        },
        budget: 6_050.0,
    },
];

fn find(name: &str) -> Result<&'static Design> {
    let mut designs = COMPARISONS.iter().flat_map(|it| [&it.raftring, &it.plain]);
    designs.find(|it| it.name == name).context("unknown design: a run without arguments prints their names")
}

fn count(design: &Design, lists_functions: bool) -> Result<f64> {
    let profile = (design.call)(design.name)?.finish(design.threads)?;
    let instructions: f64 = profile.functions.iter().map(|(instructions, _)| instructions).sum();
    println!(
        "{:12} {instructions:6.0} instructions, {:3} KiB of code",
        design.name,
        profile.code_bytes >> 10
    );
    for (instructions, function) in profile.functions.iter().filter(|_| lists_functions) {
        println!("    {instructions:5.0} {function}");
    }
    Ok(instructions)
}

fn main() -> Result<()> {
    let mut arguments = Vec::from_iter(env::args().skip(1));
    if let [mode, name, port] = &arguments[..]
        && mode == callgrind::SERVE
    {
        callgrind::exit_with_parent();
        return (find(name)?.serve)(port.parse()?);
    }
    ensure!(!cfg!(debug_assertions), "the counts need an optimised build: add --release");
    callgrind::refuse_unsupported_calls()?;
    let lists_functions = arguments.extract_if(.., |it| it == "--functions").count() > 0;
    if !arguments.is_empty() {
        return arguments.iter().try_for_each(|name| count(find(name)?, lists_functions).map(drop));
    }
    let mut exceeded = Vec::new();
    for Comparison { raftring, plain, budget } in &COMPARISONS {
        let instructions = count(raftring, lists_functions)?;
        let ratio = instructions / count(plain, lists_functions)?;
        println!("{ratio:.2} times plain TCP, with a budget of {budget} instructions\n");
        exceeded.extend((instructions > *budget && cfg!(target_arch = "x86_64")).then_some(raftring.name));
    }
    ensure!(exceeded.is_empty(), "the budgets of {exceeded:?} are exceeded: --functions shows where");
    Ok(())
}
