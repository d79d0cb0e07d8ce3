//! The external IPs of a Service capture the cluster's traffic to any address (CVE-2020-8554). Under both plugins, a
//! Service may keep or drop those that it has.
//!
//! DenyServiceExternalIPs rejects all new ones. ExternalIPAccess, which upstream lacks, requires a permission for them.

use std::collections::HashSet;

use api::doc::Doc;
use apiserver_protocol::error::Outcome;
use apiserver_storage::Along;
use apiserver_strategies::validation::At;

use super::{Attempt, Plugin};
use crate::authorization::Attributes;

const MISSING_PERMISSION: &str =
    "a new address in spec.externalIPs needs the permission to create services/externalips";

pub(super) struct DenyServiceExternalIPs;

pub(super) struct ExternalIPAccess;

impl Plugin for DenyServiceExternalIPs {
    fn resources(&self) -> &'static [(&'static str, &'static str)] {
        &[("", "services")]
    }

    async fn validate(
        &self,
        attempt: &mut Attempt<'_>,
        new: Option<&Doc>,
        old: Option<&Doc>,
        _along: &mut Along,
    ) -> Outcome<()> {
        if adds_address(attempt, new, old) {
            return Err(attempt.forbidden("Use of external IPs is denied by admission control"));
        }
        Ok(())
    }
}

impl Plugin for ExternalIPAccess {
    fn resources(&self) -> &'static [(&'static str, &'static str)] {
        &[("", "services")]
    }

    async fn validate(
        &self,
        attempt: &mut Attempt<'_>,
        new: Option<&Doc>,
        old: Option<&Doc>,
        _along: &mut Along,
    ) -> Outcome<()> {
        if !adds_address(attempt, new, old) {
            return Ok(());
        }
        let create = Attributes {
            version: "v1",
            subresource: "externalips",
            namespace: attempt.namespace(),
            name: &attempt.name,
            ..Attributes::resource(attempt.request.user, "create", "", "services")
        };
        let decision = attempt.server.authorizer.authorize(&create).await;
        if decision.is_allowed() {
            return Ok(());
        }
        if attempt.server.storage.cache.confines_tenants() {
            return Err(attempt.forbidden(MISSING_PERMISSION));
        }
        attempt.warn(format!(
            "after `trireme upgrade finalize`, {MISSING_PERMISSION}"
        ));
        Ok(())
    }
}

fn adds_address(attempt: &Attempt<'_>, new: Option<&Doc>, old: Option<&Doc>) -> bool {
    attempt.subresource().is_empty() && !external_ips(new).is_subset(&external_ips(old))
}

fn external_ips(service: Option<&Doc>) -> HashSet<&str> {
    let lists = service.map(|service| At::root(service).path(&["spec", "externalIPs"]));
    lists.into_iter().flat_map(At::items).map(At::str).collect()
}
