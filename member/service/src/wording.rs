//! Operators of this service know variables, routes and commands, and not the library's fields and calls.

use raftring_member::{Cure, Error, Failure};

/// The member uses these words in its log lines, and in the texts of its failures.
pub(crate) fn vocabulary(name: &str) -> Option<&'static str> {
    Some(match name {
        "admin_token" => "RAFTRING_TOKEN",
        "allow_plaintext" => "RAFTRING_PLAINTEXT=allow",
        "election_timeout" => "KV_ELECTION_TIMEOUT_MS",
        "leader_priority" => "RAFTRING_LEADER_PRIORITY",
        "listen" => "KV_PEER_LISTEN",
        "log_bytes" => "KV_LOG_BYTES",
        "members" => "KV_MEMBERS",
        "name" => "KV_CLUSTER",
        "secret_file" => "RAFTRING_SECRET_FILE",
        "timeout" => "KV_TIMEOUT_MS",
        "tls" => "KV_TLS_DIR",
        "url" => "KV_URL",
        "votes" => "KV_VOTES",
        "zone" => "RAFTRING_ZONE",
        "allow" => "`raftring-ctl allow`",
        "cancel_removal" => "`raftring-ctl cancel-removal`",
        "recover" => "`raftring-ctl recover`",
        _ => return None,
    })
}

pub(crate) fn of_error(error: &Error) -> String {
    reword(&error.reason(), &error.cure()).unwrap_or_else(|| error.to_string())
}

pub(crate) fn of_failure(failure: &Failure) -> String {
    match failure {
        Failure::Config { setting, advice } => format!("{}: {advice}", variable(setting)),
        // The library's advice also covers a wrong directory or backup, and names no field.
        Failure::OtherCluster { .. } => failure.to_string(),
        _ => reword(&failure.reason(), &failure.cure()).unwrap_or_else(|| failure.to_string()),
    }
}

fn variable(setting: &str) -> &str {
    vocabulary(setting).unwrap_or(setting)
}

/// Returns `None` if the library's own advice suits an operator.
fn reword(reason: &str, cure: &[Cure]) -> Option<String> {
    if cure.iter().all(|action| own_words(action).is_none()) {
        return None;
    }
    // This service has no shards.
    let possible = cure.iter().filter(|action| !matches!(action, Cure::RecoverShard { .. }));
    let texts =
        Vec::from_iter(possible.map(|action| own_words(action).unwrap_or_else(|| action.to_string())));
    Some(format!("{reason}: {}", texts.join(", or ")))
}

/// Words the actions for which the library's message names one of its fields or calls.
fn own_words(action: &Cure) -> Option<String> {
    let text = match action {
        Cure::ChooseMember => "/status lists them",
        Cure::ChooseVoter => "choose a voter that /status lists",
        Cure::FindFailure => "its log says why",
        Cure::CorrectSetting { setting } => &format!("correct {}", variable(setting)),
        Cure::RaiseSetting { setting } => &format!("raise {}", variable(setting)),
        Cure::AddCertificate { .. } => "restart it with KV_TLS_DIR first",
        Cure::RemoveAllowedUrl => "take one back with `raftring-ctl remove`",
        Cure::CancelRemoval { url } => {
            &format!("take it back with `raftring-ctl cancel-removal {url}` first")
        }
        Cure::RecoverCluster => "see `raftring-ctl recover` if most disks are lost",
        Cure::RecoverFromThisMember => {
            "keep this directory, which may have the only copy, and see `raftring-ctl recover`"
        }
        Cure::AwaitLeadership | Cure::CheckOutcome | Cure::FixRestore | Cure::NewClient => {
            &action.to_string()
        }
        _ => return None,
    };
    Some(text.to_owned())
}

#[cfg(test)]
mod tests {
    use raftring_member::Refusal::{self, MaybeCutOff, NoMajorityInShard, NoReplica, NotSpread};

    use super::*;
    use crate::error_samples::{errors, failures, refusals};
    use crate::settings::USAGE;

    #[test]
    fn no_message_names_a_field_or_a_call_of_the_library() {
        let needs_shards = |refusal: &Refusal| {
            matches!(refusal, MaybeCutOff(_) | NoMajorityInShard(_) | NoReplica | NotSpread)
        };
        let refused = refusals().into_iter().filter(|refusal| !needs_shards(refusal)).map(Error::from);
        let mut texts = Vec::from_iter(refused.chain(errors()).map(|error| of_error(&error)));
        // Only the calls for a stopped member's directory return `NoData`.
        texts.extend(failures().iter().filter(|failure| !matches!(failure, Failure::NoData)).map(of_failure));
        for text in texts {
            let mut quoted = text.split('`').skip(1).step_by(2);
            assert!(quoted.all(|name| name.starts_with("raftring-ctl ")), "{text}");
            let mut variables = text.split([' ', ',', ':']).filter(|word| word.starts_with("KV_"));
            assert!(variables.all(|variable| USAGE.contains(variable)), "{text}");
        }
    }

    #[test]
    fn the_text_of_a_panic_is_not_changed() {
        let failure = Failure::Panicked("no field `name` in `status()`".to_owned());
        assert_eq!(of_failure(&failure), failure.to_string());
    }
}
