//! Sizes, counts, rates and durations as they are typed and printed: `4096`, `4KiB`, `16k`, `200k`, `1.5M`, `300ms`.

use std::num::NonZeroU64;
use std::time::Duration;

/// Parses a number of bytes: `4096`, `4KiB`, `16k`, `1.5 MiB`, `64kB`.
///
/// `k` and `KiB` are 1024 bytes, as in fio and dd, and `kB` is 1000 bytes.
pub fn size(text: &str) -> Result<u64, String> {
    let unit = |unit: &str| match unit {
        "" | "b" => NonZeroU64::new(1),
        _ => match unit.split_at_checked(1)? {
            (prefix, "" | "ib") => power(1024, prefix),
            (prefix, "b") => power(1000, prefix),
            _ => None,
        },
    };
    let advice = "write a number of bytes, with or without a unit, such as 4096, 4KiB or 1.5MiB";
    parse(text, unit).ok_or_else(|| format!("{text:?} is not a size: {advice}"))
}

/// Like [`size`], for data in memory.
pub fn size_in_memory(text: &str) -> Result<usize, String> {
    usize::try_from(size(text)?).map_err(|_| format!("{text:?} is more than fits into memory"))
}

/// Parses a size in MiB, which is also the unit of a plain number: `4096`, `4GiB`.
pub fn mebibytes(text: &str) -> Result<u64, String> {
    let is_plain = text.trim().bytes().all(|byte| byte.is_ascii_digit() || byte == b'+');
    let bytes = if is_plain { size(&format!("{}MiB", text.trim()))? } else { size(text)? };
    match bytes >> 20 {
        0 if bytes > 0 => Err(format!("{text:?} is less than 1 MiB: write a size such as 512MiB or 4GiB")),
        mebibytes => Ok(mebibytes),
    }
}

/// Parses a number per second: `200000`, `200k`, `1.5M`.
pub fn rate(text: &str) -> Result<u64, String> {
    let advice = "write a number per second, such as 200000, 200k or 1.5M";
    parse(text, decimal).ok_or_else(|| format!("{text:?} is not a rate: {advice}"))
}

/// Parses a number of things: `1024`, `4k`.
pub fn count(text: &str) -> Result<usize, String> {
    let count = parse(text, decimal).and_then(|count| usize::try_from(count).ok());
    count.ok_or_else(|| format!("{text:?} is not a number: write one such as 1024 or 4k"))
}

/// Parses `4s`, `1.5 s`, `300ms`, `50us`, `800ns`, `2min` or `0`.
pub fn duration(text: &str) -> Result<Duration, String> {
    let wrong =
        || format!("{text:?} is not a duration: write a number and ns, us, ms, s or min, such as 50us or 4s");
    let typed = text.trim().to_lowercase();
    if typed == "0" {
        return Ok(Duration::ZERO);
    }
    let (number, unit) = typed.split_at(typed.find(char::is_alphabetic).ok_or_else(wrong)?);
    let scale = match unit {
        "ns" => 1e-9,
        // With the sign for micro or the Greek letter.
        "us" | "\u{b5}s" | "\u{3bc}s" => 1e-6,
        "ms" => 1e-3,
        "s" => 1.0,
        "m" | "min" => 60.0,
        _ => return Err(wrong()),
    };
    let number: f64 = number.trim_end().parse().map_err(|_| wrong())?;
    // Negative and too large numbers are rejected here.
    Duration::try_from_secs_f64(number * scale).map_err(|_| wrong())
}

/// A number with three digits and a decimal prefix: `16.5 M`.
#[must_use]
pub fn short(value: f64) -> String {
    let (scaled, prefix) = match value.abs() {
        size if size >= 1e9 => (value / 1e9, " G"),
        size if size >= 1e6 => (value / 1e6, " M"),
        size if size >= 1e3 => (value / 1e3, " k"),
        _ => (value, ""),
    };
    let digits = match scaled.abs() {
        size if size >= 100.0 || size.fract() == 0.0 => 0,
        size if size >= 10.0 => 1,
        _ => 2,
    };
    format!("{scaled:.digits$}{prefix}")
}

/// A value as text: nanoseconds in the unit that fits if `is_time`, otherwise as [`short`] has it.
#[must_use]
pub fn show(value: f64, is_time: bool) -> String {
    let units = [(1e9, "s"), (1e6, "ms"), (1e3, "us"), (1.0, "ns")];
    let (scale, unit) = units.into_iter().find(|(scale, _)| value >= *scale).unwrap_or(units[3]);
    if is_time && value > 0.0 { format!("{} {unit}", short(value / scale)) } else { short(value) }
}

fn decimal(unit: &str) -> Option<NonZeroU64> {
    if unit.is_empty() { NonZeroU64::new(1) } else { power(1000, unit) }
}

fn power(base: u64, prefix: &str) -> Option<NonZeroU64> {
    let exponent = ["k", "m", "g", "t"].iter().position(|known| *known == prefix)?;
    NonZeroU64::new(base.pow(exponent as u32 + 1))
}

/// Parses a decimal number and a unit, with or without a space between them. Units are looked up in lower case.
fn parse(text: &str, scale: impl Fn(&str) -> Option<NonZeroU64>) -> Option<u64> {
    let text = text.trim().to_lowercase();
    let text = text.strip_prefix('+').unwrap_or(&text);
    let text = text.strip_suffix("/s").unwrap_or(text);
    let (number, unit) = text.split_at(text.find(char::is_alphabetic).unwrap_or(text.len()));
    let scale = scale(unit.trim_end())?.get();
    let number = number.trim_end().replace('_', "");
    let (whole, part) = number.split_once('.').unwrap_or((&number, "0"));
    if whole.is_empty() || part.is_empty() {
        return None;
    }
    let digits = whole.bytes().chain(part.bytes());
    let value = digits
        .map(|byte| char::from(byte).to_digit(10))
        .try_fold(0_u128, |value, digit| value.checked_mul(10)?.checked_add(u128::from(digit?)))?;
    let parts = 10_u128.checked_pow(part.len() as u32)?;
    let scaled = value.checked_mul(u128::from(scale))?;
    // Part of a byte or of a message is an error, part of a KiB is rounded down.
    let is_rounded = scaled % parts != 0 && (scale == 1 || scaled < parts);
    if is_rounded { None } else { u64::try_from(scaled / parts).ok() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_have_units_of_both_kinds() {
        for (text, bytes) in [
            ("4096", 4096),
            ("+64", 64),
            ("0", 0),
            ("4KiB", 4096),
            ("16k", 16 << 10),
            (" 1 MiB ", 1 << 20),
            ("1\u{a0}MiB", 1 << 20),
            ("1.5M", 3 << 19),
            ("64kB", 64_000),
            ("50MB/s", 50_000_000),
            ("2 GB", 2_000_000_000),
            ("128 B", 128),
            ("1_000_000", 1_000_000),
            ("1.3KiB", 1331),
        ] {
            assert_eq!(size(text), Ok(bytes), "{text}");
        }
        for wrong in
            ["", "k", "-1", "64.5", "1,5M", "4 kilo", "4KK", "1.M", ".5M", "0.0001k", "99999999T", "²", "1e6"]
        {
            let error = size(wrong).expect_err(wrong);
            assert!(error.contains(&format!("{wrong:?}")) && error.contains("4KiB"), "{error}");
        }
    }

    #[test]
    fn rates_and_counts_are_decimal() {
        assert_eq!([rate("200k"), rate("1.5M"), rate("1000")], [Ok(200_000), Ok(1_500_000), Ok(1000)]);
        assert_eq!((rate("10k/s"), count("4K")), (Ok(10_000), Ok(4000)));
        assert!(rate("200kB").expect_err("bytes are no messages").contains("\"200kB\""));
        assert!(count("many").expect_err("a word").contains("\"many\""));
    }

    #[test]
    fn durations_are_read_or_refused() {
        for (text, milliseconds) in [
            ("300ms", 300),
            ("1.5s", 1500),
            (" 4 S ", 4000),
            ("50000\u{b5}s", 50),
            ("2min", 120_000),
            ("0", 0),
        ] {
            assert_eq!(duration(text), Ok(Duration::from_millis(milliseconds)), "{text}");
        }
        for wrong in ["", "4", "-1s", "4 years", "s", "1e300s"] {
            assert!(duration(wrong).expect_err(wrong).contains("50us"), "{wrong}");
        }
    }

    #[test]
    fn a_database_is_measured_in_mebibytes() {
        assert_eq!([mebibytes("4096"), mebibytes("4GiB"), mebibytes("1.5g")], [Ok(4096), Ok(4096), Ok(1536)]);
        assert!(mebibytes("12k").is_err() && mebibytes("").is_err());
    }
}
