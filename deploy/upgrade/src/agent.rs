//! Follows orders inside a master, witness or node. It prepares an installation and reports on it.

use std::path::Path;
use std::time::Duration;

use seams::error_chain;
use tokio::time::Instant;

use crate::host::{self, OWN_PROGRAM};
use crate::installation::Installation;
use crate::journal::Journal;
use crate::{Action, Error, Order, Package, Report, Result, Role, State, Workspace, installer};

/// A download returns after this long, so that a changed order is noticed.
const DOWNLOAD_SLICE: Duration = Duration::from_secs(10);

/// Where a machine gets the package.
pub trait Source: Send {
    /// A part of the package, which is never empty.
    fn chunk(
        &mut self,
        rollout: u64,
        offset: u64,
    ) -> impl Future<Output = std::io::Result<Vec<u8>>> + Send;
}

/// One process's part in upgrades.
pub struct Agent {
    role: Role,
    progress: Option<(u64, Progress)>,
}

/// The progress of this process in one rollout. Only the journal and a complete download outlast it.
#[derive(Clone)]
enum Progress {
    /// It has nothing more to do but to clean up.
    Ended(State),
    /// It can take part.
    Checked,
    /// It has received this many bytes.
    Downloading(u64),
    /// The installation can begin.
    Staged,
    /// The journal has the state. The time is since when no installer has run.
    Installing(Option<Instant>),
    Cleaned,
}

impl Agent {
    /// The agent of this process.
    pub fn new(role: Role) -> Agent {
        Agent {
            role,
            progress: None,
        }
    }

    /// Takes the next step for an order. No slow step comes between reading an order and beginning to install.
    pub async fn follow(&mut self, order: &Order, source: &mut impl Source) -> Option<Report> {
        let rollout = order.rollout;
        let known = self
            .progress
            .take()
            .filter(|(id, _)| *id == rollout)
            .map(|(_, progress)| progress);
        if order.action == Action::Clean {
            let is_clean = matches!(known, Some(Progress::Cleaned)) || self.clean(rollout).await;
            self.progress = is_clean.then_some((rollout, Progress::Cleaned));
            return None;
        }
        let stepped = self.step(order, known, source).await;
        let (progress, state) = stepped.unwrap_or_else(|error| {
            let error = error_chain(&error);
            tracing::warn!(error, "cannot take part in the upgrade");
            ended(State::Unable(error))
        });
        self.progress = Some((rollout, progress));
        Some(Report { rollout, state })
    }

    async fn step(
        &self,
        order: &Order,
        known: Option<Progress>,
        source: &mut impl Source,
    ) -> Result<(Progress, State)> {
        let absent_since = match known {
            Some(Progress::Installing(since)) => since,
            _ => None,
        };
        let progress = match known {
            None | Some(Progress::Installing(_) | Progress::Cleaned) => {
                match self.installing(order, absent_since).await? {
                    Some(installing) => return Ok(installing),
                    None => self.check(order).await?,
                }
            }
            Some(progress) => progress,
        };
        Ok(match (progress, order.action) {
            (Progress::Ended(state), _) => ended(state),
            (_, Action::Cancel) => ended(State::Cancelled),
            (Progress::Checked, action) if action == Action::Install || self.role != Role::Node => {
                (Progress::Downloading(0), State::Downloading(None))
            }
            (Progress::Downloading(offset), _) => download(order, offset, source).await?,
            // The services may have changed since the check.
            (Progress::Staged, Action::Install) => match Installation::detect(self.role).await? {
                Some(installation) => {
                    tracing::info!(
                        release = order.package.description.release,
                        "starting the installer"
                    );
                    installer::begin(order, installation).await?;
                    (Progress::Installing(None), State::Installing)
                }
                None => ended(State::WithMember),
            },
            (progress, _) => (progress, State::Prepared),
        })
    }

    /// The state of the installation for this order, if one has begun.
    async fn installing(
        &self,
        order: &Order,
        mut absent_since: Option<Instant>,
    ) -> Result<Option<(Progress, State)>> {
        let journal = Journal::read().await?;
        let Some(journal) = journal.filter(|one| one.installation.owner.role == self.role) else {
            return Ok(None);
        };
        if journal.is_open()
            && let Some(failure) = installer::ensure_running(&mut absent_since).await?
        {
            return Ok(Some(ended(failure)));
        }
        let installing = (Progress::Installing(absent_since), journal.state());
        Ok((journal.order.rollout == order.rollout).then_some(installing))
    }

    async fn check(&self, order: &Order) -> Result<Progress> {
        let Some(installation) = Installation::detect(self.role).await? else {
            return Ok(Progress::Ended(State::WithMember));
        };
        if Journal::read()
            .await?
            .is_some_and(|journal| journal.is_open())
        {
            return Err(Error::Busy);
        }
        installation.accept(&order.package).await?;
        Workspace::of(order.rollout).remove_others().await?;
        // A master needs the package anyway, to serve it.
        if self.role != Role::Server && is_installed(&order.package).await? {
            return Ok(Progress::Ended(State::Upgraded));
        }
        Ok(Progress::Checked)
    }

    /// Returns false while the installer needs the files. What cannot be deleted is left to the next rollout.
    async fn clean(&self, rollout: u64) -> bool {
        let clean = async {
            let Ok(Some(installation)) = Installation::detect(self.role).await else {
                return Ok(true);
            };
            if Journal::read()
                .await?
                .is_some_and(|journal| journal.is_open())
            {
                return Ok(false);
            }
            installer::remove_unit(&installer::unit_file(&installation)).await?;
            Workspace::of(rollout).remove().await.map(|()| true)
        };
        clean.await.unwrap_or_else(|error: Error| {
            tracing::warn!(
                error = error_chain(&error),
                "cannot delete the files of the last upgrade"
            );
            true
        })
    }
}

fn ended(state: State) -> (Progress, State) {
    (Progress::Ended(state.clone()), state)
}

/// Whether an earlier rollout has installed this package, and nobody has replaced the program since.
async fn is_installed(package: &Package) -> Result<bool> {
    let journal = Journal::read().await?;
    let Some(last) =
        // The descriptions may differ: an earlier release drops the fields that it does not know.
        journal.filter(|last| last.order.package.sha256 == package.sha256 && last.state() == State::Upgraded)
    else {
        return Ok(false);
    };
    Ok(
        host::sha256(Path::new(OWN_PROGRAM)).await? == package.program_sha256
            && host::sha256(&last.installation.program).await? == package.program_sha256,
    )
}

async fn download(
    order: &Order,
    mut offset: u64,
    source: &mut impl Source,
) -> Result<(Progress, State)> {
    let (workspace, package, began) =
        (Workspace::of(order.rollout), &order.package, Instant::now());
    if !workspace.package().exists() {
        if offset == 0 {
            workspace.create(package.bytes).await?;
        }
        while offset < package.bytes {
            let paused = |error| Ok((Progress::Downloading(offset), State::Downloading(error)));
            if began.elapsed() > DOWNLOAD_SLICE {
                return paused(None);
            }
            let chunk = match source.chunk(order.rollout, offset).await {
                Ok(chunk) => chunk,
                Err(error) => return paused(Some(format!("{:.400}", error.to_string()))),
            };
            workspace.append(&chunk).await?;
            offset += chunk.len() as u64;
        }
        workspace.finish_download(&package.sha256).await?;
    }
    if is_installed(package).await? {
        return Ok(ended(State::Upgraded));
    }
    Package::unpack(&package.sha256, &workspace).await?;
    installer::keep_previous(&workspace).await?;
    let state = if order.action == Action::Install {
        State::Installing
    } else {
        State::Prepared
    };
    Ok((Progress::Staged, state))
}
