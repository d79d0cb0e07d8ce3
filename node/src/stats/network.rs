//! The traffic counters of a network namespace, from `/proc/PID/net/dev`.

use std::fmt::Display;
use std::io;

use crate::resources::kernel_files::read;

/// The host ends of containers' links, whose traffic is counted elsewhere.
const IGNORED_PREFIXES: [&str; 2] = ["veth", "docker"];

/// Cumulative traffic in one direction.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub(crate) struct Traffic {
    pub(crate) bytes: u64,
    pub(crate) packets: u64,
    pub(crate) errors: u64,
    pub(crate) dropped: u64,
}

/// One network interface.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Interface {
    pub(crate) name: String,
    pub(crate) received: Traffic,
    pub(crate) transmitted: Traffic,
}

/// The interfaces that a process sees.
pub(super) fn interfaces(pid: impl Display) -> io::Result<Vec<Interface>> {
    Ok(parse(&read(format!("/proc/{pid}/net/dev"))?))
}

fn parse(text: &str) -> Vec<Interface> {
    let interface = |line: &str| {
        let (name, counters) = line.trim_start().rsplit_once(':')?;
        let counters = counters.split_whitespace().map(|word| word.parse().ok());
        let counters: [u64; 16] = counters.collect::<Option<Vec<_>>>()?.try_into().ok()?;
        let traffic = |at: usize| Traffic {
            bytes: counters[at],
            packets: counters[at + 1],
            errors: counters[at + 2],
            dropped: counters[at + 3],
        };
        let is_ignored = name == "lo" || IGNORED_PREFIXES.iter().any(|one| name.starts_with(one));
        (!is_ignored).then(|| Interface {
            name: name.into(),
            received: traffic(0),
            transmitted: traffic(8),
        })
    };
    text.lines().filter_map(interface).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn loopback_and_pod_links_are_left_out() {
        let counters = "1 2 3 4 0 0 0 0 5 6 7 8 0 0 0 0";
        let text =
            format!("Inter-| Receive\n  lo: {counters}\n eth0:{counters}\nveth1: {counters}");
        let interfaces = parse(&text);
        assert_eq!(interfaces.len(), 1);
        assert_eq!(interfaces[0].name, "eth0");
        assert_eq!(interfaces[0].received.dropped, 4);
        assert_eq!(interfaces[0].transmitted.bytes, 5);
    }
}
