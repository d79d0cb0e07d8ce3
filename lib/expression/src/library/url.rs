//! The URL library: `url`, `isURL`, and the parts of a URL.

use std::collections::BTreeMap;

use api::query::pairs;
use api::url::{Url, UrlError};

use super::{Catalog, Opaque, Run};
use crate::cost::Cost;
use crate::error::{Error, Result};
use crate::meter::Meter;
use crate::value::{Entries, List, Value};

/// An absolute URL or an absolute path.
fn parse(text: &str) -> std::result::Result<Url, UrlError> {
    Url::parse_request(text)?;
    Url::parse(text)
}

fn url<'v>(value: &'v Value<'_>) -> Result<&'v Url> {
    match value.opaque() {
        Some(Opaque::Url(url)) => Ok(url),
        _ => Err(Error::no_overload()),
    }
}

/// Malformed pairs are skipped.
fn query<'a>(args: &[Value<'a>], meter: &mut Meter) -> Result<Value<'a>> {
    let mut by_key = BTreeMap::<String, Vec<Value<'a>>>::new();
    let query = url(&args[0])?.query.as_deref().unwrap_or_default();
    meter.allocate(query.len())?;
    for (key, value) in pairs(query) {
        meter.allocate(128)?;
        by_key.entry(key).or_default().push(value.into());
    }
    let mut entries = Entries::default();
    for (key, values) in by_key {
        entries.insert(key.into(), List::build(values)?, meter)?;
    }
    Ok(entries.into())
}

pub(super) fn declare(c: &mut Catalog) {
    c.global(
        "url",
        "string -> URL",
        Cost::Transform,
        |a, _| match parse(a[0].text()?) {
            Ok(url) => Ok(Opaque::Url(Box::new(url)).into()),
            Err(error) => Err(Error::Failed(format!(
                "URL parse error during conversion from string: {error}"
            ))),
        },
    );
    c.global("isURL", "string -> bool", Cost::One, |a, meter| {
        meter.spend(a[0].byte_len())?;
        Ok(Url::parse_request(a[0].text()?).is_ok().into())
    });
    let parts: [(_, Run); 5] = [
        ("getScheme", |a, _| Ok(url(&a[0])?.scheme.clone().into())),
        ("getHost", |a, _| Ok(url(&a[0])?.host.clone().into())),
        ("getHostname", |a, _| {
            Ok(url(&a[0])?.host_and_port().0.to_string().into())
        }),
        ("getPort", |a, _| {
            Ok(url(&a[0])?.host_and_port().1.to_string().into())
        }),
        ("getEscapedPath", |a, _| Ok(url(&a[0])?.path.clone().into())),
    ];
    for (name, run) in parts {
        c.member(name, "URL -> string", Cost::One, run);
    }
    c.member(
        "getQuery",
        "URL -> map(string, list(string))",
        Cost::One,
        query,
    );
}
