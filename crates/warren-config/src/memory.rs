//! The amount of memory that relative limits refer to.

/// Returns the memory that this process may use, in bytes, or 0 if it is unknown.
#[must_use]
pub fn available_memory() -> u64 {
    memory_total(|path| std::fs::read_to_string(path).unwrap_or_default())
}

/// Returns the machine's memory in bytes, or the memory limit of this process's cgroups if that is lower.
/// Returns 0 if neither can be read.
fn memory_total(read: impl Fn(&str) -> String) -> u64 {
    let machine = read("/proc/meminfo").lines().find_map(|line| {
        line.strip_prefix("MemTotal:")?.split_whitespace().next()?.parse::<u64>().ok()?.checked_mul(1024)
    });
    let groups = read("/proc/self/cgroup");
    // A container may see its own cgroup as the root, regardless of the path in `/proc/self/cgroup`.
    let files = groups.lines().chain(["0::/"]).flat_map(limit_files);
    // Without a limit, cgroup v2 reports "max" and v1 reports an impossibly large number.
    let limits = files.filter_map(|file| read(&file).trim().parse::<u64>().ok());
    machine.into_iter().chain(limits).min().unwrap_or(0)
}

/// Returns the paths of the memory limit files of a cgroup and its ancestors. `line` is a line of
/// `/proc/self/cgroup`, such as `0::/system.slice/warren.service`, or `4:memory:/...` with cgroup v1.
fn limit_files(line: &str) -> Vec<String> {
    let mut parts = line.splitn(3, ':').skip(1);
    let (Some(controllers), Some(group)) = (parts.next(), parts.next()) else { return Vec::new() };
    let (root, file) = match controllers {
        "" => ("/sys/fs/cgroup", "memory.max"),
        _ if controllers.split(',').any(|one| one == "memory") => {
            ("/sys/fs/cgroup/memory", "memory.limit_in_bytes")
        }
        _ => return Vec::new(),
    };
    std::iter::successors(Some(group.trim_end_matches('/')), |group| Some(group.rsplit_once('/')?.0))
        .map(|group| format!("{root}{group}/{file}"))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn uses_the_lower_of_machine_memory_and_cgroup_limit() {
        let total = |machine: &str, limit: &str| {
            memory_total(|file| match file {
                "/proc/meminfo" => machine.to_owned(),
                "/sys/fs/cgroup/memory.max" => limit.to_owned(),
                _ => String::new(),
            })
        };
        let machine = "MemTotal:       1000 kB\n";
        assert_eq!(total(machine, "max\n"), 1_024_000);
        assert_eq!(total(machine, "5000\n"), 5000);
        assert_eq!(total(machine, "99999999999\n"), 1_024_000);
        assert_eq!((total("", "7"), total("", "")), (7, 0));
    }

    #[test]
    fn uses_the_lowest_limit_of_all_ancestor_cgroups() {
        let unit = "0::/system.slice/warren.service\n";
        let version_1 = "9:cpu,cpuacct:/a\n4:memory:/docker/0af\n0::/\n";
        for (groups, file, limit, total) in [
            (unit, "/sys/fs/cgroup/system.slice/warren.service/memory.max", "5000\n", 5000),
            (unit, "/sys/fs/cgroup/system.slice/memory.max", "6000\n", 6000),
            (unit, "/sys/fs/cgroup/memory.max", "7000\n", 7000),
            (unit, "/sys/fs/cgroup/other.slice/memory.max", "1\n", 1_024_000),
            (unit, "/sys/fs/cgroup/system.slice/memory.max", "much\n", 1_024_000),
            (version_1, "/sys/fs/cgroup/memory/docker/0af/memory.limit_in_bytes", "5000\n", 5000),
            // A container that sees its group as the root, while the file names its path on the host.
            (version_1, "/sys/fs/cgroup/memory/memory.limit_in_bytes", "6000\n", 6000),
            (version_1, "/sys/fs/cgroup/memory/memory.limit_in_bytes", "9223372036854771712\n", 1_024_000),
            ("nonsense\n", "/sys/fs/cgroup/memory.max", "7000\n", 7000),
        ] {
            let read = |asked: &str| match asked {
                "/proc/meminfo" => "MemTotal:       1000 kB\n".to_owned(),
                "/proc/self/cgroup" => groups.to_owned(),
                _ if asked == file => limit.to_owned(),
                _ => String::new(),
            };
            assert_eq!(memory_total(read), total, "{groups}{file}: {limit}");
        }
    }
}
