//! The library's messages name its fields and calls. Operators of this service know variables, routes and commands instead.

use std::io::{self, Write};

use raftring_member::Failure;

const TERMS: [(&str, &str); 18] = [
    ("`ended()` returns why", "its log says why"),
    ("`admin_token`", "RAFTRING_TOKEN"),
    ("`Config::admin_token`", "RAFTRING_TOKEN"),
    ("`cancel_removal`", "`raftring-ctl cancel-removal`"),
    ("`election_timeout`", "KV_ELECTION_TIMEOUT_MS"),
    ("`listen`", "KV_PEER_LISTEN"),
    ("`log_bytes`", "KV_LOG_BYTES"),
    ("`members`", "KV_MEMBERS"),
    ("`name`", "KV_CLUSTER"),
    ("`timeout`", "KV_TIMEOUT_MS"),
    ("`tls`", "KV_TLS_DIR"),
    ("`url`", "KV_URL"),
    ("`votes`", "KV_VOTES"),
    ("tls.cert_file", "KV_TLS_DIR"),
    ("tls.key_file", "KV_TLS_DIR"),
    ("tls.trusted_ca_file", "KV_TLS_DIR"),
    ("`status()`", "/status"),
    ("`recover`", "`raftring-ctl recover`"),
];

pub(crate) fn for_operators(text: &str) -> String {
    TERMS.iter().fold(text.to_owned(), |text, (library, service)| text.replace(library, service))
}

/// Quotes the field of an invalid setting, as in all other messages, so that [`Log`] replaces it.
pub(crate) fn of_error(error: &(dyn std::error::Error + 'static)) -> String {
    match error.downcast_ref() {
        Some(Failure::Config { setting, advice }) => format!("`{setting}`: {advice}"),
        _ => error.to_string(),
    }
}

/// Standard error, with the terms replaced. Each write must be a whole line.
pub(crate) struct Log;

impl Write for Log {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        io::stderr().write_all(for_operators(&String::from_utf8_lossy(line)).as_bytes())?;
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
