//! The `legacy` format of the audit log: a time, and quoted fields.

use api::values::go::quote;
use api::values::time::Precision;
use apiserver_protocol::user::User;
use apiserver_strategies::validation::At;

use super::{Event, Stage};

const NONE: &str = "<none>";

pub(super) fn line(event: &Event, stage: Stage) -> String {
    let user = event.user.as_ref();
    let acting = event.acting.as_ref().map(|(user, _)| user);
    let own_groups = user.and_then(groups);
    let acting_groups = acting.and_then(groups);
    let namespace = event.object.iter().find(|(key, _)| *key == "namespace");
    let code = event
        .status
        .as_ref()
        .and_then(|status| At::root(status).get("code").opt_int());
    let code = code.map(|code| code.to_string());
    let fields = [
        ("id", event.id.as_str()),
        ("stage", stage.name()),
        ("ip", event.addresses.first().map_or("<unknown>", |ip| ip)),
        ("method", &event.verb),
        ("user", user.map_or(NONE, |user| &user.name)),
        ("groups", own_groups.as_deref().unwrap_or(NONE)),
        ("as", acting.map_or("<self>", |user| &user.name)),
        ("asgroups", acting_groups.as_deref().unwrap_or("<lookup>")),
        ("user-agent", &event.agent),
        ("namespace", namespace.map_or(NONE, |(_, name)| name)),
        ("uri", &event.uri),
        ("response", code.as_deref().unwrap_or("<deferred>")),
    ];
    let fields = fields.map(|(name, value)| format!("{name}={}", quote(value)));
    let time = event.received.text(Precision::Micros);
    format!("{time} AUDIT: {}", fields.join(" "))
}

fn groups(user: &User) -> Option<String> {
    let quoted = Vec::from_iter(user.groups.iter().map(|group| quote(group)));
    (!quoted.is_empty()).then(|| quoted.join(","))
}
