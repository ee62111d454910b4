//! How much memory the process can have: that of the machine, or what a container gets of it.

use std::fs;
use std::ops::RangeInclusive;

/// Where the system does not tell.
const ASSUMED_BYTES: u64 = 4 << 30;
const PARTS: u64 = 16;
const PART_BYTES: RangeInclusive<u64> = 64 << 20..=4 << 30;

/// What is given to each of those who do better with more: the index, which some lists read whole, and large requests,
/// which are copied a few times on their way. Large runs get two, up to what `history` wants.
pub(crate) fn part() -> usize {
    let meminfo = fs::read_to_string("/proc/meminfo").unwrap_or_default();
    let limits = ["/sys/fs/cgroup/memory.max", "/sys/fs/cgroup/memory/memory.limit_in_bytes"];
    part_of(&meminfo, limits.iter().filter_map(|path| fs::read_to_string(path).ok()))
}

fn part_of(meminfo: &str, limits: impl Iterator<Item = String>) -> usize {
    let total = meminfo.lines().find_map(|line| line.strip_prefix("MemTotal:")?.trim().strip_suffix(" kB"));
    let total = total.and_then(|kilobytes| kilobytes.parse::<u64>().ok()).map(|kilobytes| kilobytes << 10);
    let limits = limits.filter_map(|limit| limit.trim().parse().ok());
    let part = total.into_iter().chain(limits).min().unwrap_or(ASSUMED_BYTES) / PARTS;
    usize::try_from(part.clamp(*PART_BYTES.start(), *PART_BYTES.end())).unwrap_or(usize::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_part_is_of_the_memory_that_there_is() {
        let part = |meminfo: &str, limits: &[&str]| part_of(meminfo, limits.iter().map(|&limit| limit.to_owned()));
        let machine = "MemTotal:       16777216 kB\nMemFree: 1 kB\n";
        assert_eq!(part(machine, &["max\n"]), 1 << 30);
        assert_eq!(part(machine, &["2147483648\n"]), 128 << 20);
        assert_eq!(part(machine, &["1048576\n"]), 64 << 20);
        assert_eq!(part("", &[]), 256 << 20);
    }
}
