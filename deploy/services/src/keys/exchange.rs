//! Requests for missing keys and the responses to them. Only current members are served or believed, and each is
//! identified by the certificate at its peer address.

use std::time::Duration;

use anyhow::{Context, Result, anyhow};
use client::remote::shown;
use deploy::config::values::Url;
use deploy::keys::keyring::{Held, Material};
use deploy::keys::local::Local;
use deploy::keys::ring::Ring;
use deploy::keys::transfer::{Envelope, Recipient, Request};
use raft_store::pb::etcdserverpb::Member;
use tokio::time::timeout;

use super::agent::Master;
use super::board::Board;

const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(3);

/// The open transfers of one ring.
#[derive(Default)]
pub(super) struct Exchange {
    recipient: Option<Recipient>,
    /// The peer key that signed its request.
    signer: Vec<u8>,
    envelopes: Vec<Envelope>,
}

impl Exchange {
    /// This master's open request.
    pub(super) fn request(&self) -> Option<Request> {
        self.recipient.as_ref().map(|open| open.request().clone())
    }

    /// Its responses to the open requests of others.
    pub(super) fn envelopes(&self) -> Vec<Envelope> {
        self.envelopes.clone()
    }

    /// Adds the keys of a response to `held`, and keeps a request open while any is missing.
    pub(super) async fn fetch(
        &mut self,
        master: &Master,
        board: &Board,
        ring: &Ring,
        held: &mut Held,
    ) -> Result<()> {
        let mut result = Ok(());
        for (sender, report) in board.reported().collect::<Vec<_>>() {
            let Some(request) = self.request() else { break };
            if let Some(envelope) = report.envelopes.iter().find(|one| one.answers(&request)) {
                let opened = self.open(master, board, sender, envelope, held).await;
                result =
                    opened.with_context(|| format!("cannot accept the keys from {}", sender.name));
            }
        }
        if held.has_all(ring) {
            self.recipient = None;
            return result;
        }
        // A retirement replaces the key, and then nobody can verify the request.
        let peer_key = master.files(Local::peer_key).await?;
        if self.recipient.is_none() || self.signer != peer_key {
            self.recipient = Some(Recipient::new(&peer_key)?);
            self.signer = peer_key;
        }
        result
    }

    async fn open(
        &mut self,
        master: &Master,
        board: &Board,
        sender: &Member,
        envelope: &Envelope,
        held: &mut Held,
    ) -> Result<()> {
        let certificate = peer_certificate(master, sender).await?;
        if let Some(recipient) = self.recipient.take() {
            let (kind, keys) = (board.kind, recipient.open(envelope, &certificate)?);
            *held = master.files(move |local| local.receive(kind, keys)).await?;
        }
        Ok(())
    }

    /// Responds to all open requests. One that fails does not hold up the others.
    pub(super) async fn offer(
        &mut self,
        master: &Master,
        board: &Board,
        ring: &Ring,
        held: &Held,
    ) -> Result<()> {
        let others = board
            .reported()
            .filter(|(one, _)| one.id != master.member.id());
        let requests = others.filter_map(|(one, report)| Some((one, report.request.as_ref()?)));
        let requests: Vec<(&Member, &Request)> = requests.collect();
        let is_wanted = |sent: &Envelope| requests.iter().any(|(_, request)| sent.answers(request));
        self.envelopes.retain(is_wanted);
        let keys: Vec<&Material> = ring
            .keys
            .iter()
            .filter_map(|id| held.keys.get(id))
            .collect();
        let mut result = Ok(());
        for (requester, request) in requests {
            if self.envelopes.iter().any(|sent| sent.answers(request)) {
                continue;
            }
            match seal(master, &keys, requester, request).await {
                Ok(envelope) => self.envelopes.push(envelope),
                Err(error) => {
                    result =
                        Err(error.context(format!("cannot send the keys to {}", requester.name)))
                }
            }
        }
        result
    }
}

async fn seal(
    master: &Master,
    keys: &[&Material],
    requester: &Member,
    request: &Request,
) -> Result<Envelope> {
    let certificate = peer_certificate(master, requester).await?;
    let peer_key = master.files(Local::peer_key).await?;
    Ok(Envelope::seal(keys, request, &certificate, &peer_key)?)
}

/// The certificate, in DER, whose key a member proves to have at its peer address.
async fn peer_certificate(master: &Master, member: &Member) -> Result<Vec<u8>> {
    let mut failure = anyhow!("it has no peer URL");
    for url in &member.peer_ur_ls {
        let address = url.parse::<Url>().map_err(anyhow::Error::msg)?.authority();
        failure = match timeout(
            HANDSHAKE_TIMEOUT,
            shown::member_certificate(&address, &*master.seams.net),
        )
        .await
        {
            Ok(Ok(certificate)) => return Ok(certificate),
            Ok(Err(error)) => anyhow!("{url}: {error}"),
            Err(_) => anyhow!("{url} does not respond"),
        };
    }
    Err(failure)
}
