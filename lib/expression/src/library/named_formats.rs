//! `format.named` and `validate`: Kubernetes' validations of names and other strings.

use api::name;
use api::structural::formats::accepts;
use api::url::Url;

use super::{Catalog, Opaque, Run};
use crate::cost::Cost;
use crate::error::{Error, Result};
use crate::meter::Meter;
use crate::value::{List, Value};

pub(super) struct Format {
    /// The function that returns it; its name follows `format.`.
    function: &'static str,
    constant: Run,
    /// The length of the regular expression that upstream prices it as.
    pub(super) pattern_size: u64,
    problems: fn(&str) -> Vec<String>,
}

const fn row<const AT: usize>(
    function: &'static str,
    pattern_size: u64,
    problems: fn(&str) -> Vec<String>,
) -> Format {
    Format {
        function,
        constant: |_, _| Ok(Opaque::Format(AT).into()),
        pattern_size,
        problems,
    }
}

pub(super) const FORMATS: [Format; 13] = [
    row::<0>("format.dns1123Label", 30, name::dns_1123_label),
    row::<1>("format.dns1123Subdomain", 60, name::dns_1123_subdomain),
    row::<2>("format.dns1035Label", 30, name::dns_1035_label),
    row::<3>("format.qualifiedName", 60, name::label_key),
    row::<4>("format.dns1123LabelPrefix", 30, |text| {
        name::dns_1123_label(&completed(text))
    }),
    row::<5>("format.dns1123SubdomainPrefix", 60, |text| {
        name::dns_1123_subdomain(&completed(text))
    }),
    row::<6>("format.dns1035LabelPrefix", 30, |text| {
        name::dns_1035_label(&completed(text))
    }),
    row::<7>("format.labelValue", 40, name::label_value),
    row::<8>("format.uri", 1103, |text| {
        Vec::from_iter(
            Url::parse_request(text)
                .err()
                .map(|error| error.to_string()),
        )
    }),
    row::<9>("format.uuid", 70, |text| {
        unless(accepts("uuid", text), "does not match the UUID format")
    }),
    row::<10>("format.byte", 84, |text| {
        unless(accepts("byte", text), "invalid base64")
    }),
    row::<11>("format.date", 71, |text| {
        unless(accepts("date", text), "invalid date")
    }),
    row::<12>("format.datetime", 71, |text| {
        unless(accepts("datetime", text), "invalid datetime")
    }),
];

fn unless(is_valid: bool, problem: &str) -> Vec<String> {
    if is_valid {
        Vec::new()
    } else {
        vec![problem.to_string()]
    }
}

/// A prefix may end in a dash. Upstream replaces it and the byte before it with a letter.
fn completed(prefix: &str) -> String {
    match prefix.len() > 1 && prefix.ends_with('-') {
        true => format!(
            "{}a",
            &prefix[..prefix.ceil_char_boundary(prefix.len() - 2)]
        ),
        false => prefix.to_string(),
    }
}

pub(super) fn declare(c: &mut Catalog) {
    for format in FORMATS {
        c.global(
            format.function,
            "-> NamedFormat",
            Cost::One,
            format.constant,
        );
    }
    c.global(
        "format.named",
        "string -> optional(NamedFormat)",
        Cost::One,
        |a, _| {
            let at = FORMATS
                .iter()
                .position(|format| format.function.strip_prefix("format.") == a[0].as_str());
            Ok(Value::optional(at.map(|at| Opaque::Format(at).into())))
        },
    );
    c.member(
        "validate",
        "NamedFormat, string -> optional(list(string))",
        Cost::Validate,
        validate,
    );
}

fn validate<'a>(args: &[Value<'a>], meter: &mut Meter) -> Result<Value<'a>> {
    let Some(Opaque::Format(at)) = args[0].opaque() else {
        return Err(Error::no_overload());
    };
    let problems = (FORMATS[*at].problems)(args[1].text()?);
    if problems.is_empty() {
        return Ok(Value::Optional(None));
    }
    List::collect(problems.into_iter().map(Value::from), meter)
        .map(|list| Value::optional(Some(list)))
}
