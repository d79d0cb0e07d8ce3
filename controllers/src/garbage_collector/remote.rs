//! Objects of any kind on the server, by who they are.

use std::sync::Arc;

use client::discovery::Discovery;
use client::errors;
use http::Request as HttpRequest;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};
use kube::api::{DeleteParams, GetParams, Patch, PatchParams, Preconditions, PropagationPolicy};
use kube::core::{DynamicObject, PartialObjectMeta, Request};
use serde_json::Value;

use super::identity::Identity;
use super::plan::Policy;
use super::watch::Shared;
use crate::controller::Error;

/// How often a patch is tried when others change the object at the same time.
const TRIES: usize = 5;

/// A look at an object.
pub(super) enum Found {
    /// It is there.
    Live(Box<ObjectMeta>),
    /// It is not, or another has its name.
    Absent,
    /// Nobody serves its kind, for all that is known.
    Unknown,
    /// Its kind is in namespaces and it is not: nobody can be meant.
    Nowhere,
}

/// Reads and writes objects.
pub(super) struct Remote {
    pub(super) client: kube::Client,
    pub(super) catalog: Arc<Discovery>,
    pub(super) shared: Shared,
}

impl Remote {
    /// The path of an object's collection; none if its kind is not known.
    fn path(&self, identity: &Identity) -> Option<Result<String, Found>> {
        let resource = self
            .catalog
            .of_kind(&identity.kind.api_version, &identity.kind.kind)?;
        let is_nowhere = resource.namespaced && identity.namespace.is_empty();
        Some(match is_nowhere {
            true => Err(Found::Nowhere),
            false => Ok(resource.path(&identity.namespace)),
        })
    }

    /// Whether the objects of a kind are in namespaces.
    pub(super) fn is_namespaced(&self, identity: &Identity) -> Option<bool> {
        let resource = self
            .catalog
            .of_kind(&identity.kind.api_version, &identity.kind.kind)?;
        Some(resource.namespaced)
    }

    /// Looks at an object.
    pub(super) async fn get(&self, identity: &Identity) -> Result<Found, Error> {
        let path = match self.path(identity) {
            None => return self.get_unserved(identity).await,
            Some(Err(found)) => return Ok(found),
            Some(Ok(path)) => path,
        };
        let request = Request::new(path).get_metadata(&identity.name, &GetParams::default());
        let response = self.send(request).await;
        if response.as_ref().is_err_and(is_not_served) {
            return self.get_unserved(identity).await;
        }
        Ok(match errors::if_found(response)? {
            Some(live) if live.uid.as_deref() == Some(&*identity.uid.to_string()) => {
                Found::Live(Box::new(live))
            }
            _ => Found::Absent,
        })
    }

    /// An object whose kind is not served is absent only if its definition was seen deleted, and is still gone.
    async fn get_unserved(&self, identity: &Identity) -> Result<Found, Error> {
        let Some(name) = self.shared.definitions().deleted_name(&identity.kind) else {
            return Ok(Found::Unknown);
        };
        let definitions = Request::new("/apis/apiextensions.k8s.io/v1/customresourcedefinitions");
        let request = definitions.get_metadata(&name, &GetParams::default());
        Ok(match errors::if_found(self.send(request).await)? {
            Some(_) => Found::Unknown,
            None => Found::Absent,
        })
    }

    /// Changes an object by a merge patch that is made from it as it is. One that is gone, or needs no
    /// patch, is left alone.
    pub(super) async fn patch(
        &self,
        identity: &Identity,
        patch: impl Fn(&ObjectMeta) -> Option<Value>,
    ) -> Result<(), Error> {
        let mut tries = 0;
        loop {
            let live = match self.get(identity).await? {
                Found::Live(live) => live,
                Found::Unknown => {
                    return Err(Error::other(format!(
                        "the kind of {identity} is not served"
                    )));
                }
                Found::Absent | Found::Nowhere => return Ok(()),
            };
            let (Some(patch), Some(Ok(path))) = (patch(&live), self.path(identity)) else {
                return Ok(());
            };
            let request = Request::new(path).patch_metadata(
                &identity.name,
                &PatchParams::default(),
                &Patch::Merge(patch),
            );
            tries += 1;
            match self.send(request).await {
                Err(error) if errors::is_conflict(&error) && tries < TRIES => {}
                patched => return Ok(errors::if_found(patched).map(drop)?),
            }
        }
    }

    /// Deletes an object if its owners are as they were read. Says whether it was there.
    pub(super) async fn delete(
        &self,
        identity: &Identity,
        read: &ObjectMeta,
        policy: Policy,
    ) -> Result<bool, Error> {
        let version = read.resource_version.clone();
        match self.delete_version(identity, version, policy).await {
            Err(error) if errors::is_conflict(&error) => {}
            deleted => return Ok(errors::if_found(deleted)?.is_some()),
        }
        // Something has changed. If it was not the owners, that does not matter: an object that
        // changes all the time goes nevertheless.
        match self.get(identity).await? {
            Found::Live(live) if owners(&live) == owners(read) => {
                let deleted = self.delete_version(identity, None, policy).await;
                Ok(errors::if_found(deleted)?.is_some())
            }
            Found::Live(_) => Err(Error::other(format!(
                "the owners of {identity} have changed"
            ))),
            _ => Ok(false),
        }
    }

    async fn delete_version(
        &self,
        identity: &Identity,
        version: Option<String>,
        policy: Policy,
    ) -> kube::Result<()> {
        let Some(Ok(path)) = self.path(identity) else {
            return Ok(());
        };
        let params = DeleteParams {
            preconditions: Some(Preconditions {
                uid: Some(identity.uid.to_string()),
                resource_version: version,
            }),
            propagation_policy: Some(match policy {
                Policy::Background => PropagationPolicy::Background,
                Policy::Foreground => PropagationPolicy::Foreground,
                Policy::Orphan => PropagationPolicy::Orphan,
            }),
            ..DeleteParams::default()
        };
        let request = Request::new(path).delete(&identity.name, &params);
        let request = request.map_err(kube::Error::BuildRequest)?;
        self.client
            .request::<serde::de::IgnoredAny>(request)
            .await
            .map(drop)
    }

    async fn send(
        &self,
        request: Result<HttpRequest<Vec<u8>>, kube::core::request::Error>,
    ) -> kube::Result<ObjectMeta> {
        let request = request.map_err(kube::Error::BuildRequest)?;
        let object: PartialObjectMeta<DynamicObject> = self.client.request(request).await?;
        Ok(object.metadata)
    }
}

/// A 404 that names no object is about the resource, and says nothing of the object.
fn is_not_served(error: &kube::Error) -> bool {
    let details = errors::status(error).and_then(|status| status.details.as_ref());
    errors::is_not_found(error) && details.is_none_or(|details| details.name.is_empty())
}

fn owners(meta: &ObjectMeta) -> &[OwnerReference] {
    meta.owner_references.as_deref().unwrap_or_default()
}
