//! Reads the memory limit of this process from its cgroup, in version 1 or 2.

use std::fs;
use std::path::{Path, PathBuf};

#[derive(Clone, Copy)]
enum Version {
    V1,
    V2,
}

/// Returns the limit in bytes, or `None` if it finds none. Version 1 reports a huge number instead of no limit.
/// `root` is the directory that has `proc` and `sys`.
pub(crate) fn memory_limit(root: &Path) -> Option<u64> {
    let cgroups = fs::read_to_string(root.join("proc/self/cgroup")).ok()?;
    let mounts = fs::read_to_string(root.join("proc/self/mountinfo")).ok()?;
    // If a machine has both versions, only one of them has the memory controller.
    [Version::V1, Version::V2].into_iter().find_map(|version| {
        let cgroup = cgroups.lines().find_map(|line| version.cgroup(line))?;
        // A later mount hides an earlier one at the same place.
        let (mount_point, below) = mounts.lines().rev().find_map(|line| version.locate(line, cgroup))?;
        version.limit(&root.join(mount_point), &below)
    })
}

impl Version {
    /// Returns the path in a line of `/proc/self/cgroup`, if the line is that of this version's memory controller.
    fn cgroup(self, line: &str) -> Option<&Path> {
        let (_hierarchy, rest) = line.split_once(':')?;
        let (controllers, path) = rest.split_once(':')?;
        let is_match = match self {
            Self::V1 => has_memory(controllers),
            Self::V2 => controllers.is_empty(),
        };
        is_match.then(|| Path::new(path))
    }

    /// Returns the mount point in a line of `/proc/self/mountinfo`, and the path of `cgroup` below it. Both are relative.
    /// A container's mount may begin at the container's cgroup instead of the hierarchy's root.
    fn locate(self, line: &str, cgroup: &Path) -> Option<(PathBuf, PathBuf)> {
        let (mount, file_system) = line.split_once(" - ")?;
        let [_id, _parent, _device, mount_root, mount_point, ..] = Vec::from_iter(mount.split(' '))[..]
        else {
            return None;
        };
        let is_match = match (self, &Vec::from_iter(file_system.split(' '))[..]) {
            (Self::V1, ["cgroup", _source, options]) => has_memory(options),
            (Self::V2, ["cgroup2", ..]) => true,
            _ => false,
        };
        let below = cgroup.strip_prefix(mount_root).ok().filter(|_| is_match)?;
        Some((mount_point.trim_start_matches('/').into(), below.to_owned()))
    }

    /// Returns the lowest limit of a cgroup and its ancestors. Version 2 hides the ancestors above the mount point.
    fn limit(self, mount_point: &Path, cgroup: &Path) -> Option<u64> {
        let read = |cgroup: &Path, name| fs::read_to_string(mount_point.join(cgroup).join(name)).ok();
        match self {
            Self::V1 => {
                let statistics = read(cgroup, "memory.stat")?;
                statistics
                    .lines()
                    .find_map(|line| line.strip_prefix("hierarchical_memory_limit ")?.parse().ok())
            }
            Self::V2 => cgroup.ancestors().filter_map(|it| read(it, "memory.max")?.trim().parse().ok()).min(),
        }
    }
}

fn has_memory(list: &str) -> bool {
    list.split(',').any(|name| name == "memory")
}

#[cfg(test)]
mod tests {
    use super::*;

    const V2_MOUNT: &str = "35 24 0:30 / /sys/fs/cgroup rw,nosuid shared:9 - cgroup2 cgroup2 rw,nsdelegate\n";

    /// `files` are relative to `/sys/fs/cgroup`.
    fn limit_in(cgroups: &str, mounts: &str, files: &[(&str, &str)]) -> Option<u64> {
        let root = tempfile::tempdir().expect("a directory");
        let write = |directory: &str, name: &str, text: &str| {
            let path = root.path().join(directory).join(name);
            fs::create_dir_all(path.parent().expect("a parent")).expect("a directory");
            fs::write(path, text).expect("a file");
        };
        write("proc/self", "cgroup", cgroups);
        write("proc/self", "mountinfo", mounts);
        for (name, text) in files {
            write("sys/fs/cgroup", name, text);
        }
        memory_limit(root.path())
    }

    #[test]
    fn version_2_has_the_lowest_limit_of_the_cgroup_and_its_ancestors() {
        let limit = |slice, service| {
            let files = [
                ("a.slice/memory.max", slice),
                ("a.slice/kv.service/memory.max", service),
                ("a.slice/other.service/memory.max", "1\n"),
            ];
            limit_in("0::/a.slice/kv.service\n", V2_MOUNT, &files)
        };
        assert_eq!(limit("max\n", "200\n"), Some(200));
        assert_eq!(limit("100\n", "200\n"), Some(100));
        assert_eq!(limit("100\n", "max\n"), Some(100));
        assert_eq!(limit("max\n", "max\n"), None);
    }

    #[test]
    fn a_cgroup_namespace_has_its_limit_at_the_mount_point() {
        assert_eq!(limit_in("0::/\n", V2_MOUNT, &[("memory.max", "100\n")]), Some(100));
    }

    #[test]
    fn version_1_has_the_limit_of_its_memory_controller_beside_version_2() {
        let mounts = "30 24 0:26 / /sys/fs/cgroup/memory rw - cgroup cgroup rw,memory\n\
                      31 24 0:27 / /sys/fs/cgroup/cpu rw - cgroup cgroup rw,cpu,cpuacct\n\
                      32 24 0:28 / /sys/fs/cgroup/unified rw - cgroup2 cgroup2 rw\n";
        let cgroups = "5:cpu,cpuacct:/\n4:memory:/pods/kv:0\n0::/\n";
        let statistics = "cache 5\nhierarchical_memory_limit 100\nhierarchical_memsw_limit 200\n";
        assert_eq!(limit_in(cgroups, mounts, &[("memory/pods/kv:0/memory.stat", statistics)]), Some(100));
    }

    #[test]
    fn a_mount_may_begin_at_the_cgroup_of_a_container() {
        let mounts = "30 24 0:26 /docker/kv /sys/fs/cgroup/memory ro master:7 - cgroup cgroup rw,memory\n";
        let files = [("memory/memory.stat", "hierarchical_memory_limit 100\n")];
        assert_eq!(limit_in("4:memory:/docker/kv\n", mounts, &files), Some(100));
        assert_eq!(limit_in("4:memory:/docker/other\n", mounts, &files), None);
    }

    #[test]
    fn missing_or_unknown_files_mean_no_limit() {
        assert_eq!(limit_in("0::/\n", "", &[("memory.max", "100\n")]), None);
        assert_eq!(limit_in("0::/\n", V2_MOUNT, &[]), None);
        assert_eq!(limit_in("nonsense", "a - b", &[]), None);
    }
}
