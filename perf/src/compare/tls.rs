//! Compares TLS with plain TCP, and with competitors over TLS.
//!
//! A pushed byte is encrypted on one core and decrypted on another, both at the same time. So TLS adds the time of one
//! pass of the cipher to what each byte takes on the slower core, and the best rate is `1 / (1/plain + 1/cipher)`.

use std::io::Write;
use std::process::Command;

use anyhow::{Context, Result};

use super::child::Program;
use super::goals::Wanted::{self, AtLeast, AtMost};
use super::page::plot;
use super::repeat::Runs;
use super::suite::Case;
use super::sweep;
use crate::cli::TurnsArgs;
use crate::machine::Machine;
use crate::output::Output;
use crate::progress::Progress;
use crate::results::origin::ALLOCATOR_NOTE;
use crate::results::ratio::RATIO_NOTE;
use crate::results::report::Report;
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

const TIME: &str = "--duration 1500ms --warmup 500ms";

/// The records of a busy connection have this size, and all programs use this cipher.
const CIPHER_SPEED: [&str; 8] = ["speed", "-mr", "-seconds", "1", "-evp", "aes-256-gcm", "-bytes", "16384"];

/// The runs of a load: plain TCP, TLS, and each competitor over TLS, round by round.
type Columns = Vec<(String, Vec<Report>)>;

/// Measures everything in turns and prints a table and the goals. A missed goal is no failure, because machines differ.
///
/// # Errors
/// The first run that fails.
pub fn run(args: &TurnsArgs, progress: &Progress) -> Result<()> {
    args.check()?;
    let own = Program::this()?;
    let mut players = vec![("plain".to_owned(), own.clone(), ""), ("TLS".to_owned(), own, " --tls")];
    players.extend(args.rivals.iter().map(|path| {
        let rival = Program::rival(path);
        (format!("{} TLS", rival.name), rival, " --tls")
    }));
    let mut runs = Runs::default();
    let mut cipher = Vec::new();
    let names = || players.iter().map(|(name, ..)| (name.clone(), Vec::new())).collect();
    let mut rows: Vec<(&Load, Columns)> = LOADS.iter().map(|load| (load, names())).collect();
    let machine = Machine::watch(&args.cores);
    for round in 0..args.rounds {
        cipher.extend(cipher_speed());
        for (load, columns) in &mut rows {
            for turn in 0..players.len() {
                let at = (turn + round) % players.len();
                let (name, program, tls) = &players[at];
                progress.say(&format!("round {}/{} {name}: {}", round + 1, args.rounds, load.flags));
                let case = Case::new(&format!("{}{tls}", load.flags), TIME);
                let reports = runs.undisturbed(|| program.run(&case, &args.folder(round), &args.cores))?;
                let run = reports.into_iter().next().filter(|run| (load.figure)(&run.result).is_some());
                columns[at].1.push(run.with_context(|| format!("{name} {}: no {}", load.flags, load.unit))?);
            }
        }
    }
    progress.clear();
    let mut out = Output::standard();
    print(&mut out, &rows, Spread::of(cipher))?;
    write!(out, "{}", machine.summary())?;
    out.end()
}

/// The speed of the cipher on one core, in GB/s; `None` without the program `openssl`.
fn cipher_speed() -> Option<f64> {
    let output = Command::new("openssl").args(CIPHER_SPEED).output().ok()?;
    parse_speed(&String::from_utf8_lossy(&output.stdout))
}

/// Parses `+F:25:AES-256-GCM:3062274178.72`, in bytes a second.
fn parse_speed(text: &str) -> Option<f64> {
    let line = text.lines().find(|line| line.starts_with("+F:"))?;
    Some(line.rsplit(':').next()?.parse::<f64>().ok()? / 1e9)
}

fn print(out: &mut impl Write, rows: &[(&Load, Columns)], cipher: Option<Spread>) -> Result<()> {
    writeln!(out, "\nMedians [min..max], and the CPU time of a message. {ALLOCATOR_NOTE}")?;
    for (load, columns) in rows {
        writeln!(out, "{}: {}", load.flags, load.unit)?;
        let runs: Vec<_> = columns.iter().map(|(_, runs)| Vec::from_iter(runs)).collect();
        for ((name, _), runs) in columns.iter().zip(&runs) {
            if let Some(Spread { median, min, max, .. }) = saved::spread(runs, load.figure) {
                let (range, cpu) =
                    (format!("[{min:.2}..{max:.2}]"), sweep::cell(runs, (plot::TIME, sweep::cpu)));
                let warning = saved::disturbance(runs).map_or(String::new(), |line| format!("  {line}"));
                writeln!(out, "  {name:<14} {median:>8.2} {range:<16}{cpu:>8}{warning}")?;
            }
        }
        for ((name, _), other) in columns.iter().zip(&runs).skip(2) {
            writeln!(out, "  TLS / {name}: {}", saved::show_ratio(&runs[1], other, load.figure))?;
        }
        print_goal(out, load, &columns[0].1, &columns[1].1, cipher)?;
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
    plain: &[Report],
    tls: &[Report],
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
        let runs = |figures: [f64; 3]| {
            let mut runs = saved::tests::runs("any", "any", &[0; 3]);
            for (Report { result, .. }, figure) in runs.iter_mut().zip(figures) {
                (result.msgs_per_s, result.bytes_per_s, result.p50_us) =
                    (figure * 1e6, figure * 1e9, Some(figure));
            }
            runs
        };
        let columns = |plain, tls| -> Columns {
            [("plain", plain), ("TLS", tls), ("other", [2.0; 3])]
                .map(|(name, it)| (name.to_owned(), runs(it)))
                .into()
        };
        let rows = vec![
            (&LOADS[0], columns([10.0, 10.0, 20.0], [4.0, 6.0, 20.0])),
            (&LOADS[1], columns([3.0; 3], [1.2; 3])),
            (&LOADS[2], columns([10.0; 3], [16.0; 3])),
        ];
        let mut out = Vec::new();
        print(&mut out, &rows, Spread::of(vec![3.0])).expect("memory takes everything");
        let text = String::from_utf8(out).expect("it is text");
        assert!(text.contains("TLS / plain: 0.60, at least 0.5: reached"), "{text}");
        assert!(text.contains("3.80 us\n  TLS / other: 3.00 x [2.00..10.0] unclear\n"), "{text}");
        assert!(text.contains("allows: 0.80, at least 0.8: "), "{text}");
        assert!(text.contains("TLS - plain: 6.00, at most 5: MISSED"), "{text}");
    }
}
