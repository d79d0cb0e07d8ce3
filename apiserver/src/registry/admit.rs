//! The registry's calls into admission, also for bodies that are not stored.

mod host;

use api::doc::Doc;
use apiserver_access::admission::{Attempt, Operation, Request};
use apiserver_protocol::error::Outcome;
use apiserver_storage::{Along, ReadSet};

use super::Call;
use super::retry::BACKOFF;

impl Call<'_> {
    /// Starts an attempt, and adds the policy epoch to `reads`.
    pub(super) async fn attempt<'c>(
        &'c self,
        operation: Operation,
        reads: &'c ReadSet,
    ) -> Outcome<Attempt<'c>> {
        // Admission has seen the Binding or the Eviction; the write to the pod is part of that.
        let carries_out_action = self.info.verb == "create"
            && matches!(operation, Operation::Update | Operation::Delete);
        let kind = self.row.resource().kind;
        let subresource = self.row.subresource(&self.info.subresource);
        let subresource_kind = subresource
            .filter(|sub| !sub.kind.is_empty() && (sub.group, sub.kind) != (&self.info.group, kind))
            .map(|sub| [sub.group, sub.version, sub.kind]);
        let request = Request {
            user: self.user,
            info: self.info,
            of: self.of(),
            is_namespaced: self.row.resource().namespaced,
            kind,
            subresource_kind,
            options: self.query,
            dry_run: self.dry_run,
            skips_extensions: self.skips_extensions || carries_out_action,
            deadline: self.deadline,
            moment: self.moment,
            memo: &self.memo,
            reads,
            host: self,
        };
        self.context.admission.begin(request, operation).await
    }

    /// Admits a body that is not stored, such as an Eviction or the options of a connection, and
    /// verifies that the configuration was current.
    ///
    /// # Errors
    ///
    /// The first rejection.
    pub async fn admit_action(&self, operation: Operation, body: &mut Doc) -> Outcome<()> {
        let mut backoff = BACKOFF;
        loop {
            let (admitted, reads) = self.admit_unverified(operation, body).await?;
            if self.is_current(&reads).await? {
                *body = admitted;
                return Ok(());
            }
            self.settle(&self.info.name, &mut backoff).await?;
        }
    }

    /// As [`Self::admit_action`], but only a rejection is verified. The keys that are returned
    /// belong in [`Call::admitted`] of the write that carries out the action.
    ///
    /// # Errors
    ///
    /// The first rejection.
    pub async fn admit_unverified(
        &self,
        operation: Operation,
        body: &Doc,
    ) -> Outcome<(Doc, ReadSet)> {
        let mut backoff = BACKOFF;
        loop {
            let (mut doc, reads) = (body.clone(), ReadSet::default());
            match self.admit_once(operation, &mut doc, &reads).await {
                Ok(()) => return Ok((doc, reads)),
                Err(status) => self.reject_or_settle(status, &reads, &mut backoff).await?,
            }
        }
    }

    async fn admit_once(
        &self,
        operation: Operation,
        doc: &mut Doc,
        reads: &ReadSet,
    ) -> Outcome<()> {
        let admission = &self.context.admission;
        let mut attempt = self.attempt(operation, reads).await?;
        if attempt.name.is_empty() {
            attempt.name_from(doc);
        }
        admission.admit(&mut attempt, Some(doc), None).await?;
        let along = &mut Along::default();
        admission
            .validate(&mut attempt, Some(doc), None, along)
            .await
    }
}
