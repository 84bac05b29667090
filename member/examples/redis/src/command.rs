//! Parses the arguments of a request, with Redis's own errors.

use bytes::Bytes;

use crate::messages::{NOT_AN_INTEGER, Write, integer};
use crate::replies::Protocol;

const KEY_BYTES_MAX: usize = 16 << 10;
const VALUE_BYTES_MAX: usize = 1 << 20;

/// The keys in a page of SCAN, by default and at most. A higher COUNT is only a hint, as in Redis.
const PAGE_KEYS: usize = 10;
const PAGE_KEYS_MAX: usize = 1_000;

/// How much of an unknown command its error repeats.
const QUOTED_CHARS_MAX: usize = 128;

const SYNTAX_ERROR: &str = "ERR syntax error";

pub(crate) enum Command {
    Ping(Option<Bytes>),
    Echo(Bytes),
    /// Without a version, the connection keeps its protocol.
    Hello(Option<Protocol>),
    Info,
    Quit,
    Get(Bytes),
    Write(Write),
    GetMany(Vec<Bytes>),
    DeleteMany(Vec<Bytes>),
    Count,
    Scan {
        cursor: u64,
        count: usize,
    },
    /// A request that gets this error.
    Invalid(String),
}

impl Command {
    pub(crate) fn parse(name: &[u8], arguments: &[Bytes]) -> Self {
        Self::try_parse(name, arguments).unwrap_or_else(Self::Invalid)
    }

    fn try_parse(name: &[u8], arguments: &[Bytes]) -> Result<Self, String> {
        let keys = || arguments.iter().map(checked_key).collect::<Result<_, _>>();
        let lowercase = String::from_utf8_lossy(name).to_ascii_lowercase();
        Ok(match (&*lowercase, arguments) {
            ("ping", [] | [_]) => Self::Ping(arguments.first().cloned()),
            ("echo", [message]) => Self::Echo(message.clone()),
            ("hello", _) => Self::Hello(parse_hello(arguments)?),
            ("info", _) => Self::Info,
            ("quit", _) => Self::Quit,
            ("get", [key]) => Self::Get(checked_key(key)?),
            ("set", [key, value, options @ ..]) => Self::Write(parse_set(key, value, options)?),
            ("incr", [key]) => Self::Write(Write::Increment { key: checked_key(key)?, by: 1 }),
            // Some clients send this for INCR.
            ("incrby", [key, by]) => Self::Write(Write::Increment {
                key: checked_key(key)?,
                by: integer(by).ok_or(NOT_AN_INTEGER)?,
            }),
            ("del", [key]) => Self::Write(Write::Delete { key: checked_key(key)? }),
            ("del", [_, ..]) => Self::DeleteMany(keys()?),
            ("mget", [_, ..]) => Self::GetMany(keys()?),
            ("dbsize", []) => Self::Count,
            ("scan", [cursor, options @ ..]) => parse_scan(cursor, options)?,
            ("ping" | "echo" | "get" | "set" | "incr" | "incrby" | "del" | "mget" | "dbsize" | "scan", _) => {
                return Err(format!("ERR wrong number of arguments for '{lowercase}' command"));
            }
            _ => return Err(unknown(name, arguments)),
        })
    }

    /// True if this command must wait for the reply to an earlier one of its connection. Calls that run at once have no order.
    pub(crate) fn must_follow(&self, earlier: &Self) -> bool {
        match (earlier, self) {
            (Self::Get(_), Self::Get(_)) => false,
            (Self::Write(one), Self::Write(other)) => one.key() == other.key(),
            (Self::Write(write), Self::Get(key)) | (Self::Get(key), Self::Write(write)) => write.key() == key,
            _ => true,
        }
    }
}

fn checked_key(key: &Bytes) -> Result<Bytes, String> {
    if key.len() > KEY_BYTES_MAX {
        return Err(format!("ERR a key has at most {KEY_BYTES_MAX} bytes"));
    }
    Ok(key.clone())
}

fn parse_hello(arguments: &[Bytes]) -> Result<Option<Protocol>, &'static str> {
    let Some((version, options)) = arguments.split_first() else { return Ok(None) };
    let protocol = match integer(version) {
        Some(2) => Protocol::Resp2,
        Some(3) => Protocol::Resp3,
        Some(_) => return Err("NOPROTO unsupported protocol version"),
        None => return Err("ERR Protocol version is not an integer or out of range"),
    };
    match options {
        [] => Ok(Some(protocol)),
        [option, _name] if option.eq_ignore_ascii_case(b"setname") => Ok(Some(protocol)),
        [option, ..] if option.eq_ignore_ascii_case(b"auth") => {
            Err("ERR this server has no passwords: give none")
        }
        _ => Err(SYNTAX_ERROR),
    }
}

fn parse_set(key: &Bytes, value: &Bytes, mut options: &[Bytes]) -> Result<Write, String> {
    if value.len() > VALUE_BYTES_MAX {
        return Err(format!("ERR a value has at most {VALUE_BYTES_MAX} bytes"));
    }
    let mut only_if_absent = false;
    let mut seconds = None;
    loop {
        options = match options {
            [] => {
                return Ok(Write::Set {
                    key: checked_key(key)?,
                    value: value.clone(),
                    only_if_absent,
                    seconds,
                });
            }
            [option, rest @ ..] if option.eq_ignore_ascii_case(b"nx") => {
                only_if_absent = true;
                rest
            }
            [option, time, rest @ ..] if option.eq_ignore_ascii_case(b"ex") => {
                let time = u32::try_from(integer(time).ok_or(NOT_AN_INTEGER)?).ok().filter(|time| *time > 0);
                seconds = Some(time.ok_or("ERR invalid expire time in 'set' command")?);
                rest
            }
            _ => return Err(SYNTAX_ERROR.to_owned()),
        };
    }
}

fn parse_scan(cursor: &[u8], options: &[Bytes]) -> Result<Command, &'static str> {
    let cursor = String::from_utf8_lossy(cursor).parse().map_err(|_| "ERR invalid cursor")?;
    let count = match options {
        [] => PAGE_KEYS,
        [option, count] if option.eq_ignore_ascii_case(b"count") => {
            let count = usize::try_from(integer(count).ok_or(NOT_AN_INTEGER)?);
            count.ok().filter(|count| *count > 0).ok_or(SYNTAX_ERROR)?
        }
        _ => return Err(SYNTAX_ERROR),
    };
    Ok(Command::Scan { cursor, count: count.min(PAGE_KEYS_MAX) })
}

fn unknown(name: &[u8], arguments: &[Bytes]) -> String {
    let name = String::from_utf8_lossy(name);
    let quoted = String::from_iter(arguments.iter().map(|it| format!("'{}' ", String::from_utf8_lossy(it))));
    format!(
        "ERR unknown command '{name:.QUOTED_CHARS_MAX$}', with args beginning with: {quoted:.QUOTED_CHARS_MAX$}"
    )
}
