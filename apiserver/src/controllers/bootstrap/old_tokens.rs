//! When the old tokens of service accounts, which never expire, were last used. Their secrets say it in a
//! label, so that controllers can take away those that nobody uses.

use std::sync::Arc;

use api::legacy_token::{LAST_USED, SINCE, TRACKING};
use apiserver_access::authentication::service_account::day;
use apiserver_protocol::error::Outcome;

use crate::controllers::bootstrap::{make, object, write};
use crate::instance::Api;

/// Notes the uses since the last call.
pub(super) async fn note(api: &Arc<Api>) -> Outcome<()> {
    let today = day(api.moment());
    let mut tracking = object("v1", "ConfigMap", "kube-system", TRACKING);
    tracking.set_path(&["data", SINCE], &*today);
    make(api, "", "configmaps", tracking).await?;
    for (namespace, name) in api.authenticator.uses.take() {
        let Some(secret) = api.objects().get("", "secrets", &namespace, &name) else {
            continue;
        };
        let mut doc = secret.doc();
        doc.set_path(&["metadata", "labels", LAST_USED], &*today);
        write(api, "", "v1", "secrets", doc, false).await?;
    }
    Ok(())
}
