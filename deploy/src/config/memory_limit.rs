//! The setting `memory-limit`, and its default from the cgroup or the machine.

use std::fmt;
use std::path::Path;
use std::str::FromStr;

use super::values::ByteSize;

/// The default's share of the available memory. The rest is for requests in flight and the page cache.
const DEFAULT_PERCENT: u64 = 80;

/// Resident memory above which an API server sheds load.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum MemoryLimit {
    /// A share of the cgroup's limit or the machine's memory, whichever is smaller.
    #[default]
    Auto,
    /// A size; 0 is no limit.
    Fixed(ByteSize),
}

impl MemoryLimit {
    /// The limit of this process; 0 is no limit.
    pub fn bytes(self) -> u64 {
        match self {
            Self::Auto => available(Path::new("/")).unwrap_or(0) / 100 * DEFAULT_PERCENT,
            Self::Fixed(size) => size.0,
        }
    }
}

impl FromStr for MemoryLimit {
    type Err = <ByteSize as FromStr>::Err;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text {
            "auto" => Ok(Self::Auto),
            size => size.parse().map(Self::Fixed),
        }
    }
}

impl fmt::Display for MemoryLimit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Auto => f.write_str("auto"),
            Self::Fixed(size) => size.fmt(f),
        }
    }
}

/// The smallest of the machine's memory and the limits of the process's cgroup and its ancestors, v1 or v2.
fn available(root: &Path) -> Option<u64> {
    let read = |path: &Path| std::fs::read_to_string(root.join(path)).unwrap_or_default();
    let machine = read(Path::new("proc/meminfo")).lines().find_map(|line| {
        let kibibytes = line.strip_prefix("MemTotal:")?.split_whitespace().next()?;
        kibibytes.parse::<u64>().ok()?.checked_mul(1024)
    });
    let mut limits: Vec<u64> = machine.into_iter().collect();
    for line in read(Path::new("proc/self/cgroup")).lines() {
        let mut parts = line.splitn(3, ':').skip(1);
        let (Some(controllers), Some(cgroup)) = (parts.next(), parts.next()) else {
            continue;
        };
        let (mount, files): (_, &[&str]) = match controllers {
            "" => ("sys/fs/cgroup", &["memory.max", "memory.high"]),
            list if list.split(',').any(|one| one == "memory") => {
                ("sys/fs/cgroup/memory", &["memory.limit_in_bytes"])
            }
            _ => continue,
        };
        // The last ancestor is the mount itself, which in a container is the container's cgroup.
        for ancestor in Path::new(cgroup.trim_start_matches('/')).ancestors() {
            let dir = Path::new(mount).join(ancestor);
            let limit = |file: &&str| read(&dir.join(file)).trim().parse::<u64>().ok();
            limits.extend(files.iter().filter_map(limit));
        }
    }
    limits.into_iter().min()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn available_with(cgroup: &str, limits: &[(&str, &str)]) -> Option<u64> {
        let root = tempfile::tempdir().unwrap();
        let write = |path: &str, text: &str| {
            let path = root.path().join(path);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, text).unwrap();
        };
        write("proc/meminfo", "MemTotal:       4 kB\nMemFree: 1 kB\n");
        write("proc/self/cgroup", cgroup);
        for (path, text) in limits {
            write(&format!("sys/fs/cgroup/{path}"), text);
        }
        available(root.path())
    }

    #[test]
    fn the_smallest_limit_applies() {
        let (own, slice) = ("a.slice/b.service/memory.max", "a.slice/memory.max");
        let v2 = "0::/a.slice/b.service\n";
        assert_eq!(available_with(v2, &[(own, "max\n")]), Some(4096));
        assert_eq!(available_with(v2, &[(own, "9000\n")]), Some(4096));
        let nested = [(own, "3000\n"), (slice, "2000\n")];
        assert_eq!(available_with(v2, &nested), Some(2000));
        let container = [("memory/memory.limit_in_bytes", "1000\n")];
        let v1 = "5:cpu:/x\n4:memory:/docker/abc\n";
        assert_eq!(available_with(v1, &container), Some(1000));
    }

    #[test]
    fn the_default_is_a_limit_and_zero_is_none() {
        let bytes = |text: &str| text.parse::<MemoryLimit>().unwrap().bytes();
        assert!(MemoryLimit::default().bytes() > 0);
        assert_eq!(bytes("auto"), MemoryLimit::default().bytes());
        assert_eq!((bytes("0"), bytes("1MiB")), (0, 1 << 20));
    }
}
