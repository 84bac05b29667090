//! Requests to members, with the user's endpoints and credentials.

use std::env;
use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt as _;
use std::path::PathBuf;
use std::time::Duration;

use raftring_member::ctl::read_token;
use raftring_member::raftring::{
    Cores, CoresConfig, GetError, GetOptions, GetReply, PlaintextError, Tls, TlsError, get, post,
};
use raftring_member::{Failure, MEMBERS_MAX};

use crate::cli::Connection;
use crate::exit::{Exit, Problem};
use crate::urls;

/// A request that may succeed later is repeated after this pause.
pub(crate) const RETRY_PAUSE: Duration = Duration::from_millis(200);

pub(crate) const NEEDS_CERTIFICATE: &str = "https needs --cert, --key and --cacert, or --secret-file";

const TOKEN_IS_EXPOSED: &str = "the token would cross the network in plain text: move the cluster to https, and give \
    --secret-file, or on a trusted network set RAFTRING_PLAINTEXT=allow";

const BYPASSES_TLS: &str =
    "this URL would bypass TLS: write https://, or during the move to https set RAFTRING_PLAINTEXT=allow";

#[derive(Clone)]
pub(crate) struct Client {
    /// The endpoints are in the user's order, and each is listed once.
    pub(crate) endpoints: Vec<String>,
    pub(crate) token: Option<String>,
    /// These options have no token.
    pub(crate) options: GetOptions,
    /// How long an order may run at a member that responds. Without a limit, the member decides.
    pub(crate) order_time_max: Option<Duration>,
    /// RAFTRING_PLAINTEXT is `allow`.
    allows_plaintext: bool,
    cores: Cores,
}

/// A request has no response.
pub(crate) struct NoResponse {
    pub(crate) problem: Problem,
    /// If this is false, the member has surely not seen the request.
    pub(crate) may_have_arrived: bool,
}

impl Client {
    pub(crate) fn new(settings: &Connection) -> Result<Self, Problem> {
        let mut options = GetOptions::within(settings.response_timeout);
        options.tls = tls(settings)?;
        options.omit_url_address = true;
        let mut endpoints = Vec::new();
        for text in urls::split(&settings.endpoints) {
            let url = urls::complete(text, default_scheme(settings))?;
            if !endpoints.contains(&url) {
                endpoints.push(url);
            }
        }
        if !(1..=MEMBERS_MAX).contains(&endpoints.len()) {
            return Err(Exit::Usage.because(format!(
                "give the peer URLs of 1 to {MEMBERS_MAX} members with --endpoints or RAFTRING_ENDPOINTS, like \
                 https://10.0.0.1:2380"
            )));
        }
        let cores = Cores::start(&CoresConfig::unpinned(1)).map_err(|error| Exit::Failed.because(error))?;
        let allows_plaintext =
            variable("RAFTRING_PLAINTEXT").is_some_and(|it| it.eq_ignore_ascii_case("allow"));
        Ok(Self {
            endpoints,
            token: token(settings)?,
            options,
            order_time_max: None,
            allows_plaintext,
            cores,
        })
    }

    pub(crate) fn with_order_time_max(&self, time: Duration) -> Self {
        Self { order_time_max: Some(time), ..self.clone() }
    }

    /// Sends a POST if there is a body, and otherwise a GET.
    pub(crate) fn request(
        &self,
        options: &GetOptions,
        url: &str,
        path: &str,
        body: Option<&str>,
    ) -> Result<GetReply, NoResponse> {
        let unsent = |problem| NoResponse { problem, may_have_arrived: false };
        if url.starts_with("https:") && options.tls.is_none() {
            return Err(unsent(Exit::Unauthorized.because(NEEDS_CERTIFICATE)));
        }
        let mut options = options.clone();
        // A request without credentials reads only what the member shows to any client.
        let has_credentials = options.tls.is_some() || options.bearer_token.is_some();
        options.allow_plaintext = self.allows_plaintext || !has_credentials;
        let reply = match body {
            Some(body) => post(&self.cores, &options, url, path, body.as_bytes()),
            None => get(&self.cores, &options, url, path),
        };
        reply.map_err(|error| match error {
            GetError::Connect(cause) | GetError::Local(cause) => unsent(Exit::Unreachable.because(cause)),
            GetError::Url(_) | GetError::Options(_) => unsent(Exit::Usage.because(error)),
            GetError::Tls(TlsError::File(error)) => {
                let flag = vocabulary(error.setting).unwrap_or(error.setting);
                let file = error.file.map(|file| format!(" {}", file.display())).unwrap_or_default();
                unsent(Exit::Usage.because(format!("{flag}{file}: {}", error.advice)))
            }
            GetError::Tls(TlsError::Certificate(cause)) => {
                unsent(Exit::Unauthorized.because(format!("its certificate is refused: {cause}")))
            }
            GetError::Tls(TlsError::Refused(cause)) if options.tls.as_ref().is_some_and(Tls::has_secret) => {
                unsent(Exit::Unauthorized.because(cause))
            }
            GetError::Tls(TlsError::Refused(cause)) => {
                unsent(Exit::Unauthorized.because(format!("it refuses the certificate of --cert, which must be of its CA and valid for your address: {cause}")))
            }
            GetError::Tls(TlsError::Missing(PlaintextError::BeyondLoopback)) => {
                unsent(Exit::Unauthorized.because(TOKEN_IS_EXPOSED))
            }
            GetError::Tls(TlsError::Missing(PlaintextError::BesideTls)) => {
                let problem = Exit::Unauthorized.because(BYPASSES_TLS);
                unsent(Problem { may_try_https: true, ..problem })
            }
            GetError::Tls(TlsError::PlainText) if !self.allows_plaintext => {
                unsent(Exit::Unreachable.because(format!("{error}, and needs RAFTRING_PLAINTEXT=allow")))
            }
            GetError::Tls(TlsError::PlainText | TlsError::Required) => {
                unsent(Exit::Unreachable.because(error))
            }
            GetError::Timeout(time) => NoResponse { problem: silence(time), may_have_arrived: true },
            error => NoResponse { problem: Exit::Unreachable.because(error), may_have_arrived: true },
        })
    }
}

/// The words for the library's settings in its messages about certificates.
fn vocabulary(setting: &str) -> Option<&'static str> {
    Some(match setting {
        "cert_file" => "--cert",
        "key_file" => "--key",
        "secret_file" => "--secret-file",
        "trusted_ca_file" => "--cacert",
        "insecure" => "--insecure-skip-tls-verify",
        "remote.cert_file" => "certificate file",
        "remote.trusted_ca_file" => "CA file",
        _ => return None,
    })
}

/// True if the transport has refused the request before any route saw it.
pub(crate) fn is_overloaded(reply: &GetReply) -> bool {
    reply.status == 503 && reply.body.starts_with(b"too many requests in flight")
}

/// The scheme of a URL that has none, where no member can say.
pub(crate) fn default_scheme(settings: &Connection) -> &'static str {
    let has_flag = settings.cert.is_some() || settings.secret_file.is_some();
    if has_flag || variable("RAFTRING_CERT").or_else(|| variable("RAFTRING_SECRET_FILE")).is_some() {
        "https"
    } else {
        "http"
    }
}

fn silence(time: Duration) -> Problem {
    Exit::Unreachable.because(format!("no response within {time:?}"))
}

/// Spaces and line ends around the value are ignored, and an empty variable counts as unset.
fn variable(name: &str) -> Option<OsString> {
    let value = env::var_os(name)?;
    Some(OsStr::from_bytes(value.as_bytes().trim_ascii()).to_owned()).filter(|value| !value.is_empty())
}

fn tls(settings: &Connection) -> Result<Option<Tls>, Problem> {
    let path = |flag: &Option<PathBuf>, name| flag.clone().or_else(|| variable(name).map(PathBuf::from));
    // A flag of one kind overrides the variables of the other.
    let has_certificate_flag = settings.cert.is_some() || settings.key.is_some() || settings.cacert.is_some();
    let secret = path(&settings.secret_file, "RAFTRING_SECRET_FILE");
    if let Some(secret) = secret.filter(|_| settings.secret_file.is_some() || !has_certificate_flag) {
        let has_both_variables = settings.secret_file.is_none() && variable("RAFTRING_CERT").is_some();
        if has_certificate_flag || has_both_variables {
            return Err(Exit::Usage.because("give a secret or certificates, not both"));
        }
        let mut tls = Tls::from_secret_file(secret);
        tls.insecure = settings.insecure_skip_tls_verify;
        tls.vocabulary = vocabulary;
        return Ok(Some(tls));
    }
    let authority = path(&settings.cacert, "RAFTRING_CACERT");
    match (path(&settings.cert, "RAFTRING_CERT"), path(&settings.key, "RAFTRING_KEY")) {
        (None, None) if authority.is_none() && !settings.insecure_skip_tls_verify => Ok(None),
        (Some(cert), Some(key)) => {
            let mut tls = Tls::without_authority(cert, key);
            tls.trusted_ca_file = authority;
            tls.insecure = settings.insecure_skip_tls_verify;
            tls.vocabulary = vocabulary;
            Ok(Some(tls))
        }
        _ => Err(Exit::Usage.because("TLS needs a client certificate: give both --cert and --key")),
    }
}

/// Either flag overrides both variables.
fn token(settings: &Connection) -> Result<Option<String>, Problem> {
    let given = match (settings.token.clone(), settings.token_file.clone()) {
        (None, None) => (
            variable("RAFTRING_TOKEN").map(|token| token.to_string_lossy().into_owned()),
            variable("RAFTRING_TOKEN_FILE").map(PathBuf::from),
        ),
        flags => flags,
    };
    match given {
        (None, None) => Ok(None),
        (Some(token), None) => match token.trim() {
            "" => Ok(None),
            token if token.bytes().all(|byte| byte.is_ascii_graphic()) => Ok(Some(token.to_owned())),
            _ => Err(Exit::Usage.because("a token is one word of visible ASCII characters")),
        },
        (None, Some(file)) => read_token(file).map(Some).map_err(|failure| match failure {
            Failure::Config { advice, .. } => Exit::Usage.because(advice),
            failure => Exit::Usage.because(failure),
        }),
        (Some(_), Some(_)) => Err(Exit::Usage.because("set RAFTRING_TOKEN or RAFTRING_TOKEN_FILE, not both")),
    }
}
