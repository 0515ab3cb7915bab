//! The memory limit that a container or a unit of systemd gives this process.

#![expect(clippy::disallowed_methods, reason = "it asks about the real process")]

use std::fs::read_to_string;
use std::path::Path;

/// None if there is no limit, or the system does not tell it.
pub(super) fn memory_limit() -> Option<u64> {
    lowest_limit(
        &read_to_string("/proc/self/cgroup").ok()?,
        Path::new("/sys/fs/cgroup"),
    )
}

/// The limits of all ancestors count. A container may see its own group as the root.
fn lowest_limit(memberships: &str, mount: &Path) -> Option<u64> {
    let of_membership = |line: &str| {
        let (controllers, group) = line.split_once(':')?.1.split_once(':')?;
        let files: &[&str] = match controllers {
            "" => &["memory.max", "memory.high"],
            "memory" => &["memory.limit_in_bytes"],
            _ => return None,
        };
        let groups = Path::new(group.trim_start_matches('/')).ancestors();
        groups
            .flat_map(|group| {
                files
                    .iter()
                    .map(move |file| mount.join(controllers).join(group).join(file))
            })
            .filter_map(|path| read_to_string(path).ok()?.trim().parse().ok())
            .min()
    };
    memberships.lines().filter_map(of_membership).min()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn limit(memberships: &str, files: &[(&str, &str)]) -> Option<u64> {
        let mount = tempfile::tempdir().unwrap();
        for (name, text) in files {
            let path = mount.path().join(name);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, text).unwrap();
        }
        lowest_limit(memberships, mount.path())
    }

    #[test]
    fn the_lowest_limit_of_any_ancestor_counts_in_both_versions() {
        assert_eq!(limit("0::/\n", &[("memory.max", "max\n")]), None);
        assert_eq!(
            limit(
                "0::/\n",
                &[("memory.max", "900\n"), ("memory.high", "800\n")]
            ),
            Some(800)
        );
        let nested = [
            ("a/b/memory.max", "900\n"),
            ("a/memory.max", "700\n"),
            ("c/memory.max", "1\n"),
        ];
        assert_eq!(limit("0::/a/b\n", &nested), Some(700));
        let as_root = [("memory/memory.limit_in_bytes", "600\n")];
        assert_eq!(
            limit("5:cpu,cpuacct:/x\n4:memory:/docker/1\n0::/\n", &as_root),
            Some(600)
        );
    }
}
