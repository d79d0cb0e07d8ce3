//! Hands this master's bundle to a joining one. It is collected for each request, so it follows rotations, changed
//! settings and the membership.

use std::path::PathBuf;

use anyhow::Result;
use api::status::Status;
use apiserver::instance::{Api, JoinHandler};
use apiserver_protocol::error::Outcome;
use apiserver_protocol::user::User;
use async_trait::async_trait;
use client::bootstrap_token::{SECRET_NAMESPACE, SECRET_PREFIX};
use deploy::join::bundle::Bundle;
use deploy::join::handover::{Request, Verified};
use raft_store::member::Member;

use super::grants::Grants;

pub(super) struct Handler {
    pub(super) dir: PathBuf,
    pub(super) member: Member,
}

#[async_trait]
impl JoinHandler for Handler {
    async fn respond(&self, api: &Api, user: &User, body: &[u8]) -> Outcome<Vec<u8>> {
        let unavailable = |error: anyhow::Error| Status::unavailable(format!("{error:#}"));
        let request: Request =
            serde_json::from_slice(body).map_err(|error| Status::bad_request(error.to_string()))?;
        let id = api::user_name::bootstrap_token(&user.name).ok_or_else(Status::unauthorized)?;
        let key = self.master_key(api, id).await.map_err(unavailable)?;
        let verified = key.and_then(|key| request.verify(&key).ok());
        let verified = verified.ok_or_else(Status::unauthorized)?;
        let response = self.seal(api, &verified).await.map_err(unavailable)?;
        tracing::info!(token = id, "sent the cluster's keys to a joining master");
        Ok(response)
    }
}

impl Handler {
    /// The public key of the join secret with this token, if that admits masters.
    async fn master_key(&self, api: &Api, id: &str) -> Result<Option<String>> {
        let (mut grants, _) = Grants::read(&self.member).await?;
        let name = format!("{SECRET_PREFIX}{id}");
        let secret = api.lookup.get("", "secrets", SECRET_NAMESPACE, &name).await;
        let (Some(secret), Some(grant)) = (secret, grants.masters.remove(id)) else {
            return Ok(None);
        };
        let is_current = secret.doc().root().text(&["metadata", "uid"]) == grant.uid;
        Ok(is_current.then_some(grant.master_key))
    }

    async fn seal(&self, api: &Api, request: &Verified) -> Result<Vec<u8>> {
        let members = self.member.members(true).await?;
        let (dir, running) = (self.dir.clone(), api.settings.iter().cloned().collect());
        let collect = move || Bundle::collect(&dir, members, &running);
        let mut bundle = self.member.tasks().blocking(collect).await?;
        bundle.level = raft_store::release::level(&self.member).await?;
        Ok(serde_json::to_vec(&request.respond(&bundle)?)?)
    }
}
