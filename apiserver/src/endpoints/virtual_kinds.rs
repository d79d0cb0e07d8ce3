//! Kinds that are asked, not stored: bindings and reviews.

use api::doc::Doc;
use api::status::Status;
use apiserver_access::admission::Operation;
use apiserver_access::reviews;
use apiserver_protocol::error::Outcome;
use apiserver_protocol::negotiate::body_encoding;
use apiserver_protocol::respond::{self, Form, Reply};

use super::shape::Shape;
use super::{actions, component_statuses};
use crate::instance::Api;
use crate::registry::Call;

/// Answers a request to a kind without storage.
///
/// # Errors
///
/// Whatever stands against it.
pub async fn answer(
    api: &Api,
    call: &Call<'_>,
    body: Vec<u8>,
    shape: Shape,
    form: Form,
) -> Outcome<Reply> {
    let resource = call.row.resource();
    if resource.name == "componentstatuses" {
        return component_statuses::answer(call, shape, form).await;
    }
    if call.info.verb != "create" {
        return Err(Status::method_not_supported(call.of(), &call.info.verb).into());
    }
    if (resource.group, resource.name) == ("", "bindings") {
        return actions::bind(call, body, form).await;
    }
    let encoding = body_encoding(call.headers)?;
    let mut review = call.decode(body, encoding, &call.expected())?;
    call.check_namespace(&mut review)?;
    let (review, _) = call.admit_unverified(Operation::Create, &review).await?;
    let mut answer = ask(api, call, review).await?;
    apiserver_strategies::validation::canonical(&mut answer, &call.row.schema)?;
    Ok(respond::object(201, &answer, &call.row.schema, form))
}

async fn ask(api: &Api, call: &Call<'_>, review: Doc) -> Outcome<Doc> {
    let (user, namespace) = (call.user, &*call.info.namespace);
    Ok(match call.row.resource().name {
        "tokenreviews" => reviews::token(&api.authenticator, review).await?,
        "selfsubjectreviews" => reviews::self_subject(user, &call.now),
        "selfsubjectrulesreviews" => reviews::self_subject_rules(&api.authorizer, user, &review)?,
        "subjectaccessreviews" => reviews::subject_access(&api.authorizer, review).await?,
        "localsubjectaccessreviews" => {
            reviews::local_subject_access(&api.authorizer, namespace, review).await?
        }
        "selfsubjectaccessreviews" => {
            reviews::self_subject_access(&api.authorizer, user, review).await?
        }
        other => return Err(Status::method_not_supported(call.of(), other).into()),
    })
}
