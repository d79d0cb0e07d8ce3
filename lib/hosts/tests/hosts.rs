//! Hosts with real namespaces, sockets and processes. Every bridge is on a host of the test.
#![allow(
    clippy::disallowed_methods,
    clippy::unwrap_used,
    reason = "tests on a real machine"
)]

use std::fs;
use std::io::{self, ErrorKind};
use std::net::UdpSocket;
use std::path::Path;
use std::time::{Duration, Instant};

use hosts::{Balancer, Bridge, Containerd, Host, Mounts, Relay, images};
use nix::sys::signal::Signal;
use seams::wait::blocking::until;
use seams::{Tasks, Threads};
use tokio::io::AsyncReadExt;
use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

const DEADLINE: Duration = Duration::from_secs(60);

fn socket(host: &Host) -> UdpSocket {
    let socket = host.within(|| UdpSocket::bind("0.0.0.0:7")).unwrap();
    socket.set_read_timeout(Some(DEADLINE)).unwrap();
    socket
}

fn receive(socket: &UdpSocket) -> u8 {
    let mut byte = [0];
    socket.recv(&mut byte).unwrap();
    byte[0]
}

#[test]
fn needs_netns_a_bridge_connects_hosts_until_they_are_cut_off_or_dropped() -> io::Result<()> {
    let (site, a) = (Host::new()?, Host::new()?);
    let b = Host::new()?.boot("b", &Mounts::default()).unwrap();
    let bridge = Bridge::create(&site, "site")?;
    bridge.add_address("10.0.0.254/24".parse().unwrap())?;
    bridge.connect("a", &a, "10.0.0.1/24".parse().unwrap())?;
    bridge.connect("b", &b, "10.0.0.2/24".parse().unwrap())?;
    let links = a.command("ip").arg("link").output()?.stdout;
    assert!(String::from_utf8_lossy(&links).contains("02:00:0a:00:00:01"));

    let (from, to) = (socket(&a), socket(&b));
    socket(&site).send_to(&[0], "10.0.0.2:7")?;
    assert_eq!(receive(&to), 0);
    from.send_to(&[1], "10.0.0.2:7")?;
    assert_eq!(receive(&to), 1);
    bridge.cut("b")?;
    from.send_to(&[2], "10.0.0.2:7")?;
    bridge.restore("b")?;
    from.send_to(&[3], "10.0.0.2:7")?;
    assert_eq!(receive(&to), 3);

    drop((a, b, from, to));
    until("the link is gone", || {
        !site.run("ip", &["link"]).unwrap().contains("master site")
    });
    Ok(())
}

#[test]
fn needs_netns_a_booted_host_shares_only_bound_paths() -> io::Result<()> {
    let dir = tempfile::tempdir()?;
    let boot_id = dir.path().join("boot_id");
    fs::write(&boot_id, "")?;
    let mut mounts = Mounts::default();
    mounts.proc().sysfs().overlay("/usr").overlay("/var");
    // This covers the sources of the next two.
    mounts.tmpfs("/tmp", 0o711);
    mounts.bind(dir.path(), "/var/hosts-test/bound");
    mounts.bind(&boot_id, "/proc/sys/kernel/random/boot_id");
    let host = Host::new()?.boot("m1", &mounts).unwrap();
    fs::write(&boot_id, "second\n")?;
    let script = "uname -n; cat /proc/sys/kernel/random/boot_id; stat -c %a /tmp /var
        touch /var/hosts-test/own /var/hosts-test/bound/shared";
    let output = host.command("sh").args(["-ec", script]).output()?;
    assert_eq!(output.stdout, b"m1\nsecond\n711\n755\n", "{output:?}");
    assert!(host.path("/var/hosts-test/own").exists());
    assert!(dir.path().join("shared").exists() && !Path::new("/var/hosts-test").exists());
    Bridge::create(&host, "own")?;
    assert!(host.path("/sys/class/net/own").exists());

    let error = host.boot("m2", Mounts::default().bind("/missing", "/run"));
    assert_eq!(error.unwrap_err().to_string(), "cannot bind /missing");
    Ok(())
}

#[test]
fn needs_netns_a_relay_drops_reorders_and_drains() -> io::Result<()> {
    let host = Host::new()?;
    let relay = host.within(|| Relay::create("wan", "10.0.0.1/24".parse().ok()))?;
    let (socket, stop) = (socket(&host), CancellationToken::new());
    for byte in 1..=3 {
        socket.send_to(&[byte], "10.0.0.2:7")?;
    }
    let (started, slow) = (Instant::now(), Duration::from_millis(900));
    let reflect = |packet: &mut [u8]| {
        packet[12..20].rotate_left(4);
        match packet {
            [0x45, .., 2] => Some(slow),
            [0x45, .., 3] => {
                stop.cancel();
                Some(Duration::ZERO)
            }
            _ => None,
        }
    };
    relay.run(reflect, &stop)?;
    assert!(started.elapsed() >= slow);
    assert_eq!([receive(&socket), receive(&socket)], [3, 2]);
    Ok(())
}

#[tokio::test]
async fn a_balancer_prefers_ready_servers_among_those_admitted() -> io::Result<()> {
    let bind = || TcpListener::bind("127.0.0.1:0");
    let servers = [bind().await?, bind().await?, bind().await?];
    let addresses = servers.iter().map(|it| it.local_addr().unwrap());
    let balancer = Balancer::new(addresses.map(|it| it.to_string()));
    let (tasks, admits) = (Tasks::new(Threads::Real), |at| async move { at != 0 });
    let address = balancer.listen("127.0.0.1:0", admits, &tasks).await?;
    for ready in [2, 2, 2, 1, 1, 1] {
        (1..3).for_each(|at| balancer.set_ready(at, at == ready));
        let mut client = TcpStream::connect(address).await?;
        let _accepted = timeout(DEADLINE, servers[ready].accept()).await??;
        balancer.disconnect(ready);
        let closed = timeout(DEADLINE, client.read_u8()).await?.unwrap_err();
        assert_eq!(closed.kind(), ErrorKind::UnexpectedEof);
    }
    tasks.shutdown().await;
    Ok(())
}

#[tokio::test]
async fn needs_containerd_imports_the_built_in_images() -> io::Result<()> {
    let dir = tempfile::tempdir()?;
    let mut mounts = Mounts::default();
    mounts.sysfs().overlay("/etc").overlay("/var/lib");
    mounts.tmpfs(Containerd::ROOT, 0o711).keep(&dir);
    let containerd = Containerd {
        host: Host::new()?.boot("n1", &mounts).unwrap(),
        dir: dir.path().into(),
        log: dir.path().join("log"),
        environment: Vec::new(),
    };
    let pause = images::write_pause(dir.path())?;
    let demo = images::write_demo(dir.path())?.unwrap();
    let process = containerd.start(None).await.unwrap();
    let mut imported = Vec::new();
    for archive in [&pause, &demo, &containerd.log] {
        imported.push(containerd.import(archive).await.is_ok());
    }
    let listed = containerd.host.run("ctr", &["-n=k8s.io", "images", "ls"]);
    process.signal(Signal::SIGKILL);
    timeout(DEADLINE, process.ended()).await?;
    assert_eq!(imported, [true, true, false]);
    assert!(listed?.contains(images::PAUSE));
    Ok(())
}
