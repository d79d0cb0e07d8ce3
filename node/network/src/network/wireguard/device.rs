//! The WireGuard link. `wg` configures the kernel's and that of a userspace implementation alike,
//! so an existing TUN device of the same name is used as it is.

use std::io::{self, ErrorKind};
use std::net::IpAddr;
use std::time::Duration;

use nix::libc::EOPNOTSUPP;
use nix::sched::{CloneFlags, unshare};
use node_base::command::Program;
use rtnetlink::packet_route::link::{InfoKind, LinkAttribute, LinkInfo, LinkMessage};
use rtnetlink::{Handle, LinkWireguard};
use tokio::time::timeout;

use super::peers::Key;
use super::state::State;
use super::{DEVICE, Link, PORT};
use crate::network::plan::Plan;
use crate::network::{links, netlink};

/// Routes wait for it, and a userspace device may hang.
const DEADLINE: Duration = Duration::from_secs(30);
/// A peer takes about 200 bytes.
const OUTPUT_MAX_BYTES: usize = 16 << 20;
/// Far below the kernel's limit on arguments.
const PEERS_PER_CALL: usize = 200;
/// The least that IPv6 works with. On a narrower path the outer packets are fragmented.
const MIN_MTU: u32 = 1280;

/// A reason why a machine cannot encrypt pod traffic.
#[derive(Debug, thiserror::Error)]
pub enum WireGuardError {
    /// The kernel lacks the module.
    #[error(
        "the kernel has no WireGuard: install your distribution's full kernel (Linux 5.6 or later) or its extra modules"
    )]
    NoKernelSupport,
    /// `wg` is not installed.
    #[error("wg of wireguard-tools is missing")]
    NoProgram,
    /// Another kind of link has the device's name.
    #[error("the link {DEVICE} is no WireGuard device: delete it")]
    ForeignLink,
    /// The device cannot be configured.
    #[error("WireGuard device {DEVICE} on UDP port {PORT}: {0}")]
    Device(io::Error),
    /// The routes and rules against plain text cannot be changed.
    #[error("the rules against unencrypted pod traffic: {0}")]
    Guard(io::Error),
    /// The file with the private key cannot be written.
    #[error(transparent)]
    File(#[from] io::Error),
}

/// Checks that this machine can encrypt pod traffic, and leaves its network as it is. Blocks.
///
/// # Errors
/// With the first thing that it lacks.
pub fn check_wireguard() -> Result<(), WireGuardError> {
    let check = || {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build();
        runtime.map_err(WireGuardError::Device)?.block_on(async {
            if find().await?.is_some() {
                return read().await.map(drop);
            }
            // The namespace and its device end with this thread.
            unshare(CloneFlags::CLONE_NEWNET).map_err(|it| WireGuardError::Device(it.into()))?;
            create().await?;
            generate_key().await.map(drop)
        })
    };
    let result = std::thread::scope(|scope| scope.spawn(check).join());
    result.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

/// Creates the link if it is missing, and sets its MTU and addresses.
pub(super) async fn ensure(plan: &Plan, node_ip: IpAddr) -> Result<Link, WireGuardError> {
    let link = match find().await? {
        Some(link) => link,
        None => {
            let link = create().await?;
            tracing::info!(device = DEVICE, "created the WireGuard device");
            link
        }
    };
    let mut peers = plan.encryption.peers.values();
    let is_ipv6 =
        node_ip.is_ipv6() || peers.any(|peer| peer.endpoint.is_some_and(|it| it.is_ipv6()));
    // The outer IP and UDP headers, and WireGuard's header and authentication tag.
    let overhead = if is_ipv6 { 80 } else { 60 };
    connected(|handle| async move {
        let outer_mtu = links::underlay(&handle, node_ip).await?.mtu;
        let (index, mtu) = (
            link.header.index,
            outer_mtu.saturating_sub(overhead).max(MIN_MTU),
        );
        links::set_up(&handle, &link, mtu).await?;
        links::set_addresses(&handle, index, plan).await?;
        Ok(Link { index, mtu })
    })
    .await
}

/// Deletes the kernel's device. One in userspace is the administrator's, and is only cleared.
pub(super) async fn release() -> Result<(), WireGuardError> {
    match find().await {
        Ok(Some(link)) if is_kind(&link, InfoKind::Tun) => {
            let (index, empty) = (link.header.index, &Plan::default());
            connected(|handle| async move { links::set_addresses(&handle, index, empty).await })
                .await?;
            wg(&["setconf", DEVICE, "/dev/null"], "").await.map(drop)
        }
        Ok(_) => remove().await.map_err(WireGuardError::Device),
        Err(WireGuardError::ForeignLink) => Ok(()),
        Err(error) => Err(error),
    }
}

pub(super) async fn remove() -> io::Result<()> {
    netlink::connected(|handle| async move { links::remove_device(&handle, DEVICE).await }).await
}

pub(super) async fn generate_key() -> Result<Key, WireGuardError> {
    Key::parse(wg(&["genkey"], "").await?.trim()).ok_or_else(malformed)
}

pub(super) async fn read() -> Result<State, WireGuardError> {
    State::parse(&wg(&["show", DEVICE, "dump"], "").await?).ok_or_else(malformed)
}

/// Sets the private key and the port.
pub(super) async fn set_identity(key: Key) -> Result<(), WireGuardError> {
    let port = PORT.to_string();
    let arguments = [
        "set",
        DEVICE,
        "listen-port",
        &port,
        "private-key",
        "/dev/stdin",
    ];
    wg(&arguments, &String::from(key)).await.map(drop)
}

pub(super) async fn change_peers(changes: &[Vec<String>]) -> Result<(), WireGuardError> {
    for batch in changes.chunks(PEERS_PER_CALL) {
        let mut arguments = vec!["set", DEVICE];
        arguments.extend(batch.iter().flatten().map(String::as_str));
        wg(&arguments, "").await?;
    }
    Ok(())
}

async fn find() -> Result<Option<LinkMessage>, WireGuardError> {
    match connected(|handle| async move { links::find_device(&handle, DEVICE).await }).await? {
        Some(link) if !is_kind(&link, InfoKind::Wireguard) && !is_kind(&link, InfoKind::Tun) => {
            Err(WireGuardError::ForeignLink)
        }
        link => Ok(link),
    }
}

async fn create() -> Result<LinkMessage, WireGuardError> {
    let created = netlink::connected(|handle| async move {
        let request = handle.link().add(LinkWireguard::new(DEVICE).build());
        request.execute().await.map_err(netlink::error)?;
        let link = links::find_device(&handle, DEVICE).await?;
        link.ok_or_else(|| io::Error::from(ErrorKind::NotFound))
    });
    created.await.map_err(|error| match error.raw_os_error() {
        Some(EOPNOTSUPP) => WireGuardError::NoKernelSupport,
        _ => WireGuardError::Device(error),
    })
}

fn is_kind(link: &LinkMessage, kind: InfoKind) -> bool {
    let kind = LinkInfo::Kind(kind);
    let has_kind =
        |it: &LinkAttribute| matches!(it, LinkAttribute::LinkInfo(infos) if infos.contains(&kind));
    link.attributes.iter().any(has_kind)
}

async fn connected<T, F>(requests: impl FnOnce(Handle) -> F) -> Result<T, WireGuardError>
where
    F: Future<Output = io::Result<T>>,
{
    netlink::connected(requests)
        .await
        .map_err(WireGuardError::Device)
}

/// The input and the output may hold the private key. `wg` quotes only keys that are malformed.
async fn wg(arguments: &[&str], input: &str) -> Result<String, WireGuardError> {
    let mut stderr = Vec::new();
    let call = Program::new("wg", arguments).exchange_secrets(
        input.as_bytes(),
        OUTPUT_MAX_BYTES,
        &mut stderr,
    );
    let result = timeout(DEADLINE, call).await;
    match result.unwrap_or_else(|elapsed| Err(elapsed.into())) {
        Ok(output) => Ok(String::from_utf8_lossy(&output).into_owned()),
        Err(error) if error.kind() == ErrorKind::NotFound => Err(WireGuardError::NoProgram),
        Err(error) => {
            let stderr = String::from_utf8_lossy(&stderr);
            let cause = stderr
                .lines()
                .next()
                .map_or_else(|| error.to_string(), String::from);
            Err(WireGuardError::Device(io::Error::other(format!(
                "wg: {cause}"
            ))))
        }
    }
}

fn malformed() -> WireGuardError {
    WireGuardError::Device(io::Error::other("cannot parse the output of wg"))
}
