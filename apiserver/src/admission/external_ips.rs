//! DenyServiceExternalIPs: a Service may keep or drop its external IPs, but gets no new ones.

use std::collections::HashSet;

use api::doc::Doc;

use super::{Attempt, Plugin};
use crate::error::Outcome;
use crate::storage::Along;
use crate::validation::At;

pub(super) struct DenyServiceExternalIPs;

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
        if attempt.subresource().is_empty() && !external_ips(new).is_subset(&external_ips(old)) {
            return Err(attempt.forbidden("Use of external IPs is denied by admission control"));
        }
        Ok(())
    }
}

fn external_ips(service: Option<&Doc>) -> HashSet<&str> {
    let lists = service.map(|service| At::root(service).path(&["spec", "externalIPs"]));
    lists.into_iter().flat_map(At::items).map(At::str).collect()
}
