//! The resident memory of this process and its limit, as Linux reports them. Both are unknown on other systems, and in
//! a simulation, which could not replay them.

use std::fs::read_to_string;
use std::path::Path;

use crate::runtime::environment::is_simulated;

/// Omits mapped files, which the kernel can evict, and includes what is swapped out.
pub(crate) fn resident() -> Option<usize> {
    let status = read(Path::new("/proc/self/status"))?;
    // A sandbox such as gVisor has only the total.
    let resident = field(&status, "RssAnon:").or_else(|| field(&status, "VmRSS:"))?;
    Some(resident + field(&status, "VmSwap:").unwrap_or(0))
}

/// The lowest limit of its cgroup and of that one's ancestors, or else the memory of the machine.
pub(crate) fn limit() -> Option<usize> {
    limit_in(&read)
}

fn limit_in(read: &dyn Fn(&Path) -> Option<String>) -> Option<usize> {
    let machine = read(Path::new("/proc/meminfo")).and_then(|text| field(&text, "MemTotal:"));
    let mut limits = Vec::from_iter(machine);
    for line in read(Path::new("/proc/self/cgroup")).unwrap_or_default().lines() {
        let Some((controllers, group)) = line.split_once(':').and_then(|(_, rest)| rest.split_once(':')) else {
            continue;
        };
        let (mount, files) = match controllers {
            "" => ("/sys/fs/cgroup", ["memory.max", "memory.high"].as_slice()),
            "memory" => ("/sys/fs/cgroup/memory", ["memory.limit_in_bytes"].as_slice()),
            _ => continue,
        };
        // A container may see the host's path of its group, but has that group at the root of the mount.
        for ancestor in Path::new(group.trim_start_matches('/')).ancestors() {
            let texts = files.iter().filter_map(|file| read(&Path::new(mount).join(ancestor).join(file)));
            limits.extend(texts.filter_map(|text| text.trim().parse::<usize>().ok()));
        }
    }
    limits.into_iter().min()
}

fn read(path: &Path) -> Option<String> {
    if cfg!(target_os = "linux") && !is_simulated() { read_to_string(path).ok() } else { None }
}

/// The bytes of a line such as `MemTotal:  1024 kB`.
fn field(text: &str, name: &str) -> Option<usize> {
    let value = text.lines().find_map(|line| line.strip_prefix(name))?;
    value.strip_suffix("kB")?.trim().parse::<usize>().ok()?.checked_mul(1024)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn limit_with(groups: &str, limits: &[(&str, &str)]) -> Option<usize> {
        let files = [&[("/proc/meminfo", "MemTotal:\t 8 kB\n"), ("/proc/self/cgroup", groups)], limits].concat();
        limit_in(&|path| files.iter().find(|(name, _)| Path::new(name) == path).map(|(_, text)| text.to_string()))
    }

    #[test]
    fn limit_is_the_lowest_of_the_groups_and_the_machine() {
        assert_eq!(limit_with("0::/\n", &[("/sys/fs/cgroup/memory.max", "max\n")]), Some(8_192));
        assert_eq!(limit_with("0::/\n", &[("/sys/fs/cgroup/memory.max", "500\n")]), Some(500));

        let nested = [("/sys/fs/cgroup/pod/app/memory.max", "500\n"), ("/sys/fs/cgroup/pod/memory.high", "400\n")];
        assert_eq!(limit_with("0::/pod/app\n", &nested), Some(400));

        let version_1 = [("/sys/fs/cgroup/memory/memory.limit_in_bytes", "300\n")];
        assert_eq!(limit_with("5:cpu:/\n4:memory:/docker/a:b\n0::/\n", &version_1), Some(300));
    }
}
