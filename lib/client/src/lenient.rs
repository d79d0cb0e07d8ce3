//! Repairs JSON that the API accepts and Rust's types do not. It runs only after plain decoding failed.
//!
//! - Go writes the zero value of a time or a list as null, also where the schema wants a value.
//! - RFC 3339 has later times than `jiff::Timestamp`: they become the last one that it has.
//! - Free-form fields may nest deeper, and hold larger numbers, than serde_json reads: those parts
//!   are dropped. They may also have a key that serde_json reserves, which loses its `$`.

use jiff::Timestamp;
use kube::Api;
use kube::api::ListParams;
use kube::core::{ObjectList, Request};
use serde::de::DeserializeOwned;
use serde_json::{Result, Value};

/// The one time that types demand, and what null stands for there.
const DEMANDED: (&str, &str) = ("lastTransitionTime", "0001-01-01T00:00:00Z");
/// Below serde_json's limit of 128, and far above any built-in type.
const DEPTH_MAX: usize = 100;
/// serde_json reads no `Value` whose first key is this, unless the key's value is a string of JSON.
const RESERVED_KEY: &[u8] = br#""$serde_json::private::RawValue""#;
/// Maps whose keys and values are the user's text, whatever they look like.
const FREE_TEXT: [&str; 5] = ["annotations", "labels", "data", "matchLabels", "parameters"];

/// As `Api::list`, so that one such object does not fail the whole list.
///
/// # Errors
///
/// Those of the request, or that an object cannot be read even when repaired.
pub async fn list<K>(api: &Api<K>, params: &ListParams) -> kube::Result<ObjectList<K>>
where
    K: kube::Resource + Clone + DeserializeOwned,
{
    let request = Request::new(api.resource_url()).list(params);
    let request = request.map_err(kube::Error::BuildRequest)?;
    send(&api.clone().into_client(), request).await
}

/// As `Client::request`, with repairs.
pub(crate) async fn send<T: DeserializeOwned>(
    client: &kube::Client,
    request: http::Request<Vec<u8>>,
) -> kube::Result<T> {
    let text = client.request_text(request).await?;
    let decoded = serde_json::from_str(&text);
    let decoded = decoded.or_else(|_| crate::from_value(repaired(text.as_bytes())?));
    decoded.map_err(kube::Error::SerdeError)
}

/// Parses and repairs an event or a list.
pub(crate) fn repaired(bytes: &[u8]) -> Result<Value> {
    let mut value = crate::from_slice(&pruned(bytes))?;
    repair(&mut value, false);
    Ok(value)
}

fn repair(value: &mut Value, is_time: bool) {
    match value {
        Value::Object(fields) => {
            if let Some(time @ Value::Null) = fields.get_mut(DEMANDED.0) {
                *time = DEMANDED.1.into();
            }
            fields.retain(|_, field| !field.is_null());
            for (name, field) in fields {
                if !FREE_TEXT.contains(&name.as_str()) {
                    repair(field, is_time || holds_times(name));
                }
            }
        }
        Value::Array(items) => items.iter_mut().for_each(|item| repair(item, is_time)),
        Value::String(text) if is_time => {
            if let Some(nearest) = nearest_time(text) {
                *text = nearest;
            }
        }
        _ => {}
    }
}

/// Whether a field of a built-in type is a time, or a map of times.
fn holds_times(field: &str) -> bool {
    let mut suffixes = ["Time", "Timestamp", "At"].into_iter();
    suffixes.any(|suffix| field.ends_with(suffix))
        || matches!(
            field,
            "time" | "timeAdded" | "notBefore" | "notAfter" | "disruptedPods"
        )
}

/// The replacement of a time that is out of range; none for any other text.
fn nearest_time(text: &str) -> Option<String> {
    if text.parse::<Timestamp>().is_ok() {
        return None;
    }
    // A time zone offset moves a time into the years -1 and 10000, which Go writes like this.
    match text.split_once('-')? {
        ("9999" | "10000", _) => Some(Timestamp::MAX.strftime("%FT%TZ").to_string()),
        ("", _) => Some(DEMANDED.1.to_string()),
        _ => None,
    }
}

/// JSON with null in place of values that nest too deeply and of numbers beyond `f64`, and without [`RESERVED_KEY`].
fn pruned(bytes: &[u8]) -> Vec<u8> {
    let mut out = Vec::with_capacity(bytes.len());
    let (mut rest, mut depth) = (bytes, 0_usize);
    while let Some(first) = rest.first() {
        let (token, after) = rest.split_at(token_length(rest));
        rest = after;
        depth += usize::from(matches!(first, b'[' | b'{'));
        match first {
            b'[' | b'{' if depth == DEPTH_MAX + 1 => out.extend_from_slice(b"null"),
            _ if depth > DEPTH_MAX => {}
            b'-' | b'0'..=b'9' if is_infinite(token) => out.extend_from_slice(b"null"),
            b'"' if token == RESERVED_KEY && rest.trim_ascii_start().starts_with(b":") => {
                out.extend(token.iter().filter(|byte| **byte != b'$'));
            }
            _ => out.extend_from_slice(token),
        }
        depth = depth.saturating_sub(usize::from(matches!(first, b']' | b'}')));
    }
    out
}

/// The length of the string or number that `bytes` begins with; 1 for anything else.
fn token_length(bytes: &[u8]) -> usize {
    match bytes.first() {
        Some(b'"') => {
            let mut is_escaped = false;
            let end = bytes[1..].iter().position(|byte| {
                let is_end = *byte == b'"' && !is_escaped;
                is_escaped = *byte == b'\\' && !is_escaped;
                is_end
            });
            end.map_or(bytes.len(), |end| end + 2)
        }
        Some(b'-' | b'0'..=b'9') => {
            let is_numeric = |byte: &&u8| byte.is_ascii_digit() || b"+-.eE".contains(byte);
            bytes.iter().take_while(is_numeric).count()
        }
        _ => 1,
    }
}

fn is_infinite(number: &[u8]) -> bool {
    let number = String::from_utf8_lossy(number).parse();
    number.is_ok_and(f64::is_infinite)
}

#[cfg(test)]
mod tests {
    use api::schema::{Shape, Type};
    use k8s_openapi::api::core::v1::Service;
    use serde_json::json;

    use super::*;

    #[test]
    fn what_go_writes_for_nothing_is_nothing() {
        assert_eq!(repaired(br#"{"drivers":null}"#).unwrap(), json!({}));
        let service = br#"{"metadata":{"name":"s"},"status":{"conditions":[
            {"type":"t","status":"True","lastTransitionTime":null,"reason":"r","message":""}]}}"#;
        let service: Service = crate::from_value(repaired(service).unwrap()).unwrap();
        let conditions = service.status.unwrap().conditions.unwrap();
        assert_eq!(conditions[0].last_transition_time.0.to_string(), DEMANDED.1);
    }

    #[test]
    fn only_times_that_are_out_of_range_change() {
        let (late, last) = ("9999-12-31T23:59:59Z", "9999-12-30T22:00:00Z");
        let object = |time: &str, early: &str| {
            json!({"annotations": {"endsAt": late}, "env": [{"value": late}], "startTime": early,
                   "renewTime": time, "disruptedPods": {"p": time}, "time": "2026-01-01T00:00:00Z"})
        };
        for time in [late, "10000-01-01T22:59:59.000000Z"] {
            let text = object(time, "-001-12-31T01:00:00Z").to_string();
            assert_eq!(repaired(text.as_bytes()).unwrap(), object(last, DEMANDED.1));
        }
    }

    #[test]
    fn deep_values_and_infinite_numbers_are_dropped() {
        let deep = format!("{}\"]\"{}", "[".repeat(900), "]".repeat(900));
        let text = format!(r#"{{"a":"[\\\"1e999","b":{deep},"c":-1e999,"d":[1.5,true]}}"#);
        let value = repaired(text.as_bytes()).unwrap();
        assert_eq!(value["a"], "[\\\"1e999");
        assert_eq!(value["b"].to_string().matches('[').count(), DEPTH_MAX - 1);
        assert_eq!((value.get("c"), &value["d"]), (None, &json!([1.5, true])));
    }

    #[test]
    fn the_reserved_key_is_renamed() {
        let key = "$serde_json::private::RawValue";
        let text = format!(r#"{{"{key}":1,"b":"{key}"}}"#);
        let expected = json!({"serde_json::private::RawValue": 1, "b": key});
        assert_eq!(repaired(text.as_bytes()).unwrap(), expected);
    }

    #[test]
    fn every_time_of_the_schema_is_known() {
        fn visit(shape: &Shape, field: &str, seen: &mut Vec<*const Type>, times: &mut usize) {
            match shape {
                Shape::Time | Shape::MicroTime => {
                    assert!(holds_times(field), "{field}");
                    *times += 1;
                }
                Shape::List(list) => visit(&list.item, field, seen, times),
                Shape::Map(map) => visit(&map.item, field, seen, times),
                Shape::Struct(inner) => visit_type(inner, seen, times),
                _ => {}
            }
        }
        fn visit_type(of: &Type, seen: &mut Vec<*const Type>, times: &mut usize) {
            if !seen.contains(&std::ptr::from_ref(of)) {
                seen.push(of);
                for field in of.fields.iter() {
                    visit(&field.shape, &field.name, seen, times);
                }
            }
        }
        let (mut seen, mut times) = (Vec::new(), 0);
        for kind in api::schema::kinds() {
            visit_type(kind.schema, &mut seen, &mut times);
        }
        assert!(times > 50, "{times}");
    }
}
