//! Short texts for any number of shards.

/// A list of shards in a text has this many numbers or ranges, and then only a count.
const RANGES_MAX: usize = 8;

/// Returns a text such as "1 shard" or "64 shards".
pub fn counted(count: impl Into<usize>) -> String {
    match count.into() {
        1 => "1 shard".to_owned(),
        count => format!("{count} shards"),
    }
}

/// Returns a text such as "0-3, 7, 9-1023". The shards are in order.
pub fn short_list(shards: &[u16]) -> String {
    let mut ranges = shards.chunk_by(|one, next| one.checked_add(1) == Some(*next));
    let text = |range: &[u16]| match range {
        [first, .., last] => format!("{first}-{last}"),
        _ => range[0].to_string(),
    };
    let shown = Vec::from_iter(ranges.by_ref().take(RANGES_MAX).map(text)).join(", ");
    match ranges.map(<[u16]>::len).sum::<usize>() {
        0 => shown,
        more => format!("{shown} and {more} more"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_of_any_shards_is_short() {
        assert_eq!(short_list(&[]), "");
        assert_eq!(short_list(&[0, 1, 2, 7, 9, 10, u16::MAX]), "0-2, 7, 9-10, 65535");
        assert_eq!(short_list(&Vec::from_iter(0..1024)), "0-1023");
        assert_eq!(
            short_list(&Vec::from_iter((0..1024).step_by(2))),
            "0, 2, 4, 6, 8, 10, 12, 14 and 504 more"
        );
    }
}
