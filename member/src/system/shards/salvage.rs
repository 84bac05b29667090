//! Saves the state of a kept replica, when an operator starts the program with that replica's directory.
//!
//! A member that runs never opens such a state. The application may find its states by the shard's number, may tell others of each
//! write that it applies, and may exit when it reads damaged rows.

use std::fs;
use std::sync::Arc;

use super::database::DATABASE;
use super::states::{OpenStates, open_storage};
use crate::disk::{Dir as _, reserve};
use crate::shards::storage::names::STATE;
use crate::shards::storage::{kept_state, set_aside};
use crate::snapshot::kept_backup;
use crate::system::directory::Directory;
use crate::system::start_control::StartControl;
use crate::{Config, Failure, Sharded};

/// Returns the failure with which such a start ends if all goes well.
pub(super) fn save_kept_state<S: Sharded>(
    kept: &Directory,
    config: &Config,
    open_states: OpenStates<S>,
    control: &StartControl,
) -> Result<Failure, Failure> {
    let path = fs::canonicalize(kept.path())?;
    let replica = path.file_name().and_then(|name| set_aside::replica_in(name.to_str()?));
    let home = path.parent().zip(replica);
    let reserve = reserve(config.log_bytes, kept.volume_bytes()?);
    let saving = Arc::clone(&control.saving);
    let files = kept.child(STATE);
    match open_states {
        _ if kept.has(kept_backup::NAME)? => kept.sync()?,
        OpenStates::Separate(new) => {
            kept_state::save(kept, |shard| new(shard, files.path()), config, reserve, saving)?;
        }
        OpenStates::Shared(_) => {
            let (data, (shard, id)) = home.filter(|(data, _)| data.join(DATABASE).is_dir()).ok_or_else(|| {
                let text = "the rows of this kept replica are in its member's database: put it back into that data \
                            directory, under its former name";
                Failure::Layout(text.to_owned())
            })?;
            let data = Directory::lock(data)?.with_reads(&control.reads);
            let (opening, states) = open_storage(&data, config, open_states)?;
            let open = |_| states.open(shard, opening.keys().get().of(shard, id), &files);
            kept_state::save(kept, open, config, reserve, saving)?;
        }
    }
    if let Some((data, (shard, id))) = home {
        // The marker is missing if the directory has been moved, or was saved before.
        let _ = fs::remove_file(data.join(set_aside::unsaved_name(shard, id)));
    }
    let file = path.join(kept_backup::NAME);
    Ok(Failure::KeptReplica(Some(file).filter(|file| file.exists())))
}
