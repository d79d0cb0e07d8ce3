//! How a member of an etcd cluster on loopback is started, over plain HTTP and with fsync on.

use std::path::Path;
use std::process::Command;
use std::{fs, io};

use anyhow::{Context, Result};
use harness::Service;
use local::network::packet_delay;
use seams::Wan;

/// etcd's default, in milliseconds; its default election timeout is ten times that.
const DEFAULT_HEARTBEAT: u16 = 100;

/// How many members there are.
pub(crate) const MEMBERS: u16 = 3;

/// Where clients reach a member, counted from 0; its peers reach it one port above.
pub(crate) fn client_port(base: u16, member: u16) -> u16 {
    base + 10 * member
}

/// Starts all members, with their data and logs in `dir`. With a profile, each is a [`distant_member`].
pub(crate) fn start(
    program: &Path,
    dir: &Path,
    base: u16,
    wan: Option<Wan>,
) -> Result<Vec<Service>> {
    let start = |number| {
        let command = match wan {
            Some(wan) => distant_member(program, dir, base, number, wan)?,
            None => member(program, dir, base, number),
        };
        Service::spawn(command, dir.join(format!("m{number}.log"))).context("start etcd")
    };
    (0..MEMBERS).map(start).collect()
}

/// The command of a member that keeps its data below `dir`.
pub(crate) fn member(program: &Path, dir: &Path, base: u16, member: u16) -> Command {
    let mut command = Command::new(program);
    configure(&mut command, dir, base, member, "127.0.0.1", |_| {
        "127.0.0.1".to_owned()
    });
    command
}

/// As [`member`], in region `member` of a profile. It must run in the namespace of a [`packet_delay::PacketDelay`].
///
/// There the destination address selects the delay, and etcd advertises one URL to all peers. So the URLs hold names,
/// and each member resolves them through an `/etc/hosts` of its own.
fn distant_member(
    program: &Path,
    dir: &Path,
    base: u16,
    member: u16,
    wan: Wan,
) -> io::Result<Command> {
    let millis = wan.round_trips_millis();
    let host = |peer| format!("m{peer}.test");
    let line = |peer: u16| {
        let address = match peer == member {
            true => packet_delay::LOCAL,
            // The pairs 0-1, 0-2 and 1-2, in this order.
            false => packet_delay::address(millis[usize::from(peer + member - 1)]),
        };
        format!("{address} {}\n", host(peer))
    };
    let hosts = dir.join(format!("m{member}.hosts"));
    fs::write(&hosts, (0..MEMBERS).map(line).collect::<String>())?;
    let mut command = Command::new("unshare");
    let script = r#"mount --bind "$0" /etc/hosts && exec "$@""#;
    command
        .args(["--mount", "sh", "-c", script])
        .arg(hosts)
        .arg(program);
    configure(
        &mut command,
        dir,
        base,
        member,
        &packet_delay::LOCAL.to_string(),
        host,
    );
    // etcd's tuning guide: heartbeats at the longest round trip, and an election timeout of at least ten.
    let heartbeat = millis.into_iter().fold(DEFAULT_HEARTBEAT, u16::max);
    command
        .args(["--heartbeat-interval", &heartbeat.to_string()])
        .args([
            "--election-timeout",
            &(u32::from(heartbeat) * 10).to_string(),
        ]);
    Ok(command)
}

fn configure(
    command: &mut Command,
    dir: &Path,
    base: u16,
    member: u16,
    listen_peer: &str,
    peer_host: impl Fn(u16) -> String,
) {
    let client_url = format!("http://127.0.0.1:{}", client_port(base, member));
    let peer_url = |host: &str, member| format!("http://{host}:{}", client_port(base, member) + 1);
    let peers: Vec<String> = (0..MEMBERS)
        .map(|m| format!("m{m}={}", peer_url(&peer_host(m), m)))
        .collect();
    command
        .args(["--name", &format!("m{member}")])
        .arg("--data-dir")
        .arg(dir.join(format!("m{member}")))
        .args(["--listen-client-urls", &client_url])
        .args(["--advertise-client-urls", &client_url])
        .args(["--listen-peer-urls", &peer_url(listen_peer, member)])
        .args([
            "--initial-advertise-peer-urls",
            &peer_url(&peer_host(member), member),
        ])
        .args(["--initial-cluster", &peers.join(",")])
        .args(["--initial-cluster-state", "new"])
        .args(["--quota-backend-bytes", "17179869184"])
        .args(["--logger", "zap", "--log-level", "error"]);
}
