//! The headers of raftring that few messages need, and that a parsed head therefore leaves out.

use std::fmt::Display;

use crate::proto::http::head::WholeHead;

/// Adds a header to the complete head of a request or a response, which no body follows yet.
pub(in crate::proto) fn add_header(head: &mut Vec<u8>, name: &str, value: impl Display) {
    debug_assert!(head.ends_with(b"\r\n\r\n"), "the head ends with its empty line");
    head.truncate(head.len() - "\r\n".len());
    head.extend_from_slice(format!("{name}: {value}\r\n\r\n").as_bytes());
}

/// The value of the first header with this name.
pub(in crate::proto) fn header_of<'a>(head: WholeHead<'a>, wanted: &str) -> Option<&'a str> {
    head.bytes().split(|byte| *byte == b'\n').find_map(|line| {
        let (name, value) = std::str::from_utf8(line).ok()?.split_once(':')?;
        name.eq_ignore_ascii_case(wanted).then_some(value.trim())
    })
}
