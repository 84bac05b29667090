//! The files of a member with shards, and the division of its disk and its memory.
//!
//! | module | job |
//! |---|---|
//! | [`journal`] | gives the records of all shards one fsync |
//! | [`logs`] | keeps the own logs of all shards, and recycles the journal |
//! | [`own_log`], [`write_buffer`], [`damaged_log`] | keep the records of one replica until a checkpoint covers them |
//! | [`disk_tasks`] | has the steps of the two threads that write the journal and the own logs |
//! | [`files`], [`names`] | open the data directory, and replay the journal |
//! | [`replica_keys`] | decides which rows of a shared database may be deleted |
//! | [`set_aside`] | keeps the directory of a former replica that may still be needed |
//! | [`restore`], [`part`] | make initial members from a backup |
//! | [`listing`] | lists the log of a replica at a stopped member |
//! | [`budget`], [`disk_space`] | divide the memory and the disk among the shards |

pub(crate) mod budget;
pub(crate) mod damaged_log;
pub(crate) mod disk_space;
pub(crate) mod disk_tasks;
pub(crate) mod files;
pub(crate) mod journal;
pub(crate) mod kept_state;
pub(crate) mod listing;
pub(crate) mod logs;
pub(crate) mod names;
pub(crate) mod own_log;
pub(crate) mod part;
pub(crate) mod replica_keys;
pub(crate) mod restore;
pub(crate) mod set_aside;
mod write_buffer;
