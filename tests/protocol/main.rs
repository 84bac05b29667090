//! The protocol's codecs and state machines on bytes of etcd, and on random ones. No sockets.

mod codec_properties;
mod http_properties;
mod numbers;
#[cfg(feature = "io")]
mod queue_properties;
#[cfg(all(feature = "rustls", feature = "test-support"))]
mod record_properties;
mod wire;
