//! Registers the join secrets that `init` left in the master's directory, once, and deletes the file.

use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use apiserver::instance::Api;
use deploy::join::secret::{SEED_FILE, Seed};
use deploy::keys::authorities::API_CERTIFICATE;
use raft_store::member::Member;
use seams::{Backoff, Duty, Evidence};
use tokio::time::sleep;

use super::grants::Grants;
use super::publish::{publish, register};

const BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(10));
pub(super) const DUTY: Duty = Duty::new("join-secrets", "register the join secrets").quiet();

pub(super) async fn run(dir: PathBuf, api: Arc<Api>, member: Member, evidence: Evidence) {
    let mut backoff = BACKOFF;
    while let Err(error) = attempt(&dir, &api, &member).await {
        evidence.failed(error.context(SEED_FILE));
        sleep(backoff.next_exact()).await;
    }
}

async fn attempt(dir: &Path, api: &Arc<Api>, member: &Member) -> Result<()> {
    let read = |path: PathBuf| member.tasks().blocking(move || seams::read_text(&path));
    let path = dir.join(SEED_FILE);
    let seed: Seed = match read(path.clone()).await {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
        text => serde_json::from_str(&text?)?,
    };
    let (grants, _) = Grants::read(member).await?;
    if !grants.is_seeded {
        let client = crate::own_client(api, "trireme-join");
        let mut tokens = Vec::new();
        for secret in &seed.secrets {
            tokens.push(register(&client, member, secret, "", "").await?);
        }
        let authority = read(dir.join("pki").join(API_CERTIFICATE)).await?;
        publish(&client, &seed.server, authority.as_bytes(), &tokens).await?;
        Grants::update(member, |grants| grants.is_seeded = true).await?;
        tracing::info!(?tokens, "registered the join secrets");
    }
    let removed = member.tasks().blocking(move || fs::remove_file(path)).await;
    removed.context("cannot delete the file")
}
