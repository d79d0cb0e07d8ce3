//! `/debug/webhooks`: the admission and conversion webhooks that need attention, one on each line.

use std::pin::pin;

use api::at::At;
use apiserver_access::outbound::service::ServicePort;
use apiserver_protocol::respond::{Reply, text_reply};

use crate::registry::Context;

pub(super) const PATH: &str = "/debug/webhooks";

pub(super) async fn answer(api: &Context) -> Reply {
    let lines = lines(api).await.into_iter();
    text_reply(200, lines.map(|line| line + "\n").collect::<String>())
}

pub(super) async fn lines(api: &Context) -> Vec<String> {
    let lines = pin!(async {
        let problems = api.admission.webhook_problems().into_iter();
        // A problem can quote a webhook's response.
        let line = |text: String| text.replace(char::is_control, " ");
        problems.chain(of_conversion(api)).map(line).collect()
    });
    api.tasks.computing(true, lines).await
}

fn of_conversion(api: &Context) -> impl Iterator<Item = String> {
    let (group, resource) = ("apiextensions.k8s.io", "customresourcedefinitions");
    let definitions = api.objects().list(group, resource, "").into_iter();
    // Most have no webhook, and are not parsed.
    let converting = definitions
        .filter(|one| String::from_utf8_lossy(&one.json()).contains(r#""strategy":"Webhook""#));
    converting.filter_map(|definition| {
        let doc = definition.doc();
        let webhook = At::root(&doc).path(&["spec", "conversion", "webhook"]);
        let service = ServicePort::of(webhook.path(&["clientConfig", "service"]))?;
        let error = api.webhooks.dialer().addresses(&service).err()?;
        let name = api::metadata::text(&doc, "name");
        Some(format!("the conversion webhook of {name} is down: {error}"))
    })
}
