//! What members send each other. Tests pin these bytes, because members of different releases work together.

pub(crate) mod batch;
pub(crate) mod command;
pub(crate) mod conf_change_result;
pub(crate) mod entry;
#[cfg(test)]
pub(crate) mod golden;
pub(crate) mod health;
pub(crate) mod hello;
pub(crate) mod history;
pub(crate) mod ids;
pub(crate) mod membership;
pub(crate) mod pack;
pub(crate) mod ping;
pub(crate) mod relay;
pub(crate) mod report;
pub(crate) mod version;
