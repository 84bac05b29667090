//! Compares TLS with plain TCP, and with competitors over TLS.
//!
//! A pushed byte is encrypted on one core and decrypted on another, both at the same time. So TLS adds the time of one
//! pass of the cipher to what each byte takes on the slower core, and the best rate is `1 / (1/plain + 1/cipher)`.

use std::io::Write;
use std::process::Command;

use anyhow::Result;

use super::goals::Wanted::{self, AtLeast, AtMost};
use super::page::plot;
use super::sweep;
use crate::results::origin::ALLOCATOR_NOTE;
use crate::results::ratio::RATIO_NOTE;
use crate::results::report::{OWN_NAME, Report};
use crate::results::result_line::ResultLine;
use crate::results::saved;
use crate::results::spread::Spread;

/// What is measured of a load, and its goal relative to plain TCP.
struct Load {
    flags: &'static str,
    unit: &'static str,
    figure: fn(&ResultLine) -> Option<f64>,
    goal: Goal,
}

enum Goal {
    /// At least this part of plain TCP.
    OfPlain(f64),
    /// At least this part of the best rate that the cipher allows.
    OfCipher(f64),
    /// At most this much longer.
    Longer(f64),
}

const LOADS: [Load; 3] = [
    Load {
        flags: "push --entry-size 64",
        unit: "M messages/s",
        figure: |r| Some(r.msgs_per_s / 1e6),
        goal: Goal::OfPlain(0.5),
    },
    Load {
        flags: "push --entry-size 4096",
        unit: "GB/s",
        figure: |r| Some(r.bytes_per_s / 1e9),
        goal: Goal::OfCipher(0.8),
    },
    Load { flags: "rtt --entry-size 64", unit: "us, p50", figure: |r| r.p50_us, goal: Goal::Longer(5.0) },
];

/// The records of a busy connection have this size, and all programs use this cipher.
const CIPHER_SPEED: [&str; 8] = ["speed", "-mr", "-seconds", "1", "-evp", "aes-256-gcm", "-bytes", "16384"];

/// Each load without TLS, and with it.
pub(super) fn loads() -> Vec<String> {
    LOADS.iter().flat_map(|load| [load.flags.to_owned(), format!("{} --tls", load.flags)]).collect()
}

/// The speed of the cipher on one core, in GB/s; `None` without the program `openssl`.
pub(super) fn cipher_speed() -> Option<f64> {
    let output = Command::new("openssl").args(CIPHER_SPEED).output().ok()?;
    parse_speed(&String::from_utf8_lossy(&output.stdout))
}

/// Parses `+F:25:AES-256-GCM:3062274178.72`, in bytes a second.
fn parse_speed(text: &str) -> Option<f64> {
    let line = text.lines().find(|line| line.starts_with("+F:"))?;
    Some(line.rsplit(':').next()?.parse::<f64>().ok()? / 1e9)
}

/// Prints a table and the goals. A missed goal is no failure, because machines differ.
pub(super) fn print(out: &mut impl Write, reports: &[Report], cipher: Option<Spread>) -> Result<()> {
    writeln!(out, "\nMedians [min..max], and the CPU time of a message. {ALLOCATOR_NOTE}")?;
    let all = saved::by_load(reports);
    let find = |name: &str| all.iter().find(|load| load.name == name);
    for load in &LOADS {
        let Some((plain, tls)) = find(load.flags).zip(find(&format!("{} --tls", load.flags))) else {
            continue;
        };
        writeln!(out, "{}: {}", load.flags, load.unit)?;
        let mut columns =
            vec![("plain".to_owned(), plain.runs(OWN_NAME)), ("TLS".to_owned(), tls.runs(OWN_NAME))];
        columns.extend(
            super::table::baselines(tls).iter().map(|(name, runs)| (format!("{name} TLS"), &runs[..])),
        );
        for (name, runs) in &columns {
            if let Some(Spread { median, min, max, .. }) = saved::spread(runs, load.figure) {
                let (range, cpu) =
                    (format!("[{min:.2}..{max:.2}]"), sweep::cell(runs, (plot::TIME, sweep::cpu)));
                let warning = saved::disturbance(runs).map_or(String::new(), |line| format!("  {line}"));
                writeln!(out, "  {name:<14} {median:>8.2} {range:<16}{cpu:>8}{warning}")?;
            }
        }
        for (name, other) in &columns[2..] {
            writeln!(out, "  TLS / {name}: {}", saved::show_ratio(columns[1].1, other, load.figure))?;
        }
        print_goal(out, load, columns[0].1, columns[1].1, cipher)?;
    }
    writeln!(out, "{RATIO_NOTE}")?;
    match cipher {
        Some(cipher) => {
            writeln!(out, "AES-256-GCM on one core, 16 KiB at a time: {:.2} GB/s", cipher.median)?
        }
        None => writeln!(out, "openssl is not installed, so the speed of the cipher is not known")?,
    }
    Ok(())
}

fn print_goal(
    out: &mut impl Write,
    load: &Load,
    plain: &[&Report],
    tls: &[&Report],
    cipher: Option<Spread>,
) -> Result<()> {
    let of_rounds = |compare: &dyn Fn(f64, f64) -> f64| {
        let of = |run: &Report| (load.figure)(&run.result);
        Spread::of(
            tls.iter().zip(plain).filter_map(|(tls, plain)| Some(compare(of(tls)?, of(plain)?))).collect(),
        )
    };
    let (what, found, wanted): (_, _, Wanted) = match (&load.goal, cipher) {
        (Goal::OfPlain(part), _) => ("TLS / plain", of_rounds(&|tls, plain| tls / plain), AtLeast(*part)),
        (Goal::OfCipher(part), Some(cipher)) => {
            let best = |plain: f64| 1.0 / (1.0 / plain + 1.0 / cipher.median);
            ("TLS / what the cipher allows", of_rounds(&|tls, plain| tls / best(plain)), AtLeast(*part))
        }
        (Goal::OfCipher(_), None) => return Ok(()),
        (Goal::Longer(us), _) => ("TLS - plain", of_rounds(&|tls, plain| tls - plain), AtMost(*us)),
    };
    if let Some(found) = found {
        writeln!(out, "  {what}: {:.2}, {}", found.median, wanted.judge(found))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_speed_of_the_cipher_is_read() {
        assert_eq!(parse_speed("+H:16384\n+F:25:AES-256-GCM:3000000000.00\n"), Some(3.0));
        assert_eq!(parse_speed("speed: Unknown algorithm"), None);
    }

    #[test]
    fn goals_are_judged_by_the_median_of_the_rounds() {
        let runs = |program, load: &str, figures: [f64; 3]| {
            let mut runs = saved::tests::runs(program, load, &[0; 3]);
            for (Report { result, .. }, figure) in runs.iter_mut().zip(figures) {
                (result.msgs_per_s, result.bytes_per_s, result.p50_us) =
                    (figure * 1e6, figure * 1e9, Some(figure));
            }
            runs
        };
        let figures = [[10.0, 10.0, 20.0], [4.0, 6.0, 20.0], [3.0; 3], [1.2; 3], [10.0; 3], [16.0; 3]];
        let both =
            |(load, figures): (&String, _)| [runs(OWN_NAME, load, figures), runs("other", load, [2.0; 3])];
        let reports = Vec::from_iter(loads().iter().zip(figures).flat_map(both).flatten());
        let mut out = Vec::new();
        print(&mut out, &reports, Spread::of(vec![3.0])).expect("memory takes everything");
        let text = String::from_utf8(out).expect("it is text");
        assert!(text.contains("TLS / plain: 0.60, at least 0.5: reached"), "{text}");
        assert!(text.contains("3.80 us\n  TLS / other TLS: 3.00 x [2.00..10.0] unclear\n"), "{text}");
        assert!(text.contains("allows: 0.80, at least 0.8: "), "{text}");
        assert!(text.contains("TLS - plain: 6.00, at most 5: MISSED"), "{text}");
    }
}
