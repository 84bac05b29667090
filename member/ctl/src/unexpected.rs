//! Keeps clap from quoting an argument that it did not expect, because that may be a secret. raft_server has this file too.

use std::ffi::OsString;

use clap::error::{ContextKind, ContextValue, ErrorKind};

/// Replaces the argument in a message with its position. `arguments` are those of the process, and begin with the program.
pub(crate) fn without_argument(mut error: clap::Error, arguments: &[OsString]) -> clap::Error {
    let kind = match error.kind() {
        ErrorKind::UnknownArgument => ContextKind::InvalidArg,
        ErrorKind::InvalidSubcommand => ContextKind::InvalidSubcommand,
        _ => ContextKind::InvalidValue,
    };
    let placeholder = match error.get(kind) {
        // An empty text means that the value is missing.
        Some(ContextValue::String(text)) if !text.is_empty() => placeholder(text, arguments),
        _ => return error,
    };
    error.insert(kind, ContextValue::String(placeholder));
    // These tips repeat the argument. The names of similar flags and commands have their own kinds.
    error.insert(ContextKind::Suggested, ContextValue::None);
    error
}

fn placeholder(text: &str, arguments: &[OsString]) -> String {
    let has_text = |argument: &OsString| {
        let argument = argument.to_string_lossy();
        argument == text
            || argument.split_once('=').is_some_and(|(flag, value)| flag == text || value == text)
    };
    match arguments.iter().skip(1).position(has_text) {
        Some(index) => format!("<argument {}>", index + 1),
        None => "<not shown>".to_owned(),
    }
}
