//! What members send each other. Tests pin these bytes, because members of different releases work together.

pub(crate) mod batch;
pub(crate) mod command;
pub(crate) mod conf_change_result;
pub(crate) mod entry;
pub(crate) mod health;
pub(crate) mod hello;
pub(crate) mod history;
pub(crate) mod ids;
pub(crate) mod membership;
pub(crate) mod pack;
pub(crate) mod ping;
pub(crate) mod relay;
#[cfg(test)]
mod released_0_3;
#[cfg(test)]
pub(crate) mod released_0_4;
#[cfg(test)]
mod released_0_5;
#[cfg(test)]
mod released_0_6;
#[cfg(test)]
mod released_0_7;
#[cfg(test)]
mod released_versions;
pub(crate) mod report;
pub(crate) mod version;
