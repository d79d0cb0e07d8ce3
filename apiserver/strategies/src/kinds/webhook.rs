//! Where webhooks are: a URL, or a service of the cluster.

use api::field::FieldError;
use api::name;
use api::url::Url;

use crate::validation::{At, Errors};

const FORM: &str = "; desired format: https://host[/path]";

/// A client configuration: exactly one of `url` and `service`.
pub fn client_config(errors: &mut Errors, at: At<'_>) {
    let (url, service) = (at.get("url"), at.get("service"));
    if url.is_set() == service.is_set() {
        errors.required(at, "exactly one of url or service is required");
    } else if url.is_set() {
        check_url(errors, url);
    } else {
        check_service(errors, service);
    }
}

fn check_url(errors: &mut Errors, at: At<'_>) {
    let url = match Url::parse(at.str()) {
        Ok(url) => url,
        Err(why) => return errors.required(at, format!("url must be a valid URL: {why}{FORM}")),
    };
    if url.scheme != "https" {
        let detail = format!("'https' is the only allowed URL scheme{FORM}");
        errors.invalid_value(at, &*url.scheme, detail);
    }
    if url.host.is_empty() {
        errors.invalid_value(at, &*url.host, format!("host must be specified{FORM}"));
    }
    if let Some(user) = url.user.as_deref() {
        let detail = "user information is not permitted in the URL";
        errors.invalid_value(at, user, detail);
    }
    if !url.fragment.is_empty() {
        let detail = "fragments are not permitted in the URL";
        errors.invalid_value(at, &*url.fragment, detail);
    }
    if url.has_query() {
        let detail = "query parameters are not permitted in the URL";
        errors.invalid_value(at, url.query.as_deref().unwrap_or_default(), detail);
    }
}

/// Upstream mistakes name and namespace for each other here.
fn check_service(errors: &mut Errors, at: At<'_>) {
    for (told, looked_at) in [("name", "namespace"), ("namespace", "name")] {
        if at.get(looked_at).is_empty() {
            let path = errors.path(at.get(told));
            errors.push(FieldError::required(path, ""));
        }
    }
    let port = at.get("port");
    for complaint in name::port_number(port.int()) {
        errors.invalid(port, format!("port is not valid: {complaint}"));
    }
    let path = at.get("path");
    if !["", "/"].contains(&path.str()) {
        check_path(errors, path);
    }
}

fn check_path(errors: &mut Errors, at: At<'_>) {
    let path = at.str();
    if path == "//" {
        return errors.invalid(at, "segment[0] may not be empty");
    }
    if !path.starts_with('/') {
        errors.invalid(at, "must start with a '/'");
    }
    let mut letters = path.chars();
    letters.next();
    let rest = letters.as_str();
    let steps = rest.strip_suffix('/').unwrap_or(rest).split('/');
    for (index, step) in steps.enumerate() {
        if step.is_empty() {
            errors.invalid(at, format!("segment[{index}] may not be empty"));
            continue;
        }
        for complaint in name::dns_1123_subdomain(step) {
            errors.invalid(at, format!("segment[{index}]: {complaint}"));
        }
    }
}

/// Versions of what is sent to a webhook: at least one must be known.
pub fn review_versions(errors: &mut Errors, list: At<'_>, needs_known: bool) {
    let mut seen = std::collections::HashSet::new();
    for version in list.items() {
        if !seen.insert(version.str()) {
            errors.invalid(version, "duplicate version");
            continue;
        }
        errors.names(version, name::dns_1035_label);
    }
    if needs_known && !has_known_version(list) {
        errors.invalid(list, "must include at least one of v1, v1beta1");
    }
}

/// Whether a list of versions has one that is known.
pub fn has_known_version(list: At<'_>) -> bool {
    ["v1", "v1beta1"]
        .iter()
        .any(|version| list.contains(version))
}

#[cfg(test)]
mod tests {
    use api::doc::Doc;

    use super::*;

    #[test]
    fn configurations_are_judged_as_upstream_does() {
        for (config, want) in [
            (r#"{"url":"https://a.b/c"}"#, vec![]),
            (
                "{}",
                vec!["Required value: exactly one of url or service is required"],
            ),
            (
                r#"{"url":"http://u:p@a?x#y"}"#,
                vec![
                    r#"Invalid value: "http": 'https' is the only allowed URL scheme; desired format: https://host[/path]"#,
                    r#"Invalid value: "u:p": user information is not permitted in the URL"#,
                    r#"Invalid value: "y": fragments are not permitted in the URL"#,
                    r#"Invalid value: "x": query parameters are not permitted in the URL"#,
                ],
            ),
            (
                r#"{"url":"https://a:b"}"#,
                vec![
                    r#"Required value: url must be a valid URL: parse "https://a:b": invalid port ":b" after host; desired format: https://host[/path]"#,
                ],
            ),
            (
                r#"{"service":{"name":"a","namespace":"b","port":443,"path":"/x/y/"}}"#,
                vec![],
            ),
            (
                r#"{"service":{"name":"a","port":0,"path":"x//y"}}"#,
                vec![
                    "Required value",
                    "Invalid value: 0: port is not valid: must be between 1 and 65535, inclusive",
                    r#"Invalid value: "x//y": must start with a '/'"#,
                    r#"Invalid value: "x//y": segment[0] may not be empty"#,
                    r#"Invalid value: "x//y": segment[1] may not be empty"#,
                ],
            ),
        ] {
            let doc = Doc::literal(config);
            let mut errors = Errors::default();
            client_config(&mut errors, At::root(&doc));
            let found: Vec<String> = errors.into_vec().iter().map(FieldError::body).collect();
            assert_eq!(found, want, "{config}");
        }
    }
}
