//! The modes `anycast` and `hook`, with masters in two subnets. The drill's own namespace is the router and the client.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::process::Command;
use std::time::Instant;

use harness::Process;
use nix::sys::signal::Signal;

use super::super::{Host, Site, drill};
use super::Vip;
use crate::support::sandbox::system;
use crate::support::{eventually, until};

const VIP: &str = "192.0.2.100";
const MANUAL: &str = include_str!("../../../../docs/setup/virtual-ip.md");
const BIRD: &str = "/usr/sbin/bird";
/// The gateway of each master.
const GATEWAYS: [&str; 3] = ["10.0.0.254", "10.0.0.254", "10.0.1.254"];

type Action = fn(&Host);
/// Each with its repair.
const FAULTS: [(&str, Action, Action); 3] = [
    ("kill -9", Host::kill, Host::start),
    (
        "SIGSTOP",
        |host| host.signal(Signal::SIGSTOP),
        |host| host.signal(Signal::SIGCONT),
    ),
    ("isolation", Host::cut_off, Host::reconnect),
];

fn routed_hosts(site: &Site) -> [Host; 3] {
    site.bridge
        .add_address("10.0.1.254/24".parse().unwrap())
        .unwrap();
    for (key, value) in [
        ("ip_forward", "1"),
        ("conf/all/send_redirects", "0"),
        ("conf/site/send_redirects", "0"),
    ] {
        fs::write(format!("/proc/sys/net/ipv4/{key}"), value).unwrap();
    }
    let mut masters = ["m1", "m2", "m3"].map(|name| site.host(name));
    masters[2].set_address("10.0.1.3");
    for (master, gateway) in masters.iter().zip(GATEWAYS) {
        master.sh(&format!("ip route add default via {gateway}"));
    }
    masters
}

/// Starts the first master, and joins the others through the address. `paths` is the most that the router gets.
fn start(masters: &[Host], paths: usize) {
    for (at, master) in masters.iter().enumerate() {
        if at > 0 {
            master.join_master(&masters[0], "");
        }
        master.start();
        master.wait_ready();
        masters[0].wait_voters(at + 1);
        until("the router has its routes", || {
            next_hops(masters).len() == paths.min(at + 1)
        });
        wait_served(masters);
    }
}

/// The masters to which the router sends the address.
fn next_hops(masters: &[Host]) -> Vec<usize> {
    let routes = system("ip", &["route", "show", VIP]);
    let is_hop = |at: &usize| routes.contains(&format!("via {} ", masters[*at].address));
    (0..masters.len()).filter(is_hop).collect()
}

fn first_hop(masters: &[Host]) -> usize {
    eventually("there is a route", || next_hops(masters).first().copied())
}

fn wait_moved(masters: &[Host], former: usize) {
    until("the route leads only to other masters", || {
        let hops = next_hops(masters);
        !hops.is_empty() && !hops.contains(&former)
    });
}

fn wait_served(masters: &[Host]) {
    let server = format!("--server=https://{VIP}:6443");
    let kubectl = masters[0]
        .kubectl()
        .with(&[&server, "--request-timeout=5s"]);
    until("the API is ready at the address", || {
        kubectl.succeeds(&["get", "--raw", "/readyz"])
    });
}

fn survives_every_fault(masters: &[Host], paths: usize) {
    let vip = Vip::new(masters, VIP);
    for (round, (what, fault, repair)) in FAULTS.into_iter().enumerate() {
        let former = eventually("there is a route", || {
            next_hops(masters).get(round % paths).copied()
        });
        fault(&masters[former]);
        let began = Instant::now();
        wait_moved(masters, former);
        eprintln!("{what}: the route followed in {:.2?}", began.elapsed());
        wait_served(masters);
        until("the address expires", || !vip.holds(former));
        repair(&masters[former]);
        until("the master is back", || {
            vip.holds(former) && next_hops(masters).len() == paths
        });
    }
}

/// The manual's block that begins with this comment.
fn bird_config(comment: &str) -> &'static str {
    let (_, rest) = MANUAL.split_once(comment).unwrap();
    rest.split_once("```").unwrap().0
}

#[test]
fn anycast_routes_lead_only_to_masters_that_serve_needs_bird() {
    drill(|site| {
        let masters = routed_hosts(site);
        let bird = |mut command: Command, name: &str, config: &str| {
            let file = |extension: &str| site.dir().join(name).with_extension(extension);
            fs::write(file("conf"), config).unwrap();
            command.args(["-f", "-c"]).arg(file("conf"));
            command.arg("-s").arg(file("ctl"));
            Process::spawn_logged(&mut command, &file("log")).unwrap()
        };
        let mut daemons = vec![bird(
            Command::new(BIRD),
            "router",
            bird_config("# On the router\n"),
        )];
        for (master, gateway) in masters.iter().zip(GATEWAYS) {
            let config = bird_config("# On a master\n")
                .replace("10.0.0.1", &master.address)
                .replace("10.0.0.254", gateway);
            daemons.push(bird(
                master.namespaces().command(BIRD),
                &master.name,
                &config,
            ));
        }
        masters[0].sh(&format!(
            "trireme init --address 10.0.0.1 --vip {VIP} --set vip-mode=anycast"
        ));
        start(&masters, 3);
        survives_every_fault(&masters, 3);

        masters[1..].iter().for_each(Host::kill);
        until("a minority announces nothing", || {
            next_hops(&masters).is_empty()
        });
        assert!(daemons.iter().all(|daemon| daemon.status().is_none()));
    });
}

#[test]
fn a_hook_moves_the_route_and_a_failing_one_yields() {
    drill(|site| {
        let masters = routed_hosts(site);
        let hook = site.dir().join("hook");
        let init = format!(
            "trireme init --address 10.0.0.1 --vip {VIP} --set vip-mode=hook --set vip-hook={}",
            hook.display()
        );
        let error = masters[0].fails(&init);
        assert!(error.contains("cannot run"), "{error}");
        let script = format!(
            "#!/bin/sh\n\
             if [ -e \"$0.$2\" ]; then echo access denied >&2; exit 1; fi\n\
             exec nsenter --net=/proc/{}/ns/net ip route replace \"$1\" via \"$3\"\n",
            std::process::id()
        );
        fs::write(&hook, script).unwrap();
        fs::set_permissions(&hook, fs::Permissions::from_mode(0o777)).unwrap();
        let error = masters[0].fails(&init);
        assert!(error.contains("hook has mode 777"), "{error}");
        fs::set_permissions(&hook, fs::Permissions::from_mode(0o755)).unwrap();
        masters[0].sh(&init);
        start(&masters, 1);
        survives_every_fault(&masters, 1);

        // As a deposed holder's late call would.
        system("ip", &["route", "replace", VIP, "via", "10.0.0.99"]);
        let holder = first_hop(&masters);

        let deny = |master: &Host| fs::write(hook.with_extension(&master.name), "").unwrap();
        deny(&masters[holder]);
        wait_moved(&masters, holder);

        // When the cloud's API fails for all, the last route still works.
        masters.iter().for_each(deny);
        until("every master has yielded", || {
            masters
                .iter()
                .all(|one| one.log().contains("vip-hook keeps failing"))
        });
        wait_served(&masters);
        until("status shows the failure", || {
            let status = masters[0].sh("trireme status 2>&1 || true");
            status.contains("vip-hook failed on m3") && status.contains("denied")
        });
    });
}

#[test]
fn the_mode_changes_on_a_running_cluster() {
    drill(|site| {
        let masters = site.cluster(3, "--vip 10.0.0.100");
        let vip = Vip::new(&masters, "10.0.0.100");
        let error = masters[0].fails("trireme config set vip-mode=anycast");
        assert!(error.contains("--force"), "{error}");
        masters[0].sh("trireme config set --force vip-mode=anycast");
        until("all masters hold the address", || vip.holders().len() == 3);
        let unnumbered = masters[0].sh(
            "ip link add pod0 up type veth peer name pod1; ip link set pod1 up; \
             ip route add 10.9.0.5 dev pod0; ip route get 10.9.0.5",
        );
        assert!(unnumbered.contains("src 10.0.0.1 "), "{unnumbered}");
        masters[0].sh("trireme config set --force vip-mode=layer2");
        vip.holder_after(None);
    });
}
