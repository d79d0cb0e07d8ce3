//! What the server counts, under the names and with the labels of kube-apiserver.

use seams::metrics::{Counter, Family, Gauge, Histogram};

use crate::request::RequestInfo;

const REQUEST_AND_CODE: &[&str] = &[
    "verb",
    "dry_run",
    "group",
    "version",
    "resource",
    "subresource",
    "scope",
    "component",
    "code",
];
const REQUEST: &[&str] = without_last(REQUEST_AND_CODE);
const ENDED_REQUEST: &[&str] = &[
    "verb",
    "group",
    "version",
    "resource",
    "subresource",
    "scope",
    "component",
    "code",
];
const PLAIN_REQUEST: &[&str] = without_last(ENDED_REQUEST);
const ABORTED_REQUEST: &[&str] = without_last(PLAIN_REQUEST);
const RESOURCE: &[&str] = &["group", "version", "resource"];
/// The labels of the count of stored objects.
pub const OBJECTS: &[&str] = &["group", "resource"];
const KIND: &[&str] = &["request_kind"];
const ADMISSION: &[&str] = &["name", "type", "operation", "rejected"];
const ADMISSION_STEP: &[&str] = &["type", "operation", "rejected"];
const CONDITION: &[&str] = &["name", "kind", "type", "operation"];
const VALIDATION: &[&str] = &[
    "policy",
    "policy_binding",
    "error_type",
    "enforcement_action",
];
const LEVEL: &[&str] = &["priority_level"];
const FLOW: &[&str] = &["priority_level", "flow_schema"];

const DURATION: &[f64] = &[
    0.005, 0.025, 0.05, 0.1, 0.2, 0.4, 0.6, 0.8, 1.0, 1.25, 1.5, 2.0, 3.0, 4.0, 5.0, 6.0, 8.0,
    10.0, 15.0, 20.0, 30.0, 45.0, 60.0,
];
const SLI: &[f64] = &[
    0.05, 0.1, 0.2, 0.4, 0.6, 0.8, 1.0, 1.25, 1.5, 2.0, 3.0, 4.0, 5.0, 6.0, 8.0, 10.0, 15.0, 20.0,
    30.0, 45.0, 60.0,
];
const RESPONSE_BYTES: &[f64] = &[1e3, 1e4, 1e5, 1e6, 1e7, 1e8, 1e9];
const EVENT_BYTES: &[f64] = &[
    1024.0, 2048.0, 4096.0, 8192.0, 16384.0, 32768.0, 65536.0, 131_072.0,
];
const ADMISSION_SECONDS: &[f64] = &[0.005, 0.025, 0.1, 0.5, 1.0, 2.5];
const WEBHOOK_SECONDS: &[f64] = &[0.005, 0.025, 0.1, 0.5, 1.0, 2.5, 10.0, 25.0];
const POLICY_SECONDS: &[f64] = &[0.000_000_5, 0.001, 0.01, 0.1, 1.0];
const FLOW_SECONDS: &[f64] = &[
    0.0, 0.005, 0.02, 0.05, 0.1, 0.2, 0.5, 1.0, 2.0, 5.0, 10.0, 15.0, 30.0,
];

const fn without_last(labels: &'static [&'static str]) -> &'static [&'static str] {
    match labels {
        [others @ .., _] => others,
        [] => labels,
    }
}

/// Declares the metrics: field, type, name, labels, bounds, help.
macro_rules! metrics {
    ($($field:ident: $kind:ty = $name:literal, $labels:expr, $bounds:expr, $help:literal;)*) => {
        /// Everything that is counted.
        pub struct Metrics {
            $(#[doc = $help] pub $field: Family<$kind>,)*
        }

        impl Default for Metrics {
            fn default() -> Self {
                Self { $($field: Family::new($name, $help, $labels, $bounds),)* }
            }
        }

        impl Metrics {
            /// Forgets the series of resources that are not to be kept, by group and name.
            pub fn retain_resources(&self, is_kept: &dyn Fn(&str, &str) -> bool) {
                $(self.$field.retain_resources(is_kept);)*
            }

            /// Appends all metrics in the text format.
            pub fn write(&self, out: &mut String) {
                $(self.$field.write(out);)*
            }
        }
    };
}

metrics! {
    requests: Counter = "apiserver_request_total", REQUEST_AND_CODE, (),
        "Requests by what they asked for and how they were answered.";
    durations: Histogram = "apiserver_request_duration_seconds", REQUEST, DURATION,
        "How long requests took.";
    sli_durations: Histogram = "apiserver_request_sli_duration_seconds", PLAIN_REQUEST, SLI,
        "How long requests took that end by themselves, without waiting for others.";
    long_running: Gauge = "apiserver_longrunning_requests", PLAIN_REQUEST, (),
        "Watches, connections and proxied requests that are open.";
    response_sizes: Histogram = "apiserver_response_sizes", PLAIN_REQUEST, RESPONSE_BYTES,
        "Bytes of responses.";
    in_flight: Gauge = "apiserver_current_inflight_requests", KIND, (),
        "Requests that are being answered.";
    in_queue: Gauge = "apiserver_current_inqueue_requests", KIND, (),
        "Requests that wait for their turn.";
    terminations: Counter = "apiserver_request_terminations_total", ENDED_REQUEST, (),
        "Requests that the server refused or broke off to protect itself.";
    aborts: Counter = "apiserver_request_aborts_total", ABORTED_REQUEST, (),
        "Requests whose response was not sent to its end.";
    deprecated: Gauge = "apiserver_requested_deprecated_apis",
        &["group", "version", "resource", "subresource", "removed_release"], (),
        "Deprecated APIs that were asked for.";
    tls_errors: Counter = "apiserver_tls_handshake_errors_total", &[], (),
        "TLS handshakes that failed.";
    authentications: Counter = "authentication_attempts", &["result"], (),
        "Requests by whether their credentials were good.";
    users: Counter = "authenticated_user_requests", &["username"], (),
        "Requests with good credentials, by what kind of name their user has.";
    authorizations: Counter = "authorization_attempts_total", &["result"], (),
        "Requests by whether they were allowed.";
    watch_events: Counter = "apiserver_watch_events_total", RESOURCE, (),
        "Events sent to watchers.";
    watch_event_sizes: Histogram = "apiserver_watch_events_sizes", RESOURCE, EVENT_BYTES,
        "Bytes of events sent to watchers.";
    watch_lists: Histogram = "apiserver_watch_list_duration_seconds",
        &["group", "version", "resource", "scope"], SLI,
        "How long watches took to send what was there when they began.";
    lists: Counter = "apiserver_cache_list_total", &["group", "resource", "index"], (),
        "Lists that the watch cache answered.";
    listed: Counter = "apiserver_cache_list_fetched_objects_total",
        &["group", "resource", "index"], (), "Objects that were looked at for lists.";
    returned: Counter = "apiserver_cache_list_returned_objects_total", OBJECTS, (),
        "Objects that lists returned.";
    admission_steps: Histogram = "apiserver_admission_step_admission_duration_seconds",
        ADMISSION_STEP, ADMISSION_SECONDS, "How long a step of admission took.";
    admission_plugins: Histogram = "apiserver_admission_controller_admission_duration_seconds",
        ADMISSION, ADMISSION_SECONDS, "How long an admission plugin took.";
    webhook_durations: Histogram = "apiserver_admission_webhook_admission_duration_seconds",
        ADMISSION, WEBHOOK_SECONDS, "Latency of admission webhook calls.";
    webhook_requests: Counter = "apiserver_admission_webhook_request_total",
        &["name", "type", "operation", "code", "rejected"], (), "Admission webhook calls.";
    webhook_rejections: Counter = "apiserver_admission_webhook_rejection_count",
        &["name", "type", "operation", "error_type", "rejection_code"], (),
        "Requests that a webhook denied or that failed because of it.";
    webhook_fail_open: Counter = "apiserver_admission_webhook_fail_open_count", &["name", "type"], (),
        "Failed webhook calls that were ignored.";
    manifest_reloads: Counter = "apiserver_manifest_admission_config_controller_automatic_reloads_total",
        &["status", "plugin"], (), "Reloads of a staticManifestsDir.";
    condition_errors: Counter = "apiserver_admission_match_condition_evaluation_errors_total",
        CONDITION, (), "Errors in the match conditions of webhooks.";
    condition_exclusions: Counter = "apiserver_admission_match_condition_exclusions_total",
        CONDITION, (), "Requests that the match conditions of a webhook excluded.";
    validation_checks: Counter = "apiserver_validating_admission_policy_check_total",
        VALIDATION, (), "Validations of admission policies that failed.";
    validation_durations: Histogram = "apiserver_validating_admission_policy_check_duration_seconds",
        VALIDATION, POLICY_SECONDS, "Evaluation time of admission policies with a failed validation.";
    mutation_checks: Counter = "apiserver_mutating_admission_policy_check_total",
        without_last(VALIDATION), (), "Mutations of admission policies.";
    mutation_durations: Histogram = "apiserver_mutating_admission_policy_check_duration_seconds",
        without_last(VALIDATION), POLICY_SECONDS, "Evaluation time of the mutations of admission policies.";
    audit_events: Counter = "apiserver_audit_event_total", &[], (),
        "Audit events handed to the backends.";
    audit_errors: Counter = "apiserver_audit_error_total", &["plugin"], (),
        "Audit events that a backend lost.";
    audit_levels: Counter = "apiserver_audit_level_total", &["level"], (),
        "Requests by the level at which they are audited.";
    health: Gauge = "kubernetes_healthcheck", &["name", "type"], (),
        "Whether a check of health was good when it was last asked for.";
    healths: Counter = "kubernetes_healthchecks_total", &["name", "status", "type"], (),
        "Checks of health by what came of them.";
    flow_rejected: Counter = "apiserver_flowcontrol_rejected_requests_total",
        &["priority_level", "flow_schema", "reason"], (),
        "Requests that API priority and fairness refused.";
    flow_dispatched: Counter = "apiserver_flowcontrol_dispatched_requests_total", FLOW, (),
        "Requests that API priority and fairness let begin.";
    flow_waits: Histogram = "apiserver_flowcontrol_request_wait_duration_seconds",
        &["priority_level", "flow_schema", "execute"], FLOW_SECONDS,
        "How long requests waited in queues.";
    flow_runs: Histogram = "apiserver_flowcontrol_request_execution_seconds",
        &["priority_level", "flow_schema", "type"], FLOW_SECONDS,
        "How long requests ran once they had begun.";
    flow_queued: Gauge = "apiserver_flowcontrol_current_inqueue_requests", FLOW, (),
        "Requests that wait in queues.";
    flow_running: Gauge = "apiserver_flowcontrol_current_executing_requests", FLOW, (),
        "Requests that run.";
    flow_seats: Gauge = "apiserver_flowcontrol_current_executing_seats", FLOW, (),
        "Seats that are taken.";
    flow_nominal: Gauge = "apiserver_flowcontrol_nominal_limit_seats", LEVEL, (),
        "Seats of a priority level as configured.";
    flow_lower: Gauge = "apiserver_flowcontrol_lower_limit_seats", LEVEL, (),
        "Seats that a priority level keeps, whatever it lends.";
    flow_upper: Gauge = "apiserver_flowcontrol_upper_limit_seats", LEVEL, (),
        "Seats that a priority level may have, with all that it borrows.";
    flow_limit: Gauge = "apiserver_flowcontrol_current_limit_seats", LEVEL, (),
        "Seats that a priority level has now.";
    tunnels: Gauge = "trireme_tunnels", &["kind"], (),
        "Open tunnels from nodes, and relays to the tunnels at other servers.";
    tunnel_dials: Counter = "trireme_tunnel_dials_total", &["route", "result"], (),
        "Attempts to connect to nodes and pods, by route: tunnel, relay or direct.";
    relay_requests: Counter = "trireme_tunnel_relay_requests_total", &["result"], (),
        "Requests to other servers for a relay to a node's tunnel.";
}

/// How far a request reaches, as labels say it.
pub fn scope(info: &RequestInfo) -> &'static str {
    match (info.is_resource, &*info.name, &*info.namespace) {
        (false, ..) => "",
        (true, "", "") if info.verb != "create" => "cluster",
        (true, "", _) if info.verb != "create" => "namespace",
        _ => "resource",
    }
}
