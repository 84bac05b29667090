//! The settings of a member, as `raftring-ctl report` shows them. Each is named here, so that no secret gets in by default.

use std::collections::BTreeMap;

use crate::Config;

pub(super) fn describe(config: &Config) -> BTreeMap<String, String> {
    let set_or_not = |is_set: bool| if is_set { "set" } else { "not set" }.to_owned();
    let mut settings = vec![
        ("members", config.members.join(", ")),
        ("timeout", format!("{:?}", config.timeout)),
        ("election_timeout", format!("{:?}", config.election_timeout)),
        ("log_bytes", config.log_bytes.to_string()),
        ("require_allow", config.require_allow.to_string()),
        ("votes", config.votes.to_string()),
        ("leader_priority", config.leader_priority.to_string()),
        ("app_version", config.app_version.to_string()),
        ("tls", set_or_not(config.tls.is_some())),
        ("admin_token", set_or_not(config.admin_token.is_some())),
    ];
    settings.extend(config.listen.map(|address| ("listen", address.to_string())));
    if config.allow_plaintext {
        settings.push(("allow_plaintext", true.to_string()));
    }
    if config.compression != crate::Compression::Off {
        settings.push(("compression", format!("{:?}", config.compression)));
    }
    if config.is_spread() {
        settings.extend(config.zone.clone().map(|zone| ("zone", zone)));
        settings.push(("replace_after", format!("{:?}", config.replace_after)));
        settings.push(("move_bytes_per_second", config.move_bytes_per_second.to_string()));
    }
    settings.into_iter().map(|(name, value)| (name.to_owned(), value)).collect()
}
