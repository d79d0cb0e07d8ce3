//! The virtual IP (`docs/setup/virtual-ip.md`): it moves after every kind of failure, and never has two holders.

mod routed;

use std::fs;
use std::net::{IpAddr, SocketAddr, TcpStream};
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use nix::sys::signal::Signal;

use super::{Host, Load, drill};
use crate::support::{BOUND, until};

const VIP: &str = "10.0.0.100";
const SAMPLE_INTERVAL: Duration = Duration::from_millis(10);

/// An address that masters share.
struct Vip {
    address: IpAddr,
    /// The kernel's list of each master's addresses, and the text that shows the virtual IP there.
    tables: Vec<PathBuf>,
    entry: String,
}

impl Vip {
    fn new(masters: &[Host], vip: &str) -> Vip {
        let vip: IpAddr = vip.parse().unwrap();
        let (table, entry) = match vip {
            IpAddr::V4(vip) => ("fib_trie", format!(" {vip}\n")),
            IpAddr::V6(vip) => ("if_inet6", format!("{:032x} ", vip.to_bits())),
        };
        let table = |master: &Host| master.path("/").with_file_name("net").join(table);
        Vip {
            address: vip,
            tables: masters.iter().map(table).collect(),
            entry,
        }
    }

    fn holds(&self, at: usize) -> bool {
        let table = fs::read_to_string(&self.tables[at]).unwrap();
        table.contains(&self.entry)
    }

    fn holders(&self) -> Vec<usize> {
        (0..self.tables.len())
            .filter(|at| self.holds(*at))
            .collect()
    }

    fn connect(&self, timeout: Duration) -> std::io::Result<TcpStream> {
        TcpStream::connect_timeout(&SocketAddr::new(self.address, 6443), timeout)
    }

    /// Waits until a master other than `former` accepts connections at the address.
    fn holder_after(&self, former: Option<usize>) -> usize {
        let deadline = Instant::now() + BOUND;
        loop {
            if let [holder] = self.holders()[..]
                && Some(holder) != former
                && self.connect(5 * SAMPLE_INTERVAL).is_ok()
            {
                return holder;
            }
            assert!(Instant::now() < deadline, "the address does not move");
            thread::sleep(SAMPLE_INTERVAL);
        }
    }

    /// Injects a fault into the holder, waits until the address has moved, and repairs the fault.
    fn survives(
        &self,
        masters: &[Host],
        what: &str,
        fault: impl Fn(&Host),
        repair: impl Fn(&Host),
    ) {
        let former = self.holder_after(None);
        fault(&masters[former]);
        let began = Instant::now();
        let holder = self.holder_after(Some(former));
        eprintln!("{what}: the address moved in {:.2?}", began.elapsed());
        let kubectl = masters[holder].kubectl();
        until("the API is ready at the address", || {
            kubectl.succeeds(&["get", "--raw", "/readyz"])
        });
        repair(&masters[former]);
        masters[former].wait_ready();
    }

    fn survives_every_fault(&self, masters: &[Host]) {
        self.survives(masters, "kill -9", Host::kill, Host::start);
        let signal = |with| move |master: &Host| master.signal(with);
        self.survives(
            masters,
            "SIGSTOP",
            signal(Signal::SIGSTOP),
            signal(Signal::SIGCONT),
        );
        // Clients still reach the holder, but its peers do not.
        let route = |verb| {
            move |master: &Host| {
                for peer in masters.iter().filter(|peer| peer.name != master.name) {
                    master.sh(&format!("ip route {verb} blackhole {}", peer.address));
                }
            }
        };
        self.survives(masters, "partition", route("add"), route("del"));
        self.survives(masters, "isolation", Host::cut_off, Host::reconnect);
    }

    /// Runs the steps while a thread checks that there are never two holders.
    fn with_one_holder(&self, steps: impl FnOnce()) {
        let overlaps = during(steps, || {
            let holders = self.holders();
            // The samples are not simultaneous: the first holder must still have it after the second was seen.
            (holders.len() > 1 && self.holds(holders[0])).then_some(holders)
        });
        assert!(overlaps.is_empty(), "two holders: {overlaps:?}");
    }
}

/// Samples for faults while the steps run.
fn during<T: Send>(steps: impl FnOnce(), sample: impl Fn() -> Option<T> + Sync) -> Vec<T> {
    struct Done<'a>(&'a AtomicBool);
    impl Drop for Done<'_> {
        fn drop(&mut self) {
            self.0.store(true, Ordering::Relaxed);
        }
    }
    let is_done = AtomicBool::new(false);
    thread::scope(|scope| {
        let sampler = scope.spawn(|| {
            let mut faults = Vec::new();
            while !is_done.load(Ordering::Relaxed) {
                faults.extend(sample());
                thread::sleep(SAMPLE_INTERVAL);
            }
            faults
        });
        let done = Done(&is_done);
        steps();
        drop(done);
        sampler.join().unwrap()
    })
}

#[test]
fn init_checks_the_address_and_everything_uses_it() {
    drill(|site| {
        let master = site.host("m1");
        let init = |vip| format!("trireme init --address {} --vip {vip}", master.address);
        for (vip, reason) in [
            ("10.0.0.254", "the host 02:01:00:00:00:00 has the address"),
            ("10.0.0.1", "this master's own address"),
            ("10.0.1.100", "has a subnet with 10.0.1.100"),
        ] {
            let error = master.fails(&init(vip));
            assert!(error.contains(reason), "{error}");
        }
        master.sh(&init(VIP));
        master.start();
        let masters = [master];
        let vip = Vip::new(&masters, VIP);
        vip.holder_after(None);
        let join = masters[0].sh("trireme token create");
        assert!(join.contains(&format!("https://{VIP}:6443")), "{join}");
        let status = masters[0].sh("trireme upgrade status");
        assert!(status.contains("The format level is 6"), "{status}");
        masters[0].signal(Signal::SIGSTOP);
        until("the address expires", || vip.holders().is_empty());
        masters[0].signal(Signal::SIGCONT);
        until("the lapse is logged", || {
            masters[0].log().contains(" lapsed: ")
        });
        vip.holder_after(None);
        masters[0].stop();
        assert_eq!(vip.holders(), [0; 0]);
    });
}

#[test]
fn the_address_moves_when_its_holder_is_killed() {
    drill(|site| {
        let masters = site.cluster(3, &format!("--vip {VIP}"));
        let vip = Vip::new(&masters, VIP);
        vip.with_one_holder(|| vip.survives(&masters, "kill -9", Host::kill, Host::start));
    });
}

#[test]
fn the_address_leaves_a_master_whose_api_port_is_blocked() {
    drill(|site| {
        let masters = site.cluster(3, &format!("--vip {VIP}"));
        let vip = Vip::new(&masters, VIP);
        vip.with_one_holder(|| {
            let blocked = vip.holder_after(None);
            masters[blocked].sh("nft 'add table inet test; \
                 add chain inet test input { type filter hook input priority 0; }; \
                 add rule inet test input iifname eth0 tcp dport 6443 drop'");
            let second = vip.holder_after(Some(blocked));
            assert!(masters[blocked].log().contains("cannot reach its API port"));
            until("status warns, and is healthy", || {
                masters[blocked]
                    .succeeds("trireme status 2>&1 | grep 'cannot reach the API port of'")
            });
            let endpoints = ["get", "endpoints", "kubernetes", "-o", "jsonpath={..ip}"];
            until("the Service leaves it out", || {
                let listed = masters[second].kubectl().must(&endpoints);
                let listed: Vec<&str> = listed.split_whitespace().collect();
                listed.len() == 2 && !listed.contains(&masters[blocked].address.as_str())
            });

            let failover = || {
                masters[second].kill();
                vip.holder_after(Some(second));
            };
            let retaken = during(failover, || vip.holds(blocked).then_some(()));
            assert!(retaken.is_empty(), "the blocked master took the address");
        });
    });
}

#[test]
#[ignore = "three masters through five faults"]
fn soak_the_address_moves_and_never_has_two_holders() {
    drill(|site| {
        let masters = site.cluster(3, &format!("--vip {VIP}"));
        let vip = Vip::new(&masters, VIP);
        let node = site.host("n1");
        node.join_node(&masters[2]);
        let load = Load::start_at(&masters[1], &[VIP]);
        vip.with_one_holder(|| {
            for _ in 0..2 {
                vip.survives_every_fault(&masters);
                load.wait_for(5);
            }
            // A minority holds nothing.
            let holder = vip.holder_after(None);
            let others = || {
                masters
                    .iter()
                    .filter(|one| one.name != masters[holder].name)
            };
            others().for_each(Host::kill);
            until("the address expires", || vip.holders().is_empty());
            others().for_each(Host::start);
            load.wait_for(5);
        });
        load.stop().assert_kept(&masters[0]);
    });
}

#[test]
#[ignore = "restarts three masters"]
fn soak_no_request_fails_while_the_holders_restart() {
    drill(|site| {
        let masters = site.cluster(3, &format!("--vip {VIP}"));
        let vip = Vip::new(&masters, VIP);
        vip.holder_after(None);
        let load = Load::start_at(&masters[0], &[VIP]);
        let restarts = || {
            for _ in 0..5 {
                let stop = |master: &Host| master.signal(Signal::SIGTERM);
                let start = |master: &Host| {
                    assert_eq!(master.wait_exit(), Some(0));
                    master.start();
                };
                vip.survives(&masters, "SIGTERM", stop, start);
                load.wait_for(10);
            }
        };
        vip.with_one_holder(|| {
            let refused = during(restarts, || vip.connect(BOUND).err());
            assert!(refused.is_empty(), "{refused:?}");
        });
        let history = load.stop();
        assert_eq!(history.failures, [""; 0]);
        history.assert_kept(&masters[0]);
    });
}

#[test]
fn an_ipv6_address_moves_too() {
    const VIP: &str = "fd00::100";
    drill(|site| {
        let own = "fd00::fe/64".parse().unwrap();
        site.bridge.add_address(own).unwrap();
        let masters = ["m1", "m2", "m3"].map(|name| site.host(name));
        let listen = "--set 'listen-api-url=https://[::]:6443'";
        for (at, master) in masters.iter().enumerate() {
            master.sh(&format!(
                "ip address add fd00::{}/64 dev eth0 nodad",
                at + 1
            ));
            match at {
                0 => drop(master.sh(&format!(
                    "trireme init --address 10.0.0.1 --vip {VIP} {listen}"
                ))),
                _ => master.join_master(&masters[0], listen),
            }
            master.start();
            master.wait_ready();
            masters[0].wait_voters(at + 1);
            Vip::new(&masters, VIP).holder_after(None);
        }
        let vip = Vip::new(&masters, VIP);
        vip.with_one_holder(|| vip.survives_every_fault(&masters));
    });
}
