//! Asks other members who they are, and posts forms to them.

use std::time::Duration;

use raftring::{Cores, GetError, GetOptions, TlsError, get, post};

use crate::Config;
use crate::wire::hello::{HELLO_BYTES_MAX, HELLO_PATH, Hello};

const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Clone)]
pub(super) struct HelloClient {
    cores: Cores,
    options: GetOptions,
}

impl HelloClient {
    pub(super) fn new(config: &Config, cores: &Cores) -> Self {
        let mut options = GetOptions::within(ANSWER_TIMEOUT);
        options.tls = config.tls.clone();
        options.allow_plaintext = config.allow_plaintext;
        options.body_bytes_max = HELLO_BYTES_MAX;
        Self { cores: cores.clone(), options }
    }

    pub(super) const fn within(mut self, timeout: Duration) -> Self {
        self.options.timeout = timeout;
        self
    }

    /// Returns the hello of the member at `url`. With a `form` the request is a POST, and otherwise a GET.
    pub(super) fn ask(&self, url: &str, form: Option<&str>) -> Result<Hello, String> {
        let reply = match form {
            Some(form) => post(&self.cores, &self.options, url, HELLO_PATH, form.as_bytes()),
            None => get(&self.cores, &self.options, url, HELLO_PATH),
        };
        let reply = reply.map_err(|error| match error {
            GetError::Connect(cause) => format!("{cause}: start it"),
            error => error.to_string(),
        })?;
        if reply.status == 400 && reply.body.ends_with(b"HTTPS server.\n") {
            return Err(TlsError::Required.to_string());
        }
        let hello =
            str::from_utf8(&reply.body).ok().filter(|_| reply.status == 200).and_then(Hello::from_text);
        hello.ok_or_else(|| format!("status {}, and not the answer of a member", reply.status))
    }
}
