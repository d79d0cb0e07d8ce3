//! `/statusz` and `/flagz`: what runs here, since when and with which settings. Text for people; tools
//! ask for an object, as `Accept: application/json;as=Statusz;v=v1beta1;g=config.k8s.io`.

use std::time::{Duration, SystemTime};

use api::codec::{Encoding, yaml};
use api::doc::{Doc, New};
use api::status::Status;
use api::values::time::{Moment, Precision};
use apiserver_protocol::negotiate::{MEDIA_TYPES, clauses, target};
use apiserver_protocol::request::Query;
use apiserver_protocol::respond::text_reply;
use apiserver_protocol::respond::{self, Reply};
use http::request::Parts;
use raft_store::metrics::ProcessView;

use super::paths;
use super::resource::{accept_of, is_pretty, refusal};
use crate::instance::Api;

const GROUP: &str = "config.k8s.io";
const VERSIONS: [&str; 2] = ["v1alpha1", "v1beta1"];
const ACCEPTED: [&str; 3] = ["application/json", "application/yaml", "text/plain"];
/// Paths that are for clients, not for whoever looks into the server.
const FOR_CLIENTS: [&str; 5] = ["api", "apis", "openid", "openapi", ".well-known"];

/// Answers one of the paths; none for others.
pub(super) fn answer(api: &Api, parts: &Parts, query: &Query, path: &str) -> Option<Reply> {
    let kind = match path {
        "/statusz" => "Statusz",
        "/flagz" => "Flagz",
        _ => return None,
    };
    let Some(wanted) = wanted(accept_of(&parts.headers), kind) else {
        let status = Status::not_acceptable(&ACCEPTED);
        return Some(refusal(&status, &parts.headers, query));
    };
    let facts = match kind {
        "Statusz" => status(api),
        _ => settings(api),
    };
    let Some((encoding, version)) = wanted else {
        return Some(text_reply(200, text(kind, &facts)));
    };
    let mut doc = Doc::of_kind(&format!("{GROUP}/{version}"), kind);
    let top = doc.top();
    doc.set_path(&["metadata", "name"], "apiserver");
    for fact in facts.root().children() {
        let copy = doc.graft(fact);
        doc.put(top, fact.key(), copy);
    }
    let mut reply = match encoding {
        Encoding::Yaml => respond::raw(200, "application/yaml", yaml::write(doc.root())),
        _ => {
            let mut json = doc.to_string().into_bytes();
            respond::finish_json(&mut json, is_pretty(&parts.headers, query));
            respond::raw(200, "application/json", json)
        }
    };
    if version == "v1alpha1" {
        let page = kind.to_lowercase();
        let warning = format!(
            "This version of the {page} endpoint is deprecated. Please use a newer version."
        );
        respond::warn(&mut reply, &[warning]);
    }
    Some(reply)
}

/// What a client accepts: none for nothing that there is; text, or an object in an encoding and a version.
fn wanted<'a>(accept: &'a str, kind: &str) -> Option<Option<(Encoding, &'a str)>> {
    if accept.trim().is_empty() {
        return Some(None);
    }
    clauses(accept).iter().find_map(|clause| {
        let Some(target) = target(clause) else {
            return clause.matches("text/plain").then_some(None);
        };
        let is_known = (target.group, target.kind) == (GROUP, kind);
        let mut types = MEDIA_TYPES.iter().take(2);
        let encoding = types.find(|(name, _)| clause.matches(name))?.1;
        (is_known && VERSIONS.contains(&target.version)).then_some(Some((encoding, target.version)))
    })
}

fn status(api: &Api) -> Doc {
    let since = ProcessView::read(&*api.seams.disk).start_seconds;
    let start = SystemTime::UNIX_EPOCH + Duration::try_from_secs_f64(since).unwrap_or_default();
    let up = api.seams.clock.wall().duration_since(start);
    let up = i64::try_from(up.unwrap_or_default().as_secs()).unwrap_or_default();
    let version = api.build.git_version();
    let mut doc = Doc::new();
    let top = doc.top();
    doc.set(
        top,
        "startTime",
        &*Moment::from(start).text(Precision::Seconds),
    );
    doc.set(top, "uptimeSeconds", New::Int(up));
    doc.set(top, "goVersion", "none");
    doc.set(top, "binaryVersion", version.trim_start_matches('v'));
    doc.set(top, "emulationVersion", &api.minor().to_string());
    let list = doc.list(top, "paths");
    let mut last = String::new();
    for path in paths::all(api) {
        let first = path.split('/').nth(1).unwrap_or_default();
        if !first.is_empty() && first != last && !FOR_CLIENTS.contains(&first) {
            doc.push(list, &*format!("/{first}"));
            last = first.to_string();
        }
    }
    doc
}

fn settings(api: &Api) -> Doc {
    let mut doc = Doc::new();
    let top = doc.top();
    let flags = doc.object(top, "flags");
    for (name, value) in &api.settings {
        doc.set(flags, name, value);
    }
    doc
}

/// A line for each fact.
fn text(kind: &str, facts: &Doc) -> String {
    let mut out = format!(
        "\napiserver {}\nWarning: This endpoint is not meant to be machine parseable, has no formatting \
         compatibility guarantees and is for debugging purposes only.\n\n",
        kind.to_lowercase()
    );
    let nested = facts.root().get("flags");
    for fact in nested.unwrap_or(facts.root()).children() {
        let value = match fact.as_str() {
            Some(text) => text.to_string(),
            None => fact.to_string(),
        };
        out.push_str(&format!("{}: {value}\n", fact.key()));
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn people_get_text_and_tools_an_object() {
        let asked = |accept| wanted(accept, "Statusz");
        for accept in ["", "*/*", "text/plain", "text/html, */*;q=0.8"] {
            assert_eq!(asked(accept), Some(None), "{accept}");
        }
        let object = "application/json;as=Statusz;v=v1beta1;g=config.k8s.io";
        assert_eq!(asked(object), Some(Some((Encoding::Json, "v1beta1"))));
        assert_eq!(wanted(object, "Flagz"), None);
        for accept in [
            "application/json",
            "application/json;as=Statusz;v=v1;g=config.k8s.io",
            "application/vnd.kubernetes.protobuf;as=Statusz;v=v1beta1;g=config.k8s.io",
        ] {
            assert_eq!(asked(accept), None, "{accept}");
        }
    }
}
