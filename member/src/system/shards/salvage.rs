//! Saves the state of a kept replica, when an operator starts the program with that replica's directory.
//!
//! A member that runs never opens such a state. The application may find its states by the shard's number, may tell others of each
//! write that it applies, and may exit when it reads damaged rows.

use std::fs;
use std::path::{Path, PathBuf};

use super::database::DATABASE;
use super::states::{OpenStates, open_storage};
use crate::disk::{Dir as _, check_room, reserve};
use crate::shards::storage::files::ROOT;
use crate::shards::storage::names::STATE;
use crate::shards::storage::{kept_state, set_aside};
use crate::snapshot::kept_backup;
use crate::system::directory::Directory;
use crate::system::start_control::StartControl;
use crate::{Config, Failure, Sharded};

/// A new member in such a directory would take the URL, and so remove the member whose replica was meant.
pub(super) fn refuse_mistyped(path: &Path) -> Result<(), Failure> {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let is_in_data_directory = path.parent().is_some_and(|parent| parent.join(ROOT).is_dir());
    let is_empty = fs::read_dir(path).ok().and_then(|mut entries| entries.next()).is_none();
    if is_empty && (set_aside::has_kept_prefix(&name) || name.contains("shard-") && is_in_data_directory) {
        return Err(refusal("there is no kept replica of this name: `raftring-ctl status` lists them"));
    }
    Ok(())
}

fn refusal(advice: impl Into<String>) -> Failure {
    Failure::Config { setting: "dir", advice: advice.into() }
}

/// Returns the failure with which such a start ends. The usual cure for damage, a rejoin, would not apply.
pub(super) fn end_of_save(saved: Result<PathBuf, Failure>) -> Failure {
    match saved {
        Ok(file) => Failure::KeptReplica(file.exists().then_some(file)),
        Err(Failure::Damaged(cause) | Failure::Backup(cause)) => refusal(format!(
            "this kept replica cannot be saved: {cause}; if its state.backup is damaged, move that away and try again"
        )),
        Err(failure) => failure,
    }
}

pub(super) fn save_kept_state<S: Sharded>(
    kept: &Directory,
    config: &Config,
    open_states: OpenStates<S>,
    control: &StartControl,
) -> Result<PathBuf, Failure> {
    let path = fs::canonicalize(kept.path())?;
    let replica = path.file_name().and_then(|name| set_aside::replica_in(name.to_str()?));
    let home = path.parent().zip(replica);
    let reserve = reserve(config.log_bytes, kept.volume_bytes()?);
    let files = kept.child(STATE);
    match open_states {
        _ if kept.has(kept_backup::NAME)? => kept_backup::read(kept).and_then(|_| Ok(kept.sync()?))?,
        OpenStates::Separate(new) => {
            kept_state::save(kept, |shard| new(shard, files.path()), config, reserve, &control.saving)?;
        }
        OpenStates::Shared(_) => {
            let (data, (shard, id)) = home.filter(|(data, _)| data.join(DATABASE).is_dir()).ok_or_else(|| {
                let text = "the rows of this kept replica are in its member's database: put it back into that data \
                            directory, under its former name";
                refusal(text)
            })?;
            let data = Directory::lock(data)?.with_reads(&control.reads);
            // The replay of the journal writes to the disk too.
            check_room(&data, 0, reserve)?;
            let (opening, states) = open_storage(&data, config, open_states)?;
            let open = |_| states.open(shard, opening.keys().get().of(shard, id), &files);
            kept_state::save(kept, open, config, reserve, &control.saving)?;
        }
    }
    if let Some((data, (shard, id))) = home {
        // The marker is missing if the directory has been moved, or was saved before.
        let _ = fs::remove_file(data.join(set_aside::unsaved_name(shard, id)));
    }
    Ok(path.join(kept_backup::NAME))
}
