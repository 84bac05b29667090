//! Prepares the data directory. A new member must not start where another program has data: it would serve an empty
//! map in place of that data.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};
use raftring::internals::private_files;
use rustix::fs::Mode;
use rustix::process::umask;

use crate::flags::Flags;
use crate::logging;

/// The directory in which etcd keeps everything.
const ETCD: &str = "member";

/// This server's directories, and the extensions of their files.
const OWN: [(&str, &[&str]); 3] = [
    ("log", &["raftlog", "rewrite", "reserved"]),
    ("snapshots", &["state", "part"]),
    ("received", &["db", "part"]),
];

/// Extensions of certificates, keys, settings and logs, which are often kept beside the data.
const HARMLESS: [&str; 10] = ["pem", "crt", "cer", "key", "csr", "crl", "env", "conf", "log", "pid"];

/// Limit on the files and directories that are examined. A data directory with more is assumed to belong to
/// another program.
const ENTRIES_MAX: usize = 4_096;

/// Creates the directory unless it exists, and keeps it and all later files from other users.
pub(crate) fn make_private(folder: &Path) -> Result<()> {
    private_files::create_directory(folder).with_context(|| format!("cannot create {}", folder.display()))?;
    // raft-engine has no setting for the modes of its files.
    umask(Mode::RWXG | Mode::RWXO);
    if let Some(exposure) = private_files::close(folder) {
        logging::warn(exposure.to_string());
    }
    Ok(())
}

/// Whether this server has created a log there.
pub(crate) fn has_log(folder: &Path) -> bool {
    entries(&folder.join("log")).any(|file| has_extension(&file, &["raftlog"]))
}

/// Refuses a new member where another program has data.
pub(crate) fn check_new(flags: &Flags) -> Result<()> {
    let folder = flags.data_dir();
    let etcds_default = flags.data_dir.is_none().then(|| PathBuf::from(format!("{}.etcd", flags.name)));
    if let Some(folder) = etcds_default.iter().chain([&folder]).find(|folder| has_etcd_data(folder)) {
        bail!(
            "{} has the data of an etcd, which this server cannot continue: remove that member from its cluster, and \
             add this server as a new one with an empty --data-dir",
            folder.display()
        );
    }
    if let Some(found) = find_foreign(&folder) {
        bail!(
            "{} has the data of another program, such as {}: give an empty --data-dir",
            folder.display(),
            found.display()
        );
    }
    Ok(())
}

/// Warns about etcd's data in a data directory where this member has already run.
pub(crate) fn warn_of_etcd(folder: &Path) {
    if has_etcd_data(folder) {
        logging::warn(format!("{} also has the data of an etcd member, which is not used", folder.display()));
    }
}

fn has_etcd_data(folder: &Path) -> bool {
    ["snap", "wal"].iter().any(|part| folder.join(ETCD).join(part).is_dir())
}

/// Hidden files, empty files and `lost+found` are not data: volumes come with them.
fn find_foreign(root: &Path) -> Option<PathBuf> {
    let (mut folders, mut examined) = (vec![root.to_owned()], 0);
    while let Some(folder) = folders.pop() {
        let own = OWN.iter().find(|(name, _)| folder == root.join(name)).map(|own| own.1).unwrap_or_default();
        for path in entries(&folder) {
            let name = path.file_name().unwrap_or_default().to_string_lossy();
            if name.starts_with('.') || name == "lost+found" || has_extension(&path, own) {
                continue;
            }
            examined += 1;
            match path.metadata() {
                _ if examined > ENTRIES_MAX => return Some(path),
                Ok(found) if found.is_dir() && path.read_dir().is_ok() => folders.push(path),
                Ok(found) if found.len() > 0 && !has_extension(&path, &HARMLESS) => return Some(path),
                _ => {}
            }
        }
    }
    None
}

/// Yields nothing if the directory cannot be read.
fn entries(folder: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    folder.read_dir().into_iter().flatten().flatten().map(|entry| entry.path())
}

fn has_extension(path: &Path, extensions: &[&str]) -> bool {
    path.extension().is_some_and(|found| extensions.iter().any(|extension| found == *extension))
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::*;

    fn check(file: &str) -> Result<()> {
        let folder = tempfile::tempdir().expect("a folder");
        let file = folder.path().join(file);
        fs_err::create_dir_all(file.parent().expect("its folder")).expect("created");
        fs_err::write(file, "data").expect("written");
        let mut flags = Flags::parse_from(["raft_server"]);
        flags.data_dir = Some(folder.path().to_owned());
        check_new(&flags)
    }

    #[test]
    fn data_of_other_programs_are_refused() {
        let refused = |file| check(file).expect_err(file).to_string();
        assert!(refused("member/snap/db").contains("data of an etcd"));
        for file in ["raft.db", "snapshots/2-8-17/state.bin", "log/segment", "default.etcd/member/snap/db"] {
            assert!(refused(file).contains(file), "{file}");
        }
    }

    #[test]
    fn files_of_volumes_certificates_and_an_earlier_start_are_accepted() {
        for file in
            ["lost+found/12", ".keep", "certs/ca.pem", "server.log", "log/01.raftlog", "received/01.snap.db"]
        {
            check(file).expect(file);
        }
    }
}
