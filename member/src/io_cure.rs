//! What helps against an error of the disk.

use std::io;

use raftring::internals::Shortage;

use crate::{Cure, os_error};

/// A member cannot read from damaged files whether it has others, so the advice covers both cases.
pub(crate) const DAMAGE_ADVICE: &str = "if a majority of the members runs without this one, move this member's directory away and \
    start it again; a sole member must keep it, and needs a backup";

/// A cure as an action, and as the advice in a message.
pub(crate) struct IoCure {
    pub(crate) cure: Cure,
    pub(crate) advice: &'static str,
}

/// Returns the resource whose lack has caused an error.
pub(crate) fn shortage_of(error: &io::Error) -> Option<Shortage> {
    os_error::causes(error).find_map(Shortage::of)
}

fn shortage_cure(error: &io::Error) -> Option<IoCure> {
    let shortage = shortage_of(error)?;
    let cure = match shortage {
        Shortage::Descriptors | Shortage::SystemDescriptors => Cure::RaiseFileLimit,
        Shortage::Threads | Shortage::Memory => Cure::ProvideResource,
    };
    Some(IoCure { cure, advice: shortage.advice() })
}

pub(crate) fn disk_cure(error: &io::Error) -> IoCure {
    if let Some(cure) = shortage_cure(error) {
        return cure;
    }
    let repair_directory = |advice| IoCure { cure: Cure::RepairDirectory, advice };
    match error.kind() {
        io::ErrorKind::PermissionDenied => {
            repair_directory("let the user of this process read and write the data directory")
        }
        io::ErrorKind::ReadOnlyFilesystem => repair_directory("mount the volume read-write"),
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => {
            IoCure { cure: Cure::MakeRoom { url: None }, advice: "make room on the disk" }
        }
        io::ErrorKind::NotFound => {
            repair_directory("keep other programs from deleting files in the data directory")
        }
        io::ErrorKind::NotADirectory | io::ErrorKind::AlreadyExists => {
            repair_directory("give the path of a directory")
        }
        _ => IoCure { cure: Cure::RepairDisk, advice: "repair the disk or make room on it" },
    }
}

/// What helps if the application cannot open its state. An error of the system does not show that the data is damaged.
pub(crate) fn open_cure(error: &io::Error) -> IoCure {
    let is_of_system = |cause: &&io::Error| {
        cause.raw_os_error().is_some() || cause.kind() == io::ErrorKind::PermissionDenied
    };
    let is_damage =
        |cause: &io::Error| matches!(cause.kind(), io::ErrorKind::InvalidData | io::ErrorKind::UnexpectedEof);
    if let Some(cause) = os_error::causes(error).find(is_of_system) {
        disk_cure(cause)
    } else if os_error::causes(error).any(is_damage) {
        IoCure { cure: Cure::Rejoin, advice: DAMAGE_ADVICE }
    } else {
        IoCure { cure: Cure::FixProgram, advice: "keep the directory, and correct that cause" }
    }
}

pub(crate) fn restore_cure(error: &io::Error) -> IoCure {
    if let Some(cure) = shortage_cure(error) {
        return cure;
    }
    let is_full =
        |cause: &io::Error| matches!(cause.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded);
    if os_error::causes(error).any(is_full) {
        IoCure { cure: Cure::MakeRoom { url: None }, advice: "make room on the disk" }
    } else {
        IoCure {
            cure: Cure::FixRestore,
            advice: "check that `restore` reads what `save` writes, in this release of your program and in the one that saved it",
        }
    }
}

#[cfg(test)]
mod tests {
    use rustix::io::Errno;

    use super::*;
    use crate::Failure;

    fn wrapped(cause: Errno) -> io::Error {
        io::Error::other(os_error::with_context(cause.into(), "member.wal".to_owned()))
    }

    #[test]
    fn a_lack_of_descriptors_has_its_own_cure() {
        for (cause, advice) in [(Errno::MFILE, "ulimit"), (Errno::NFILE, "file-max"), (Errno::IO, "repair")] {
            for error in [cause.into(), wrapped(cause)] {
                let failure = Failure::from(error);
                assert!(failure.to_string().contains(advice), "{failure}");
            }
        }
    }

    #[test]
    fn only_damage_advises_an_empty_directory() {
        let failures = [Failure::Disk, Failure::Open, Failure::Restore];
        for cause in (1..=Errno::HWPOISON.raw_os_error()).map(Errno::from_raw_os_error) {
            for failure in failures.map(|failure| failure(wrapped(cause).into())) {
                let text = failure.to_string();
                assert!(!failure.cure().contains(&Cure::Rejoin) && !text.contains("away"), "{text}");
                for (errno, word) in
                    [(Errno::AGAIN, "threads"), (Errno::MFILE, "open files"), (Errno::NOMEM, "memory")]
                {
                    assert!(cause != errno || text.contains(&format!("the limit of {word}")), "{text}");
                }
            }
        }
        let damaged = Failure::Open(io::Error::from(io::ErrorKind::InvalidData).into());
        assert_eq!(damaged.cure(), [Cure::Rejoin]);
    }

    #[test]
    fn a_full_disk_is_found_among_the_sources_of_an_error_and_not_in_its_text() {
        assert_eq!(restore_cure(&wrapped(Errno::NOSPC)).cure, Cure::MakeRoom { url: None });
        let quoted = io::Error::other(format!("no key \"{}\"", io::Error::from(Errno::NOSPC)));
        assert_eq!(restore_cure(&quoted).cure, Cure::FixRestore);
    }
}
