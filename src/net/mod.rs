//! Connections: listening, connecting, reading, writing, responses, socket options, deadlines.

pub(crate) mod answer;
pub(crate) mod congestion;
pub(crate) mod conn;
pub(crate) mod connect;
pub(crate) mod deadlines;
pub(crate) mod head;
pub(crate) mod listener;
#[cfg(not(feature = "rustls"))]
pub(crate) mod no_tls;
mod options;
pub(crate) mod resolve;
pub(crate) mod stream_socket;
mod sys;
#[cfg(feature = "rustls")]
pub(crate) mod tls;
pub(crate) mod trial;

#[cfg(not(feature = "rustls"))]
pub(crate) use no_tls as tls;
