//! Parameters that make no sense: refused before anything is done, in upstream's words.

use api::field::FieldError;
use api::name;
use api::status::Status;
use api::values::duration;
use apiserver_protocol::error::Outcome;
use apiserver_protocol::request::{Query, is_long_running};
use http::header::CONTENT_TYPE;

use crate::registry::Call;
use crate::registry::call::invalid_options;

const MATCH: &str = "resourceVersionMatch";
const NOT_OLDER: &str = "NotOlderThan";

/// Looks at the parameters of a request.
///
/// # Errors
///
/// If one is no number where it has to be, or some do not go together.
pub fn check(call: &Call<'_>) -> Outcome<()> {
    let (query, verb) = (call.query, &*call.info.verb);
    check_name(&call.info.name)?;
    super::staleness::requested(call)?;
    if verb == "get" && query.flag("export") {
        let message = "the export parameter, deprecated since v1.14, is no longer supported";
        return Err(Status::bad_request(message).into());
    }
    let timeout = query.text("timeout");
    if !timeout.is_empty() && !is_long_running(call.info) {
        duration::parse(timeout).map_err(|error| {
            Status::bad_request(format!(
                "invalid timeout specified in the request URL - {error}"
            ))
        })?;
    }
    let numbers: &[&str] = match verb {
        "list" | "watch" => &["limit", "timeoutSeconds"],
        "deletecollection" => &["limit", "timeoutSeconds", "gracePeriodSeconds"],
        "delete" => &["gracePeriodSeconds"],
        _ => &[],
    };
    for name in numbers {
        query.integer(name)?;
    }
    let (kind, errors) = match verb {
        "list" | "deletecollection" => ("ListOptions", of_list(query)),
        "watch" => ("ListOptions", of_watch(query)),
        "patch" => ("PatchOptions", of_patch(call)),
        _ => return Ok(()),
    };
    match errors.is_empty() {
        true => Ok(()),
        false => Err(invalid_options(kind, &errors)),
    }
}

/// No object has a name that would lead elsewhere in a path.
fn check_name(name: &str) -> Outcome<()> {
    let complaints = name::path_segment(name);
    if complaints.is_empty() {
        return Ok(());
    }
    let message = format!("Name parameter invalid: {name:?}: {}", complaints.join(";"));
    Err(Status::bad_request(message).into())
}

fn forbidden(why: &str) -> FieldError {
    FieldError::forbidden(MATCH, why)
}

fn of_list(query: &Query) -> Vec<FieldError> {
    let mut errors = Vec::new();
    let (matches, version) = (query.text(MATCH), query.text("resourceVersion"));
    if !matches.is_empty() {
        if version.is_empty() {
            let why = "resourceVersionMatch is forbidden unless resourceVersion is provided";
            errors.push(forbidden(why));
        }
        errors.extend(with_token(query));
        if !matches!(matches, "Exact" | NOT_OLDER) {
            let known = ["Exact", NOT_OLDER, ""];
            errors.push(FieldError::not_supported(MATCH, matches, &known));
        }
        if matches == "Exact" && version == "0" {
            let why = "resourceVersionMatch \"exact\" is forbidden for resourceVersion \"0\"";
            errors.push(forbidden(why));
        }
    }
    if query.get("sendInitialEvents").is_some() {
        let why = "sendInitialEvents is forbidden for list";
        errors.push(FieldError::forbidden("sendInitialEvents", why));
    }
    errors
}

fn of_watch(query: &Query) -> Vec<FieldError> {
    let mut errors = Vec::new();
    let matches = query.text(MATCH);
    let sends_initial = query.get("sendInitialEvents").is_some();
    if sends_initial && matches != NOT_OLDER {
        let why = "sendInitialEvents requires setting resourceVersionMatch to NotOlderThan";
        errors.push(forbidden(why));
    }
    if !matches.is_empty() {
        if !sends_initial {
            let why =
                "resourceVersionMatch is forbidden for watch unless sendInitialEvents is provided";
            errors.push(forbidden(why));
        }
        if matches != NOT_OLDER {
            errors.push(FieldError::not_supported(MATCH, matches, &[NOT_OLDER]));
        }
        errors.extend(with_token(query));
    }
    errors
}

fn with_token(query: &Query) -> Option<FieldError> {
    let has_token = !query.text("continue").is_empty();
    has_token.then(|| forbidden("resourceVersionMatch is forbidden when continue is provided"))
}

fn of_patch(call: &Call<'_>) -> Vec<FieldError> {
    let kind = call.headers.get(CONTENT_TYPE);
    let is_apply = kind.is_some_and(|kind| kind.as_bytes().starts_with(b"application/apply-patch"));
    if is_apply || call.query.get("force").is_none() {
        return Vec::new();
    }
    let why = "may not be specified for non-apply patch";
    vec![FieldError::forbidden("force", why)]
}
