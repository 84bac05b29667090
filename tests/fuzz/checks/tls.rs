//! Checks of the TLS record layer for the fuzz target and for `record_properties`. Each function takes any bytes and
//! panics if a property is violated.
#![allow(dead_code, unreachable_pub, reason = "each target uses only some of it")]

use raftring::internals::tls_records::{Part, open};

/// The type of records with data.
pub const DATA: u8 = 23;

/// Parts with this bit in their type are not encrypted.
const RAW: u8 = 128;

/// More than any record has.
const READ_BYTES_MAX: usize = 1 << 16;

/// `data`: bytes per read, then parts: type, length, contents.
///
/// Properties: the result does not depend on the reads, and only data that the other end has encrypted arrives, in order.
pub fn records(data: &[u8]) {
    let Some((&step, mut rest)) = data.split_first() else {
        return;
    };
    let mut parts = Vec::new();
    while let [typ, len, behind @ ..] = rest {
        let (contents, next) = behind.split_at(behind.len().min((*len).into()));
        parts.push(if typ & RAW == 0 { Part::Record(*typ, contents) } else { Part::Raw(contents) });
        rest = next;
    }
    check(&parts, &[1, usize::from(step).max(1)]);
}

/// Checks the properties for reads of these sizes. Returns what arrives, and the error that ends the connection.
pub fn check(parts: &[Part<'_>], read_bytes: &[usize]) -> (Vec<u8>, Option<String>) {
    let (opened, error) = open(parts, READ_BYTES_MAX);
    for &step in read_bytes {
        assert_eq!(open(parts, step), (opened.clone(), error.clone()), "read by {step}");
    }
    // The type is the last byte of a record that is not zero: behind it is padding.
    let contents = |part: &Part<'_>| match *part {
        Part::Record(DATA, contents) => contents.to_vec(),
        Part::Record(0, contents) => {
            let end = contents.iter().rposition(|&byte| byte != 0);
            end.filter(|&end| contents[end] == DATA).map_or_else(Vec::new, |end| contents[..end].to_vec())
        }
        _ => Vec::new(),
    };
    let sent: Vec<_> = parts.iter().flat_map(contents).collect();
    assert!(sent.starts_with(&opened));
    (opened, error)
}
