//! Builds the programs that the harness measures.

use std::path::PathBuf;

use anyhow::Result;
use raftring_perf::checkout::Checkout;

use crate::args::{DRAGONBOAT, FLOOR, HASHICORP, OWN, System};

/// Builds the program with raftring-member and the floor, and returns its path.
pub(super) fn build_load(checkout: &Checkout) -> Result<PathBuf> {
    checkout.build(&["--package=raftring-member-load"])?;
    Ok(checkout.program("raftring-member-load"))
}

/// Returns the systems that could be built. Go is needed only for those of `selected`, where none means all.
pub(super) fn build_systems(checkout: &Checkout, selected: &[String]) -> Result<Vec<System>> {
    let in_go = [DRAGONBOAT, HASHICORP];
    let mut programs = vec![([OWN, FLOOR], build_load(checkout)?)];
    if selected.is_empty() || selected.iter().any(|name| in_go.contains(&name.as_str())) {
        let program = checkout.build_optional_go("go-libraries", "member/benches/go-libraries", ".");
        programs.extend(program.map(|program| (in_go, program)));
    }
    let systems = programs.into_iter().flat_map(|(names, program)| {
        names.map(|name| System { name: name.to_owned(), program: program.clone() })
    });
    Ok(systems.collect())
}
