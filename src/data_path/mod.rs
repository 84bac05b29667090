//! The way of a message between the application and a socket, on any thread.
//!
//! The headers of [`send`] and [`receive`] list their steps, and [backpressure](crate::proto::backpressure) connects the two.
//! Both use the state in [`shared`].

pub(crate) mod measure;
pub(crate) mod receive;
pub(crate) mod requests;
pub(crate) mod send;
pub(crate) mod shared;
pub(crate) mod spare;
