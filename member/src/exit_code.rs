//! The exit status with which a program tells its supervisor whether to restart it.

use crate::{Failure, Place};

/// `EX_CONFIG` of `sysexits.h`.
const NEEDS_OPERATOR: u8 = 78;

const MAY_PASS: u8 = 1;

impl Failure {
    /// The exit status for a program that stops with this failure. Log the failure first.
    ///
    /// | status | when | a supervisor |
    /// |---|---|---|
    /// | 0 | the member was [removed](Self::Removed), now or before this start | leaves it stopped, with the restart policy `on-failure` |
    /// | 78 (`EX_CONFIG`) | the settings, the program or the directory are wrong, and no restart can help | leaves it stopped, with `RestartPreventExitStatus=78` |
    /// | 1 | the cause may pass, or may be at another member | restarts it |
    ///
    /// ```
    /// use std::process::ExitCode;
    ///
    /// use raftring_member::Failure;
    ///
    /// fn exit(failure: &Failure) -> ExitCode {
    ///     eprintln!("{failure}");
    ///     ExitCode::from(failure.exit_code())
    /// }
    /// # assert_eq!(exit(&Failure::Removed), ExitCode::SUCCESS);
    /// ```
    #[must_use]
    pub fn exit_code(&self) -> u8 {
        match self {
            Self::Removed => 0,
            // The wrong name may be that of the listed member, or an outdated DNS record may lead to another cluster.
            Self::OtherCluster { place: Place::Member(_), .. } => MAY_PASS,
            Self::AppVersion { .. }
            | Self::Backup(_)
            | Self::Config { .. }
            | Self::Format(_)
            | Self::Layout(_)
            | Self::NoData
            | Self::NotEmpty
            | Self::OtherCluster { .. }
            | Self::StateAhead(_)
            | Self::DifferentAndBehind
            | Self::KeptReplica(_)
            | Self::Unrestored => NEEDS_OPERATOR,
            Self::Clock
            | Self::Damaged(_)
            | Self::Disk(_)
            | Self::Diverged(_)
            | Self::Elsewhere(_)
            | Self::Locked
            | Self::NotJoined(_)
            | Self::Open(_)
            | Self::OtherUrl(_)
            | Self::Outdated(_)
            | Self::Panicked(_)
            | Self::Restore(_)
            | Self::Start(_)
            | Self::WouldDeadlock => MAY_PASS,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Cure;
    use crate::error_samples::{URL, failures};

    #[test]
    fn only_a_removed_member_exits_with_success() {
        for failure in failures() {
            assert_eq!(failure.exit_code() == 0, matches!(failure, Failure::Removed), "{failure}");
        }
    }

    #[test]
    fn a_member_is_restarted_if_the_cure_is_outside_its_settings_and_its_directory() {
        let is_outside = |cure: &Cure| {
            matches!(cure, Cure::StartMembers | Cure::RepairNetwork | Cure::ProvideResource | Cure::SetClock)
        };
        for failure in failures().iter().filter(|failure| failure.cure().iter().any(is_outside)) {
            assert_eq!(failure.exit_code(), MAY_PASS, "{failure}");
        }
    }

    #[test]
    fn a_wrong_name_at_another_member_does_not_keep_this_member_stopped() {
        let found_at =
            |place| Failure::OtherCluster { own: "shop".to_owned(), other: "shpo".to_owned(), place };
        assert_eq!(found_at(Place::Member(URL.to_owned())).exit_code(), MAY_PASS);
        assert_eq!(found_at(Place::DataDirectory).exit_code(), NEEDS_OPERATOR);
    }
}
