//! Parses flags as etcd does: in Go's syntax, and from an environment variable `ETCD_...` for each.
//!
//! ```text
//!   -name m1, --name m1, --name=m1     a flag may begin with one dash or two
//!   --pre-vote, --pre-vote=t           a switch has its value after `=`, as a Go boolean
//!   ETCD_NAME=m1                       for flags that are not given
//! ```

use std::error::Error as _;
use std::ffi::OsString;

use anyhow::{Result, bail};
use clap::error::ContextKind;
use clap::{Arg, ArgAction, Command, CommandFactory as _, Parser as _};

use crate::flags::Flags;
use crate::unexpected::without_argument;

const PREFIX: &str = "ETCD_";

/// etcd variables that configure the cluster in a way that this server does not support. It would bootstrap a
/// separate cluster.
const OTHER_CLUSTERS: [&str; 5] = [
    "ETCD_CONFIG_FILE",
    "ETCD_DISCOVERY",
    "ETCD_DISCOVERY_ENDPOINTS",
    "ETCD_DISCOVERY_SRV",
    "ETCD_FORCE_NEW_CLUSTER",
];

/// Shells remove the quotes around a value; `docker run --env-file` and lists in Compose files do not.
pub(crate) const QUOTED: &str =
    "the quotes around the value are part of it, because no shell has removed them: leave them out";

pub(crate) fn is_quoted(value: &str) -> bool {
    ['"', '\''].into_iter().any(|quote| value.strip_prefix(quote).is_some_and(|rest| rest.ends_with(quote)))
}

/// The flags of this process, and warnings about its environment. Exits the process if the arguments are
/// invalid.
///
/// # Errors
/// What is wrong with a variable.
pub(crate) fn parse() -> Result<(Flags, Vec<String>)> {
    let variables = std::env::vars_os().filter(|(_, value)| !value.is_empty());
    let as_given = Vec::from_iter(std::env::args_os());
    let args = arguments(as_given.clone());
    let (from_environment, warnings) = from_environment(variables, &args)?;
    let mut all = args;
    all.splice(1..1, from_environment);
    let flags = Flags::try_parse_from(all).unwrap_or_else(|error| without_argument(error, &as_given).exit());
    Ok((flags, warnings))
}

/// Arguments in the one form that clap and Go read in the same way: `--name=value`.
fn arguments(args: impl IntoIterator<Item = OsString>) -> Vec<OsString> {
    let command = Flags::command();
    let mut args = args.into_iter().peekable();
    let mut result: Vec<_> = args.next().into_iter().collect();
    while let Some(arg) = args.next() {
        let Some((flag, value)) = arg.to_str().and_then(|arg| flag(&command, arg)) else {
            result.push(with_two_dashes(arg));
            continue;
        };
        let name = flag.get_long().unwrap_or_default();
        let is_switch = is_switch(flag);
        let follows = |next: &OsString| match next.to_str() {
            Some(next) if is_switch => go_bool(next).is_ok(),
            // An argument that begins with a dash may be a value, unless it is the next flag.
            Some(next) => self::flag(&command, next).is_none(),
            None => !is_switch,
        };
        let value = value.map(OsString::from).or_else(|| args.next_if(follows));
        let mut arg = OsString::from(format!("--{name}"));
        if let Some(value) = value {
            arg.push("=");
            arg.push(value);
        }
        result.push(arg);
    }
    result
}

/// For arguments such as `-version`, which clap would read as several one-letter flags.
fn with_two_dashes(arg: OsString) -> OsString {
    match arg.to_str() {
        Some(text) if text.len() > 2 && text.starts_with('-') && !text.starts_with("--") => {
            format!("-{text}").into()
        }
        _ => arg,
    }
}

/// The flag that an argument names, and its value after `=`.
fn flag<'a>(command: &'a Command, arg: &'a str) -> Option<(&'a Arg, Option<&'a str>)> {
    let text = arg.strip_prefix('-')?;
    let text = text.strip_prefix('-').unwrap_or(text);
    let (name, value) = text.split_once('=').map_or((text, None), |(name, value)| (name, Some(value)));
    let has_name = |arg: &&Arg| {
        arg.get_long() == Some(name) || arg.get_all_aliases().is_some_and(|aliases| aliases.contains(&name))
    };
    Some((command.get_arguments().find(has_name)?, value))
}

fn is_switch(flag: &Arg) -> bool {
    !matches!(flag.get_action(), ArgAction::Set)
        || flag.get_num_args().is_some_and(|count| count.min_values() == 0)
}

/// Arguments for flags that are not in `args`, from variables that are not empty; and warnings.
fn from_environment(
    variables: impl IntoIterator<Item = (OsString, OsString)>,
    args: &[OsString],
) -> Result<(Vec<OsString>, Vec<String>)> {
    let command = Flags::command();
    let given: Vec<_> =
        args.iter().filter_map(|arg| Some(flag(&command, arg.to_str()?)?.0.get_id())).collect();
    let (mut result, mut warnings) = (Vec::new(), Vec::new());
    for (variable, value) in variables {
        let variable = variable.to_string_lossy();
        let Some(name) = variable.strip_prefix(PREFIX) else { continue };
        let flag = command.get_arguments().filter(|arg| !arg.is_hide_set()).find(|arg| {
            let names = arg.get_long().into_iter().chain(arg.get_all_aliases().into_iter().flatten());
            names.into_iter().any(|long| long.to_uppercase().replace('-', "_") == name)
        });
        match flag {
            Some(flag) if given.contains(&flag.get_id()) => {
                warnings.push(format!(
                    "{variable} has no effect, because --{} is given",
                    flag.get_long().unwrap_or_default()
                ));
            }
            Some(flag) => {
                if value.to_str().is_some_and(is_quoted) {
                    warnings.push(format!("{variable}: {QUOTED}"));
                }
                let mut arg = OsString::from(format!("--{}=", flag.get_long().unwrap_or_default()));
                arg.push(value);
                if let Err(error) = Flags::try_parse_from(["raft_server".into(), arg.clone()]) {
                    bail!("{variable}: {}", describe_refused_value(&error));
                }
                result.push(arg);
            }
            None if OTHER_CLUSTERS.contains(&&*variable) => {
                bail!(
                    "{variable}: this server does not support it; give the members by ETCD_INITIAL_CLUSTER"
                );
            }
            None => warnings.push(format!("{variable} is not a variable of this server")),
        }
    }
    Ok((result, warnings))
}

/// Parses a boolean as Go spells it.
pub(crate) fn go_bool(text: &str) -> Result<bool, String> {
    match text {
        "1" | "t" | "T" | "true" | "TRUE" | "True" => Ok(true),
        "0" | "f" | "F" | "false" | "FALSE" | "False" => Ok(false),
        _ => Err("give `true` or `false`".to_owned()),
    }
}

/// Says in one line why clap has refused the value of a flag. clap's own message has several lines, with hints for flags.
fn describe_refused_value(error: &clap::Error) -> String {
    let Some(flag) = error.get(ContextKind::InvalidArg) else { return error.kind().to_string() };
    let cause = error.source().map(|cause| format!(": {cause}")).unwrap_or_default();
    format!("invalid value for '{flag}'{cause}")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(args: &[&str]) -> Flags {
        let args = ["raft_server"].iter().chain(args).map(OsString::from);
        Flags::try_parse_from(arguments(args)).expect("flags")
    }

    #[test]
    fn flags_are_read_as_in_go() {
        for args in [&["-name", "m1"][..], &["-name=m1"], &["--name", "m1"], &["--name=m2", "-name=m1"]] {
            assert_eq!(parsed(args).name, "m1", "{args:?}");
        }
        assert_eq!(parsed(&["--name", "-1"]).name, "-1");
        let flags = parsed(&["-pre-vote", "--name=a=b", "--check-quorum", "false"]);
        assert!(flags.pre_vote && !flags.check_quorum && flags.name == "a=b");
        for wrong in
            [&["--name", "--pre-vote"][..], &["--name"], &["--nmae=m1"], &["m1"], &["--pre-vote", "m1"]]
        {
            let args = arguments(["raft_server"].iter().chain(wrong).map(OsString::from));
            assert!(Flags::try_parse_from(args).is_err(), "{wrong:?}");
        }
        assert_eq!(arguments(["raft_server", "-version"].map(OsString::from))[1], "--version");
    }

    fn with_variables(variables: &[(&str, &str)], args: &[&str]) -> Result<(Flags, Vec<String>)> {
        let variables = variables.iter().map(|(name, value)| (OsString::from(name), OsString::from(value)));
        let mut args = arguments(["raft_server"].iter().chain(args).map(OsString::from));
        let (from_environment, warnings) = from_environment(variables, &args)?;
        args.splice(1..1, from_environment);
        Ok((Flags::try_parse_from(args).expect("flags"), warnings))
    }

    #[test]
    fn a_container_is_configured_by_its_environment() {
        let cluster = "m1=http://127.0.0.1:2380,m2=http://127.0.0.2:2380";
        let variables = [
            ("ETCD_NAME", "m1"),
            ("ETCD_INITIAL_CLUSTER", cluster),
            ("ETCD_PRE_VOTE", "1"),
            ("ETCD_EXPERIMENTAL_PEER_SKIP_CLIENT_SAN_VERIFICATION", "true"),
            ("HOME", "/"),
        ];
        let (flags, warnings) = with_variables(&variables, &[]).expect("valid");
        assert_eq!(flags.members().expect("two").len(), 2);
        assert!(flags.pre_vote && warnings.is_empty(), "{warnings:?}");
        let (flags, warnings) = with_variables(&variables, &["-name=m2"]).expect("valid");
        assert_eq!((flags.name.as_str(), warnings.len()), ("m2", 1), "flags win");
    }

    #[test]
    fn variables_without_effect_are_named_and_wrong_ones_refused() {
        let variables = [("ETCD_AUTO_COMPACTION_RETENTION", "1"), ("ETCD_ENABLE_FAULTS", "1")];
        let (_, warnings) = with_variables(&variables, &[]).expect("valid");
        assert!(
            warnings.len() == 2 && warnings[0].starts_with("ETCD_AUTO_COMPACTION_RETENTION"),
            "{warnings:?}"
        );
        for (name, value) in
            [("ETCD_PRE_VOTE", "yes"), ("ETCD_CORES", "many"), ("ETCD_DISCOVERY", "http://a/b")]
        {
            let refused = with_variables(&[(name, value)], &[]).expect_err(name).to_string();
            assert!(refused.starts_with(name), "{refused}");
        }
        let refused = with_variables(&[("ETCD_CORES", "many")], &[]).expect_err("no number").to_string();
        assert!(refused.starts_with("ETCD_CORES: invalid value for '--cores <"), "{refused}");
        assert!(refused.contains(">': ") && refused.lines().count() == 1, "{refused}");
    }
}
