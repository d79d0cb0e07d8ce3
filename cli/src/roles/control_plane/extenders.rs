//! The scheduler's extenders, as HTTP reaches them.

use anyhow::{Result, anyhow};
use apiserver_access::outbound::{Client, Identity, Servers};
use client::remote::Source;
use scheduler::extenders::{Extender, Post};
use seams::Seams;

use super::settings::read;

/// Extenders with what carries requests to each.
pub(super) fn reach(extenders: &[Extender], seams: &Seams) -> Result<Vec<(Extender, Post)>> {
    let reached = extenders.iter().map(|extender| {
        let post = post(extender, seams)?;
        Ok((extender.clone(), post))
    });
    reached.collect()
}

fn post(extender: &Extender, seams: &Seams) -> Result<Post> {
    let bytes = |source: &Source| match source {
        Source::Bytes(bytes) => Ok(bytes.clone()),
        Source::File(path) => read(path, seams),
    };
    let ca = extender.ca.as_ref().map(bytes).transpose()?;
    let certificate = extender.certificate.as_ref();
    let certificate = certificate
        .map(|(chain, key)| anyhow::Ok((bytes(chain)?, bytes(key)?)))
        .transpose()?;
    let identity = Identity {
        ca: ca.as_deref().unwrap_or_default(),
        certificate: certificate
            .as_ref()
            .map(|(chain, key)| (&chain[..], &key[..])),
        server_name: extender.server_name.as_deref(),
        ..Identity::default()
    };
    let servers = match extender.is_insecure {
        true => Servers::Any,
        false => Servers::Verified,
    };
    let client = Client::to(servers, &identity, extender.timeout, seams);
    let client = client.map_err(|why| anyhow!("extender {}: {why}", extender.url))?;
    Ok(Post::new(move |url, body| {
        let client = client.clone();
        async move { client.post_once(&url, body).await }
    }))
}
