//! Watches the ConfigMap with the DNS settings. After an invalid edit the last valid ones stay.

use std::net::IpAddr;
use std::sync::Arc;

use client::{EventType, Selection};
use k8s_openapi::api::core::v1::ConfigMap;
use kube::Resource;
use node_base::context::Context;
use seams::{Duty, Evidence};
use tokio::sync::{Notify, watch};

use super::copy;
use super::resolver::Resolver;
use super::settings::{Data, Problem, SettingsError};

const NAMESPACE: &str = "kube-system";
const NAME: &str = "trireme-dns";
/// An invalid ConfigMap gets an event.
pub(super) const DUTY: Duty = Duty::new("dns-settings", "apply the DNS settings").optional();

/// Notifies `loaded` once the settings are known, from the saved copy or from the API.
pub(super) async fn run(
    ctx: Context,
    mut addresses: watch::Receiver<Vec<IpAddr>>,
    resolver: Arc<Resolver>,
    loaded: Arc<Notify>,
    evidence: Evidence,
) {
    // A cluster may have no Service `kube-dns`, and then needs no settings.
    evidence.succeeded();
    // A separate handle, so that nothing else waits for this informer: older masters forbid it.
    let maps = ctx.informers.handle().selected::<ConfigMap>(Selection {
        namespace: Some(NAMESPACE.into()),
        fields: Some(format!("metadata.name={NAME}")),
        labels: None,
    });
    if let Some(saved) = copy::load::<Data>(&ctx, copy::SETTINGS).await {
        match resolver.configure(&saved, &[]) {
            Ok(()) => loaded.notify_one(),
            Err(error) => tracing::warn!(%error, "the saved DNS settings are invalid"),
        }
    }
    if addresses.wait_for(|own| !own.is_empty()).await.is_err() {
        return;
    }
    maps.synced().await;
    let (edits, mut edited) = watch::channel(());
    let _subscription = maps.on_change(move |_, _| edits.send_replace(()));
    let (valid, unsaved) = watch::channel(Data::new());
    copy::keep(&ctx, copy::SETTINGS, unsaved);
    loop {
        edited.mark_unchanged();
        if !maps.is_unreadable(NAMESPACE, NAME) {
            let map = maps.get(NAMESPACE, NAME).unwrap_or_default();
            let own = addresses.borrow().clone();
            let applied = apply(&map, &resolver, &own);
            evidence.record(&applied);
            match applied {
                Ok(data) => drop(valid.send_replace(data)),
                Err(error) => report(&ctx, &map, &error),
            }
        }
        loaded.notify_one();
        if edited.changed().await.is_err() {
            return;
        }
    }
}

fn apply(map: &ConfigMap, resolver: &Resolver, own: &[IpAddr]) -> Result<Data, SettingsError> {
    if let Some((key, _)) = map.binary_data.iter().flatten().next() {
        let (key, problem) = (key.clone(), Problem::Binary);
        return Err(SettingsError { key, problem });
    }
    let data = map.data.clone().unwrap_or_default();
    resolver.configure(&data, own)?;
    Ok(data)
}

fn report(ctx: &Context, map: &ConfigMap, error: &SettingsError) {
    tracing::warn!(%error, "the ConfigMap {NAMESPACE}/{NAME} is invalid; keeping the previous DNS settings");
    let message = format!("Keeping the previous DNS settings: {error}");
    (ctx.recorder).event(
        &map.object_ref(&()),
        EventType::Warning,
        "InvalidDNSSettings",
        message,
    );
}
