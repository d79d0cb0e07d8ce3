//! The policy epoch: a key that is written with every change of admission configuration.
//!
//! Every other write compares it with the revision that this server's cache had when admission
//! began. So no write passes a policy that was committed before it, however far the server lags.

use api::doc::Doc;
use apiserver_storage::Along;
use apiserver_storage::keys::POLICIES;

use super::{Call, WriteHook};

/// The write hook of resources that admission is configured by.
pub(crate) struct PolicyEpoch;

impl WriteHook for PolicyEpoch {
    /// Their expressions are compiled.
    fn is_expensive(&self) -> bool {
        true
    }

    fn commit(&self, call: &Call<'_>, _new: Option<&Doc>, _old: Option<&Doc>, along: &mut Along) {
        if call.info.subresource != "status" {
            along.puts(POLICIES, "");
        }
    }
}
