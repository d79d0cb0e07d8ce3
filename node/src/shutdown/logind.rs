//! The inhibitor locks of systemd-logind, on the system bus (org.freedesktop.login1(5)).

use std::io;
use std::path::Path;
use std::time::Duration;

use futures::StreamExt;
use node_base::files;
use seams::{Backoff, Tasks};
use tokio::time::{sleep, timeout};
use zbus::wire::{OwnedFd, OwnedVariant};
use zbus::{Connection, MessageStream};

use crate::resources::cgroups::systemd::{hang_up, with_deadline};

const SERVICE: Option<&str> = Some("org.freedesktop.login1");
const PATH: &str = "/org/freedesktop/login1";
const MANAGER: &str = "org.freedesktop.login1.Manager";
const SIGNALS: &str = "type='signal',sender='org.freedesktop.login1',member='PrepareForShutdown'";

/// The last name wins, and unattended-upgrades ships a file under its own name. In `/run` it needs
/// neither a writable `/etc` nor removal.
const DROP_IN: &str = "/run/systemd/logind.conf.d/zz-trireme.conf";
/// A reload is asynchronous; these polls span 6 s.
const RELOAD_POLL: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(4));
const RELOAD_POLLS: u32 = 7;
/// A logind that restarts forgets a delayed shutdown without a signal.
const CANCEL_POLL_INTERVAL: Duration = Duration::from_secs(2);

#[derive(Debug, thiserror::Error)]
pub(super) enum LogindError {
    #[error("cannot use systemd-logind on the system bus: {0}")]
    Bus(Box<zbus::Error>),
    #[error("the system bus closed the connection")]
    Closed,
    #[error("cannot write {DROP_IN}: {0}")]
    DropIn(io::Error),
}

impl From<zbus::Error> for LogindError {
    fn from(error: zbus::Error) -> Self {
        Self::Bus(Box::new(error))
    }
}

type Result<T> = std::result::Result<T, LogindError>;

pub(super) struct Logind {
    bus: Connection,
    /// Any local user can send a signal, so one only causes logind's state to be read.
    signals: MessageStream,
}

impl Logind {
    pub(super) async fn connect() -> Result<Self> {
        let bus = with_deadline(Connection::system()).await?;
        let signals = with_deadline(MessageStream::for_match_rule(SIGNALS, &bus, None)).await?;
        Ok(Self { bus, signals })
    }

    /// Raises `InhibitDelayMaxSec` if it is below `wanted`. Returns the value in effect.
    pub(super) async fn raise_delay(&self, tasks: &Tasks, wanted: Duration) -> Result<Duration> {
        if self.delay().await? < wanted {
            let text = format!("[Login]\nInhibitDelayMaxSec={}ms\n", wanted.as_millis());
            let write = move || {
                let path = Path::new(DROP_IN);
                files::create_dirs(&seams::disk::parent(path), 0o755)?;
                files::write(path, text.as_bytes(), 0o644)
            };
            tasks.blocking(write).await.map_err(LogindError::DropIn)?;
            hang_up(&self.bus, "systemd-logind.service").await?;
            for poll in 0..RELOAD_POLLS {
                if self.delay().await? >= wanted {
                    break;
                }
                sleep(RELOAD_POLL.nth(poll)).await;
            }
        }
        self.delay().await
    }

    /// A shutdown waits until the descriptor is closed.
    pub(super) async fn inhibit(&self) -> Result<OwnedFd> {
        let body = ("shutdown", "trireme", "Stopping the node's pods", "delay");
        let call = self
            .bus
            .call_method(SERVICE, PATH, Some(MANAGER), "Inhibit", &body);
        Ok(with_deadline(call).await?.body().deserialize()?)
    }

    pub(super) async fn is_shutting_down(&self) -> Result<bool> {
        Ok(bool::try_from(
            self.property("PreparingForShutdown").await?,
        )?)
    }

    pub(super) async fn shutdown_begun(&mut self) -> Result<()> {
        while !self.is_shutting_down().await? {
            self.signal().await?;
        }
        Ok(())
    }

    pub(super) async fn shutdown_cancelled(&mut self) -> Result<()> {
        while self.is_shutting_down().await? {
            timeout(CANCEL_POLL_INTERVAL, self.signal())
                .await
                .unwrap_or(Ok(()))?;
        }
        Ok(())
    }

    async fn signal(&mut self) -> Result<()> {
        self.signals.next().await.ok_or(LogindError::Closed)??;
        Ok(())
    }

    async fn delay(&self) -> Result<Duration> {
        let micros = u64::try_from(self.property("InhibitDelayMaxUSec").await?)?;
        Ok(Duration::from_micros(micros))
    }

    async fn property(&self, name: &str) -> Result<OwnedVariant> {
        let (interface, body) = (Some("org.freedesktop.DBus.Properties"), (MANAGER, name));
        let call = self.bus.call_method(SERVICE, PATH, interface, "Get", &body);
        Ok(with_deadline(call).await?.body().deserialize()?)
    }
}
