//! Turns a request into a response: from the zone, by forwarding, or both for an ExternalName.

use hickory_proto::op::{Message, ResponseCode};
use hickory_proto::rr::Name;
use seams::lock;

use super::answer::{Lookup, lookup};
use super::cache::Question;
use super::forward::Forwarder;
use super::message::{self, Answer, Transport};
use super::sync::SharedZone;
use crate::context::Context;

/// The longest chain of ExternalName Services; it also ends a cycle.
const MAX_ALIASES: usize = 8;

pub(super) struct Resolver {
    ctx: Context,
    domain: Name,
    pub(super) zone: SharedZone,
    pub(super) forwarder: Forwarder,
}

impl Resolver {
    /// Fails if a configured domain is malformed.
    pub(super) fn new(ctx: &Context) -> Result<Self, String> {
        let parse = |text: &str| {
            let name = Name::from_ascii(format!("{}.", text.trim_end_matches('.')));
            name.map_err(|error| format!("invalid DNS domain {text:?}: {error}"))
        };
        let stub_domains = (ctx.config.dns_stub_domains.iter())
            .map(|(domain, servers)| Ok((parse(domain)?, servers.clone())))
            .collect::<Result<_, String>>()?;
        Ok(Self {
            ctx: ctx.clone(),
            domain: parse(&ctx.config.cluster_domain)?,
            zone: SharedZone::default(),
            forwarder: Forwarder::new(ctx, stub_domains),
        })
    }

    pub(super) async fn respond(&self, request: &Message, transport: Transport) -> Vec<u8> {
        let answer = match message::question(request) {
            Ok(query) => {
                let question = Question {
                    name: query.name.clone(),
                    kind: query.query_type,
                    dnssec_ok: message::wants_dnssec(request),
                    checking_disabled: request.metadata.checking_disabled,
                };
                self.resolve(question).await
            }
            Err(code) => Answer::empty(code),
        };
        message::encode_response(request, answer, transport)
    }

    async fn resolve(&self, mut question: Question) -> Answer {
        let mut aliases = Vec::new();
        let mut answer = loop {
            let (name, kind) = (&question.name, question.kind);
            let found = lookup(lock(&self.zone).as_ref(), &self.domain, name, kind);
            match found {
                Lookup::Answer(mut answer) => {
                    // Clients that take the first address spread over a headless Service.
                    let count = answer.records.len().max(1) as u64;
                    let first = self.ctx.seams.rng.below(count);
                    answer.records.rotate_left(first as usize);
                    break answer;
                }
                Lookup::Foreign => break self.forwarder.resolve(question).await,
                Lookup::Alias(..) if aliases.len() == MAX_ALIASES => {
                    return Answer::empty(ResponseCode::ServFail);
                }
                Lookup::Alias(record, target) => {
                    aliases.push(*record);
                    question.name = target;
                }
            }
        };
        if !aliases.is_empty() {
            answer.is_authoritative = true;
            answer.records.splice(..0, aliases);
        }
        answer
    }
}
