//! What helps against an error of the disk.

use std::io;

use rustix::io::Errno;

use crate::{Cure, os_error};

/// A cure as an action, and as the advice in a message.
pub(crate) struct IoCure {
    pub(crate) cure: Cure,
    pub(crate) advice: &'static str,
}

pub(crate) fn disk_cure(error: &io::Error) -> IoCure {
    let errno = os_error::causes(error).find_map(Errno::from_io_error);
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
        _ if errno == Some(Errno::MFILE) => IoCure {
            cure: Cure::RaiseFileLimit,
            advice: "raise the limit of open files (ulimit -n, LimitNOFILE= in a systemd unit)",
        },
        _ if errno == Some(Errno::NFILE) => {
            IoCure { cure: Cure::RaiseFileLimit, advice: "raise the sysctl fs.file-max" }
        }
        _ => IoCure { cure: Cure::RepairDisk, advice: "repair the disk or make room on it" },
    }
}

pub(crate) fn restore_cure(error: &io::Error) -> IoCure {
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
    fn a_full_disk_is_found_among_the_sources_of_an_error_and_not_in_its_text() {
        assert_eq!(restore_cure(&wrapped(Errno::NOSPC)).cure, Cure::MakeRoom { url: None });
        let quoted = io::Error::other(format!("no key \"{}\"", io::Error::from(Errno::NOSPC)));
        assert_eq!(restore_cure(&quoted).cure, Cure::FixRestore);
    }
}
