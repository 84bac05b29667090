//! Compares TLS with plain TCP, and with competitors over TLS.
//!
//! A pushed byte is encrypted on one core and decrypted on another, both at the same time. So TLS adds the time of one
//! pass of the cipher to what each byte takes on the slower core, and the best rate is `1 / (1/plain + 1/cipher)`.

use std::io::Write;
use std::process::Command;

use anyhow::{Context, Result};

use super::child::Program;
use super::goals::Wanted::{self, AtLeast, AtMost};
use super::repeat::Runs;
use super::suite::Case;
use crate::cli::TurnsArgs;
use crate::machine::Machine;
use crate::output::Output;
use crate::progress::Progress;
use crate::results::result_line::ResultLine;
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

/// The figures of a load: plain TCP, TLS, and each competitor over TLS, round by round.
type Columns = Vec<(String, Vec<f64>)>;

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
                let figure = reports.first().and_then(|report| (load.figure)(&report.result));
                columns[at]
                    .1
                    .push(figure.with_context(|| format!("{name} {}: no {}", load.flags, load.unit))?);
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
    writeln!(out, "\nmedians [min..max]")?;
    for (load, columns) in rows {
        writeln!(out, "{}: {}", load.flags, load.unit)?;
        for (name, figures) in columns {
            if let Some(spread) = Spread::of(figures.clone()) {
                writeln!(out, "  {name:<14} {:>8.2} [{:.2}..{:.2}]", spread.median, spread.min, spread.max)?;
            }
        }
        if let [(_, plain), (_, tls), ..] = &columns[..] {
            print_goal(out, &load.goal, plain, tls, cipher)?;
        }
    }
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
    goal: &Goal,
    plain: &[f64],
    tls: &[f64],
    cipher: Option<Spread>,
) -> Result<()> {
    let of_rounds = |compare: &dyn Fn(f64, f64) -> f64| {
        Spread::of(tls.iter().zip(plain).map(|(&tls, &plain)| compare(tls, plain)).collect())
    };
    let (what, found, wanted): (_, _, Wanted) = match (goal, cipher) {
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
        let columns = |plain: [f64; 3], tls: [f64; 3]| -> Columns {
            vec![("plain".to_owned(), plain.to_vec()), ("TLS".to_owned(), tls.to_vec())]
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
        assert!(text.contains("allows: 0.80, at least 0.8: "), "{text}");
        assert!(text.contains("TLS - plain: 6.00, at most 5: MISSED"), "{text}");
    }
}
