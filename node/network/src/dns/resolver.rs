//! Turns a request into a response: from the zone, from hosts and aliases, or by forwarding.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Mutex;

use hickory_proto::op::{Message, ResponseCode};
use hickory_proto::rr::{Name, RecordType};
use node_base::context::Context;
use seams::lock;

use super::PORT;
use super::answer::{Lookup, lookup, lookup_static};
use super::cache::Question;
use super::forward::{ClientOptions, Forwarder, max_in_flight};
use super::message::{self, Answer, Transport};
use super::settings::{Data, Routes, Settings, SettingsError, StaticNames};
use super::sync::SharedZone;

/// The longest chain of ExternalName Services; it also ends a cycle.
const MAX_ALIASES: usize = 8;

pub(super) struct Resolver {
    ctx: Context,
    domain: Name,
    /// The node's own stub domains, which override the cluster's.
    stub_domains: BTreeMap<Name, Vec<SocketAddr>>,
    names: Mutex<StaticNames>,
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
        let mut stub_domains = BTreeMap::new();
        for (domain, servers) in &ctx.config.dns_stub_domains {
            let servers = servers.iter().map(|it| SocketAddr::new(*it, PORT));
            stub_domains.insert(parse(domain)?, Vec::from_iter(servers));
        }
        let routes = Routes {
            stub_domains: stub_domains.clone(),
            upstreams: Vec::new(),
        };
        Ok(Self {
            ctx: ctx.clone(),
            domain: parse(&ctx.config.cluster_domain)?,
            stub_domains,
            names: Mutex::default(),
            zone: SharedZone::default(),
            forwarder: Forwarder::new(routes, ctx.seams.rng.clone(), max_in_flight()),
        })
    }

    /// Applies the cluster's settings, or changes nothing. `own` holds this server's addresses.
    pub(super) fn configure(&self, data: &Data, own: &[IpAddr]) -> Result<(), SettingsError> {
        let Settings { mut routes, names } = Settings::parse(data, &self.domain, own)?;
        routes.stub_domains.extend(self.stub_domains.clone());
        self.forwarder.set_routes(routes);
        *lock(&self.names) = names;
        Ok(())
    }

    pub(super) async fn respond(
        &self,
        request: &Message,
        transport: Transport,
        client: IpAddr,
    ) -> Vec<u8> {
        let answer = match message::question(request) {
            Ok(query) => {
                let question = Question {
                    name: query.name.clone(),
                    kind: query.query_type,
                    dnssec_ok: message::wants_dnssec(request),
                    checking_disabled: request.metadata.checking_disabled,
                };
                let client = ClientOptions {
                    uses_edns: request.edns.is_some(),
                    uses_tcp: transport == Transport::Tcp,
                    address: Some(client),
                };
                self.resolve(question, client).await
            }
            Err(code) => Answer::empty(code),
        };
        message::encode_response(request, answer, transport)
    }

    async fn resolve(&self, mut question: Question, client: ClientOptions) -> Answer {
        let mut aliases = Vec::new();
        let mut answer = loop {
            let (name, kind) = (&question.name, question.kind);
            let mut found = lookup(lock(&self.zone).as_ref(), &self.domain, name, kind);
            if matches!(found, Lookup::Foreign) {
                found = lookup_static(&lock(&self.names), name, kind);
            }
            match found {
                Lookup::Answer(answer) if kind == RecordType::PTR => break answer,
                Lookup::Answer(mut answer) => {
                    // Clients that take the first address spread over a headless Service.
                    let count = answer.records.len().max(1) as u64;
                    let first = self.ctx.seams.rng.below(count);
                    answer.records.rotate_left(first as usize);
                    break answer;
                }
                Lookup::Foreign => break self.forwarder.resolve(question, client).await,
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
