//! What a run saves: the formats that [`crate::measure`] writes and [`crate::compare`] reads.

pub mod export;
pub mod histogram;
pub mod measurements;
pub mod origin;
pub mod rates;
pub mod ratio;
pub mod report;
pub mod result_line;
pub mod saved;
pub mod spread;
pub mod table;
