//! The input of webhooks and expressions: the objects in the matched version, and the AdmissionRequest.

use std::borrow::Cow;

use api::doc::{Doc, Id, New};
use api::resources::group_version;
use apiserver_protocol::error::Outcome;

use super::Attempt;
use super::matching::Matched;

/// A request in one version.
pub(super) struct Subject<'d> {
    pub(super) new: Option<Cow<'d, Doc>>,
    pub(super) old: Option<Cow<'d, Doc>>,
    /// The AdmissionRequest without its UID and objects.
    pub(super) request: Doc,
}

impl<'d> Subject<'d> {
    pub(super) async fn new(
        attempt: &Attempt<'_>,
        matched: Matched<'_>,
        new: Option<&'d Doc>,
        old: Option<&'d Doc>,
    ) -> Outcome<Self> {
        Ok(Self {
            new: converted(attempt, matched, new).await?,
            old: converted(attempt, matched, old).await?,
            request: request(attempt, matched),
        })
    }
}

/// The subjects of a validating step, whose objects do not change.
pub(super) struct Subjects<'d> {
    new: Option<&'d Doc>,
    old: Option<&'d Doc>,
    converted: Vec<(Matched<'d>, Subject<'d>)>,
}

impl<'d> Subjects<'d> {
    pub(super) fn new(new: Option<&'d Doc>, old: Option<&'d Doc>) -> Self {
        Self {
            new,
            old,
            converted: Vec::new(),
        }
    }

    /// Converts to a version unless that was done, and returns the position for [`Self::get`].
    pub(super) async fn add(
        &mut self,
        attempt: &Attempt<'_>,
        matched: Matched<'d>,
    ) -> Outcome<usize> {
        if let Some(position) = self.converted.iter().position(|one| one.0 == matched) {
            return Ok(position);
        }
        let subject = Subject::new(attempt, matched, self.new, self.old).await?;
        self.converted.push((matched, subject));
        Ok(self.converted.len() - 1)
    }

    pub(super) fn get(&self, position: usize) -> &Subject<'d> {
        &self.converted[position].1
    }
}

async fn converted<'d>(
    attempt: &Attempt<'_>,
    matched: Matched<'_>,
    doc: Option<&'d Doc>,
) -> Outcome<Option<Cow<'d, Doc>>> {
    let Some(doc) = doc else { return Ok(None) };
    let wanted = group_version(matched.group, matched.version);
    if attempt.request.subresource_kind.is_some() || doc.root().text(&["apiVersion"]) == wanted {
        return Ok(Some(Cow::Borrowed(doc)));
    }
    let doc = attempt.request.host.convert(doc.clone(), &wanted).await?;
    Ok(Some(Cow::Owned(doc)))
}

fn request(attempt: &Attempt<'_>, matched: Matched<'_>) -> Doc {
    let (request, info) = (&attempt.request, attempt.request.info);
    let mut doc = Doc::new();
    let top = doc.top();
    let requested = Matched {
        group: &info.group,
        version: &info.version,
    };
    for (Matched { group, version }, [kind, resource, subresource]) in [
        (matched, ["kind", "resource", "subResource"]),
        (
            requested,
            ["requestKind", "requestResource", "requestSubResource"],
        ),
    ] {
        let of_kind = request.subresource_kind;
        let of_kind = of_kind.unwrap_or([group, version, request.kind]);
        for (key, last, values) in [
            (kind, "kind", of_kind),
            (resource, "resource", [group, version, &info.resource]),
        ] {
            let object = doc.object(top, key);
            for (field, value) in ["group", "version", last].into_iter().zip(values) {
                doc.set(object, field, value);
            }
        }
        set_text(&mut doc, top, subresource, &info.subresource);
    }
    if info.verb != "deletecollection" {
        set_text(&mut doc, top, "name", &attempt.name);
    }
    set_text(&mut doc, top, "namespace", attempt.request_namespace());
    doc.set(top, "operation", attempt.operation.name());
    request.user.write(&mut doc, top, "userInfo");
    doc.set(top, "dryRun", request.dry_run);
    let options = match request.options.document(attempt.operation) {
        Some(options) => doc.absorb(options),
        None => doc.make(New::Null),
    };
    doc.put(top, "options", options);
    doc
}

/// Sets a field that is omitted when empty.
fn set_text(doc: &mut Doc, object: Id, key: &str, text: &str) {
    if !text.is_empty() {
        doc.set(object, key, text);
    }
}
