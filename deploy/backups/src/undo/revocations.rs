//! Applies the rule for revoked access, [`Access`], to the objects of one namespace.

use anyhow::{Context, Result};
use client::dynamic::text;
use raft_store::pb::mvccpb::KeyValue;
use serde_json::Value;

use super::kinds::{Id, NAMESPACE};
use super::observe::Scope;
use super::plan::{Facts, Object};
use super::summary::Summary;
use crate::access::{Access, Later};
use crate::rewind::{self, Change};

impl Scope<'_> {
    /// Marks the objects that stay revoked, wholly or in part, and describes them. `later` has the cluster's credentials.
    pub(super) async fn hold_back(
        &self,
        facts: &mut Facts,
        mut later: Later,
        regrants: bool,
        overwrite: bool,
    ) -> Result<Option<String>> {
        (later.revision, later.is_current) = (Some(self.revision().await?), true);
        let namespace = facts.objects.get(&Id::new(NAMESPACE, self.namespace));
        if namespace.is_some_and(Object::is_original) {
            later.lasting_namespaces.insert(self.namespace.into());
        } else {
            self.read_archive(&mut later).await;
        }
        // The API server assigns the UIDs, so the salt is not used.
        let mut access = Access::new(later, regrants, [0; 16]);
        for (id, object) in &mut facts.objects {
            let Ok(kind) = self.backup.snapshot.kinds.find(&id.kind) else {
                continue;
            };
            let key = kind.key(self.namespace, &id.name);
            let Some((credential, _)) = rewind::Kind::of(&key) else {
                continue;
            };
            let has_permissions =
                !matches!(credential, rewind::Kind::Secret | rewind::Kind::Account);
            // The plan must not announce permissions that it does not write.
            let is_kept = object.now.is_some() && !overwrite && regrants;
            if !credential.affects_access()
                || object.is_excluded
                || object.obstacle.is_some()
                || is_kept
            {
                access.skip(&key);
                continue;
            }
            let stored = self.stored(&kind, &id.name).await?;
            match access.visit(&key, 0, Some(&stored)) {
                Change::Omit => object.is_revoked = true,
                Change::Edit(narrowed) if has_permissions => {
                    object.then = Summary::of(&id.kind, &narrowed);
                    object.narrowed = Some(narrowed);
                }
                // Tokens are bound to UIDs, which no create brings back, and token Secrets are never overwritten.
                Change::Edit(_) | Change::None => {}
            }
        }
        Ok(access.describe())
    }

    /// The cluster's present revision.
    async fn revision(&self) -> Result<i64> {
        let path = format!(
            "/api/v1/namespaces/{}/serviceaccounts?limit=1",
            self.namespace
        );
        let list = self.live.read(&path).await?.unwrap_or_default();
        let version = text(&list["metadata"]["resourceVersion"]).parse();
        version.context("the API did not report its revision")
    }

    /// Only the archive shows what was revoked before the namespace was deleted.
    async fn read_archive(&self, later: &mut Later) {
        let backup = self.backup;
        let Some(archive) = backup.archive.as_ref().or(backup.own_archive.as_ref()) else {
            return;
        };
        let own_key = format!("/registry/namespaces/{}", self.namespace);
        let is_wanted =
            |key: &str| key == own_key || key.rsplit('/').nth(1) == Some(self.namespace);
        let decode = async |key: &str, entry: &KeyValue| -> Option<Value> {
            let mut kinds = backup.snapshot.kinds.0.iter();
            let kind = kinds.find(|kind| key.starts_with(&kind.prefix))?;
            let (value, revision) = (entry.value.to_vec(), entry.mod_revision);
            backup
                .snapshot
                .decode(kind, key, value, revision)
                .await
                .ok()
        };
        let read = later.read_archive(archive, backup.revision, is_wanted, decode);
        if let Err(error) = read.await {
            self.reporter.warn(&format!(
                "warning: cannot search the archive for revocations: {error:#}"
            ));
        }
    }
}
