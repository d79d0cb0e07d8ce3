//! `trireme certs status`, `rotate` and `retire`: the authorities and the service account key.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use deploy::keys::keyring::Keyring;
use deploy::keys::ring::{Kind, Phase, Ring};
use serde_json::json;
use services::keys::lockout::{self, Laggard, Lockouts};
use services::keys::{is_published, now};
use tokio::time::{Instant, sleep, timeout};

use super::session::Session;
use super::{backups, credentials};
use crate::base::output::{chain, complain, say};
use crate::cli::{Format, RotationCommand};

/// For listing all nodes, pods and token Secrets.
const LOCKOUT_TIMEOUT: Duration = Duration::from_secs(300);
/// The same where the result decides nothing.
const REPORT_TIMEOUT: Duration = Duration::from_secs(30);
/// Above the interval at which nodes poll the authorities.
const NODES_TIMEOUT: Duration = Duration::from_secs(60);
const NODES_INTERVAL: Duration = Duration::from_secs(2);

/// Runs the command.
pub(crate) async fn run(dir: &Path, command: &RotationCommand) -> Result<()> {
    let mut session = Session::open(dir, Kind::Authorities).await?;
    match command {
        RotationCommand::Status { output } => status(&session, *output).await,
        RotationCommand::Rotate {
            backup_secret,
            wait,
        } => {
            if *backup_secret {
                if session.ring().phase != Phase::Idle {
                    bail!(
                        "the authorities are being changed already: wait for that without --backup-secret; see `trireme certs status`"
                    );
                }
                backups::replace_secret(dir, wait.timeout.0).await?;
            }
            rotate(&mut session, wait.timeout.0).await
        }
        RotationCommand::Retire { force, wait } => {
            retire(&mut session, *force, wait.timeout.0).await
        }
    }
}

async fn rotate(session: &mut Session, timeout: Duration) -> Result<()> {
    // Between rotations the operator may have changed the files, so they are adopted anew.
    let idle = Some(session.ring()).filter(|ring| ring.keys.len() > 1);
    session.rotate(&idle.unwrap_or_default(), timeout).await?;
    say(&format!(
        "New certificates and tokens come from the new authorities; the previous ones are still trusted.\n\
         Hand out {} again (`trireme kubeconfig` writes it). `trireme certs status` lists who else needs new credentials.\n\
         Then end the trust in the previous authorities with `trireme certs retire`.",
        session
            .master
            .dir
            .join(deploy::master::KUBECONFIG)
            .display()
    ));
    session.print_warnings();
    backups::wait_for_backup(session).await;
    Ok(())
}

async fn retire(session: &mut Session, force: bool, timeout: Duration) -> Result<()> {
    if !session.can_retire().await? {
        say("there are no previous authorities");
        return Ok(());
    }
    credentials::check_retirement(session, force)?;
    let limit = if force {
        REPORT_TIMEOUT
    } else {
        LOCKOUT_TIMEOUT
    };
    let found = match lockouts(session, limit).await {
        Err(error) if force => {
            complain(&format!("warning: {}", chain(&error)));
            None
        }
        found => found?,
    };
    if let Some(lockouts) = found {
        print(&lockouts);
        if !force && !lockouts.locked_out.is_empty() {
            bail!(
                "retiring the previous authorities would lock out the above; nothing was changed. Pass --force to do it anyway"
            );
        }
    }
    session.drive(session.ring().retiring(), timeout).await?;
    say("The masters no longer trust the previous authorities and service account keys.");
    credentials::print_remaining(session).await;
    let reported =
        tokio::time::timeout(NODES_TIMEOUT + REPORT_TIMEOUT, warn_of_leftovers(session)).await;
    if let Err(error) = reported.context("the API did not respond").flatten() {
        let error = error.context("cannot check the nodes' authorities and the tokens in Secrets");
        complain(&format!("warning: {}", chain(&error)));
    }
    session.print_warnings();
    backups::wait_for_backup(session).await;
    Ok(())
}

async fn status(session: &Session, output: Format) -> Result<()> {
    let (ring, lockouts) = (session.ring(), lockouts(session, LOCKOUT_TIMEOUT).await?);
    let lagging = match laggards(session).await {
        Ok(nodes) => describe(nodes),
        Err(error) => Some(format!(
            "cannot check the nodes' authorities: {}",
            chain(&error)
        )),
    };
    if output == Format::Json {
        let mut status = session.status_json();
        if let Some(warnings) = status["warnings"].as_array_mut() {
            warnings.extend(lagging.map(Into::into));
        }
        status["active"] = json!(ring.active);
        status["alsoTrusted"] = json!(ring.inactive().collect::<Vec<_>>());
        status["retirement"] = json!(lockouts);
        status["credentials"] = json!(credentials::held(session).await);
        status["staleTrust"] = json!(session.board.stale_trust());
        say(&serde_json::to_string_pretty(&status)?);
        return Ok(());
    }
    say(&summary(&ring));
    session.print_status();
    if let Some(line) = lagging {
        complain(&format!("warning: {line}"));
    }
    credentials::print_status(session).await;
    if let Some(lockouts) = lockouts {
        say("");
        print(&lockouts);
    }
    Ok(())
}

fn summary(ring: &Ring) -> String {
    let others: Vec<String> = ring.inactive().map(ToString::to_string).collect();
    match (&ring.active, others.as_slice()) {
        (None, _) => "Authorities: those in the masters' files".into(),
        (Some(active), []) => format!("Authorities: generation {active}"),
        (Some(active), _) => format!(
            "Authorities: generation {active}; also trusted: {}",
            others.join(", ")
        ),
    }
}

/// `None` unless previous authorities await their retirement.
async fn lockouts(session: &Session, limit: Duration) -> Result<Option<Lockouts>> {
    let ring = session.ring();
    let (Phase::Idle, Some(active), [_, _, ..]) = (ring.phase, &ring.active, ring.keys.as_slice())
    else {
        return Ok(None);
    };
    let held = Keyring::load(session.local.pki(), Kind::Authorities)?;
    let cluster = session.master.cluster().await?;
    let (api, now) = (cluster.client()?, now(&cluster.seams));
    let found = lockout::find(&api, &session.board, &ring, held.get(active)?, now);
    let found = timeout(limit, found)
        .await
        .context("the API did not respond")?;
    found
        .context("cannot determine who would be locked out")
        .map(Some)
}

/// None unless the previous authorities are retired.
async fn laggards(session: &Session) -> Result<Vec<Laggard>> {
    let ring = session.ring();
    let (Phase::Idle, Some(active), [_]) = (ring.phase, &ring.active, ring.keys.as_slice()) else {
        return Ok(Vec::new());
    };
    let api = session.master.cluster().await?.client()?;
    let generation = active.to_string();
    let found = timeout(REPORT_TIMEOUT, lockout::laggards(&api, &generation)).await;
    found.context("the API did not respond")?
}

fn describe(laggards: Vec<Laggard>) -> Option<String> {
    let names = Vec::from_iter(laggards.into_iter().map(|node| node.name));
    let text =
        "nodes that have not confirmed the retirement, and may still accept earlier certificates";
    lockout::some(&names, text)
}

/// Waits for the nodes to follow a retirement, and names what the masters could not write to the API.
async fn warn_of_leftovers(session: &Session) -> Result<()> {
    let held = Keyring::load(session.local.pki(), Kind::Authorities)?;
    let ring = session.ring();
    let active = ring.active.as_ref().context("no authority is active")?;
    let cluster = session.master.cluster().await?;
    let api = cluster.client()?;
    if is_published(&api, &ring, &held).await? {
        let deadline = Instant::now() + NODES_TIMEOUT;
        let nodes = loop {
            let nodes = lockout::laggards(&api, &active.to_string()).await?;
            if !nodes.iter().any(|node| node.is_following) || Instant::now() >= deadline {
                break nodes;
            }
            sleep(NODES_INTERVAL).await;
        };
        if let Some(line) = describe(nodes) {
            complain(&format!("warning: {line}"));
        }
    } else {
        complain(
            "warning: nodes may still trust the previous authorities, until the masters can restore the ConfigMap, Role and \
             RoleBinding kube-system/trireme-authorities: see the leader's log",
        );
    }
    for secret in lockout::stale_secrets(&api, held.get(active)?).await? {
        complain(&format!(
            "warning: the token in Secret {secret} no longer works and was not replaced: recreate the Secret"
        ));
    }
    Ok(())
}

fn print(lockouts: &Lockouts) {
    say(match lockouts.locked_out.is_empty() {
        true => "No node, token or recent client depends on the previous authorities.",
        false => "Retiring the previous authorities locks out:",
    });
    for line in &lockouts.locked_out {
        say(&format!("  {line}"));
    }
    for line in &lockouts.notes {
        say(&format!("Note: {line}"));
    }
}
