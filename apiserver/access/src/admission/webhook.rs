//! Admission webhooks: what their mutating and validating plugins share.

mod diagnosis;
mod mutating;
mod review;
mod validating;

use std::sync::{Arc, Mutex};
use std::time::Duration;

use api::at::At;
use api::doc::Doc;
use api::metadata::text;
use api::status::Status;
use apiserver_protocol::error::Outcome;
use apiserver_storage::Object;
use expression::{Environment, Mode};
use seams::lock;
use spans::Span;
use tokio::time::Instant;

use super::Attempt;
use super::evaluation::{Evaluator, Expression, Input};
use super::exemptions::is_configuration;
use super::lazy::Lazy;
use super::matching::{Fault, Matched, Matcher};
use super::subject::Subject;
use crate::outbound::webhook::{CallError, Webhook as Client};
pub(super) use mutating::MutatingAdmissionWebhook;
pub(super) use review::Response;
use review::Review;
pub(super) use validating::ValidatingAdmissionWebhook;

const DEFAULT_TIMEOUT_SECONDS: i64 = 10;

/// One webhook of a configuration.
pub(super) struct Webhook {
    pub(super) matcher: Matcher,
    /// The configuration, and the webhook's position in it.
    source: (Arc<Object>, usize),
    configuration: String,
    name: String,
    is_mutating: bool,
    ignores_failure: bool,
    reinvokes: bool,
    supports_dry_run: bool,
    timeout: Duration,
    /// The first of `admissionReviewVersions` that is known.
    review_version: Option<&'static str>,
    compiled: Lazy<Compiled>,
    /// The error of this server's last call.
    last_failure: Mutex<Option<String>>,
}

struct Compiled {
    conditions: Vec<Expression>,
    client: Result<Client, String>,
}

impl Webhook {
    /// The webhooks of a configuration.
    pub(super) fn parse_all(source: &Arc<Object>) -> Vec<Arc<Self>> {
        let doc = source.kept_doc();
        let parse = |(position, webhook): (usize, At<'_>)| {
            let seconds = webhook.get("timeoutSeconds").opt_int();
            let seconds = seconds.unwrap_or(DEFAULT_TIMEOUT_SECONDS);
            let mut versions = webhook.get("admissionReviewVersions").items();
            let known =
                |version: At<'_>| review::VERSIONS.into_iter().find(|v| *v == version.str());
            Arc::new(Self {
                matcher: Matcher::of_webhook(webhook),
                source: (source.clone(), position),
                configuration: text(doc, "name").to_string(),
                name: webhook.get("name").str().to_string(),
                is_mutating: doc.root().text(&["kind"]) == "MutatingWebhookConfiguration",
                ignores_failure: webhook.get("failurePolicy").str() == "Ignore",
                reinvokes: webhook.get("reinvocationPolicy").str() == "IfNeeded",
                supports_dry_run: ["None", "NoneOnDryRun"]
                    .contains(&webhook.get("sideEffects").str()),
                timeout: Duration::from_secs(seconds.unsigned_abs()),
                review_version: versions.find_map(known),
                compiled: Lazy::default(),
                last_failure: Mutex::default(),
            })
        };
        let webhooks = At::root(doc).get("webhooks").items();
        webhooks.enumerate().map(parse).collect()
    }

    /// The `type` label of metrics.
    fn step(&self) -> &'static str {
        match self.is_mutating {
            true => "admit",
            false => "validating",
        }
    }

    async fn compiled(&self, attempt: &Attempt<'_>) -> Outcome<&Compiled> {
        let prepare = || {
            let (source, position) = self.source.clone();
            let webhooks = match self.is_mutating {
                true => attempt.server.mutating_webhooks.clone(),
                false => attempt.server.validating_webhooks.clone(),
            };
            move || {
                let list = At::root(source.kept_doc()).get("webhooks");
                let webhook = list.items().nth(position).unwrap_or(list);
                let environment = Environment::for_admission(Mode::Stored).with_authorizer();
                let config = webhook.get("clientConfig").node();
                let config = config.ok_or_else(|| "clientConfig is missing".to_string());
                Compiled {
                    conditions: Expression::conditions(
                        &environment,
                        webhook.get("matchConditions"),
                    ),
                    client: config.and_then(|config| webhooks.client(config)),
                }
            }
        };
        self.compiled.get(attempt, prepare).await
    }

    /// Matches rules and selectors.
    async fn matches<'a>(
        &self,
        attempt: &'a Attempt<'_>,
        new: Option<&Doc>,
        old: Option<&Doc>,
    ) -> Outcome<Option<Matched<'a>>> {
        let is_static = self.source.0.revision == 0;
        if !is_static && is_configuration(&attempt.request) {
            return Ok(None);
        }
        let matched = self.matcher.matches(attempt, new, old).await;
        matched.map_err(|fault| match fault {
            Fault::Configuration(error) => Status::internal(error).into(),
            Fault::Request(status) => status,
        })
    }

    /// Evaluates `matchConditions`.
    async fn meets_conditions(
        &self,
        attempt: &Attempt<'_>,
        evaluator: &mut Evaluator,
        subject: &Subject<'_>,
    ) -> Outcome<bool> {
        let conditions = &self.compiled(attempt).await?.conditions;
        let input = Input {
            subject,
            params: None,
            namespace: None,
            variables: None,
        };
        let met = evaluator.matches(attempt, input, conditions).await?;
        let labels = [&self.name, "webhook", self.step(), attempt.operation.name()];
        let metrics = &attempt.server.metrics;
        match &met {
            Ok(true) => {}
            Ok(false) => _ = metrics.condition_exclusions.of(&labels).inc(),
            Err(_) => _ = metrics.condition_errors.of(&labels).inc(),
        }
        match met {
            Ok(is_met) => Ok(is_met),
            Err(_) if self.ignores_failure => Ok(false),
            Err(failure) => Err(attempt.forbidden(failure.message)),
        }
    }

    /// Calls the webhook, unless this request has its response to the same input. Returns the
    /// response if it allows the request, and `None` after a failure that is ignored.
    async fn call(
        &self,
        attempt: &Attempt<'_>,
        subject: &Subject<'_>,
    ) -> Outcome<Option<Arc<Response>>> {
        let name = &self.name;
        if attempt.request.dry_run && !self.supports_dry_run {
            let why = format!("admission webhook {name:?} does not support dry run");
            return Err(Status::bad_request(why).into());
        }
        let client = &self.compiled(attempt).await?.client;
        let review = Review::new(subject);
        let key = review.digest(self, attempt.reinvocation.is_second_round);
        let memo = attempt.request.memo;
        let result = match memo.response(&key) {
            Some(result) => result,
            None => {
                let started = Instant::now();
                let span = Span::child(format_args!("webhook {name}"));
                let result = span
                    .run(self.send(attempt, client, &review))
                    .await
                    .map(Arc::new);
                self.observe(attempt, &result, started.elapsed());
                memo.keep_response(key, result.clone());
                result
            }
        };
        let response = match result {
            Ok(response) => response,
            Err(_) if self.ignores_failure && Instant::now() >= attempt.request.deadline => {
                let why = "request did not complete within requested timeout";
                return Err(Status::timeout(why, 0).into());
            }
            Err(_) if self.ignores_failure => return Ok(None),
            Err(error) => {
                let why = format!("failed calling webhook {name:?}: {error}");
                return Err(Status::internal(why).into());
            }
        };
        for (key, value) in &response.annotations {
            attempt.annotate(format!("{name}/{key}"), value);
        }
        for warning in &response.warnings {
            attempt.warn(warning);
        }
        match &response.denial {
            Some(status) => Err(status.clone()),
            None => Ok(Some(response)),
        }
    }

    async fn send(
        &self,
        attempt: &Attempt<'_>,
        client: &Result<Client, String>,
        review: &Review,
    ) -> Result<Response, CallError> {
        let failed = |code, message| CallError { code, message };
        let Some(version) = self.review_version else {
            let why = "could not create admission objects: webhook does not accept known \
                       AdmissionReview versions (v1, v1beta1)";
            return Err(failed(400, why.to_string()));
        };
        let client = client.as_ref();
        let client =
            client.map_err(|why| failed(500, format!("could not get REST client: {why}")))?;
        let uid = review::uid(&*attempt.server.seams.rng);
        let left = attempt.request.deadline - Instant::now();
        let body = review.body(version, &uid);
        let answer = client.post(body, self.timeout.min(left)).await;
        let answer =
            answer.map_err(|why| failed(why.code, format!("failed to call webhook: {why}")))?;
        Response::read(&answer, self, version, &uid).map_err(|why| failed(503, why))
    }

    fn observe(
        &self,
        attempt: &Attempt<'_>,
        result: &Result<Arc<Response>, CallError>,
        took: Duration,
    ) {
        let metrics = &attempt.server.metrics;
        let (name, step, operation) = (&*self.name, self.step(), attempt.operation.name());
        *lock(&self.last_failure) = result.as_ref().err().map(CallError::to_string);
        let (code, rejection) = match result {
            Ok(response) => match &response.denial {
                Some(status) => (status.code, Some("no_error")),
                None => (200, None),
            },
            Err(error) if self.ignores_failure => {
                metrics.webhook_fail_open.of(&[name, step]).inc();
                tracing::debug!(webhook = name, %error, "ignoring the failure of a webhook");
                (error.code, None)
            }
            Err(error) => (error.code, Some("calling_webhook_error")),
        };
        let (code, rejected) = (code.to_string(), rejection.is_some().to_string());
        let labels = [name, step, operation, &code, &rejected];
        metrics.webhook_requests.of(&labels).inc();
        let durations = metrics
            .webhook_durations
            .of(&[name, step, operation, &rejected]);
        durations.observe(took.as_secs_f64());
        if let Some(error_type) = rejection {
            let labels = [name, step, operation, error_type, &code];
            metrics.webhook_rejections.of(&labels).inc();
        }
    }
}
