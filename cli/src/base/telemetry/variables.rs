//! Reads `OTEL_*` variables as OpenTelemetry specifies: an empty one is unset, and an invalid one is a warning.

use std::collections::BTreeMap;
use std::num::NonZeroU32;
use std::time::Duration;

use percent_encoding::percent_decode_str;

#[derive(Default)]
pub(super) struct Variables {
    values: BTreeMap<String, String>,
    /// They never quote a value, which may be a credential.
    pub(super) warnings: Vec<String>,
}

impl Variables {
    pub(super) fn new(environment: impl IntoIterator<Item = (String, String)>) -> Self {
        Self {
            values: environment.into_iter().collect(),
            warnings: Vec::new(),
        }
    }

    pub(super) fn text(&self, name: &str) -> Option<&str> {
        Some(self.values.get(name)?.trim()).filter(|value| !value.is_empty())
    }

    /// The name of an exporter's option: that for traces if it is set, or else that for all signals.
    pub(super) fn otlp(&self, option: &str) -> String {
        let specific = format!("OTEL_EXPORTER_OTLP_TRACES_{option}");
        match self.text(&specific) {
            Some(_) => specific,
            None => format!("OTEL_EXPORTER_OTLP_{option}"),
        }
    }

    pub(super) fn parse<T>(
        &mut self,
        name: &str,
        expected: &str,
        parse: impl FnOnce(&str) -> Option<T>,
    ) -> Option<T> {
        let value = parse(self.text(name)?);
        if value.is_none() {
            self.warnings
                .push(format!("{name} is ignored: expected {expected}"));
        }
        value
    }

    pub(super) fn one_of<T: Copy>(&mut self, name: &str, choices: &[(&str, T)]) -> Option<T> {
        let expected = Vec::from_iter(choices.iter().map(|choice| choice.0)).join(" or ");
        self.parse(name, &expected, |text| {
            Some(
                choices
                    .iter()
                    .find(|choice| choice.0.eq_ignore_ascii_case(text))?
                    .1,
            )
        })
    }

    pub(super) fn flag(&mut self, name: &str) -> Option<bool> {
        self.one_of(name, &[("true", true), ("false", false)])
    }

    pub(super) fn number(&mut self, name: &str, default: u32) -> u32 {
        let number = self.parse(name, "a positive integer", |text| text.parse().ok());
        number.map_or(default, NonZeroU32::get)
    }

    pub(super) fn millis(&mut self, name: &str, default: u32) -> Duration {
        Duration::from_millis(self.number(name, default).into())
    }

    /// A list of `KEY=VALUE` with percent-encoded values. One invalid item discards all.
    pub(super) fn pairs<T>(
        &mut self,
        name: &str,
        convert: impl Fn(&str, &str) -> Option<T>,
    ) -> Vec<T> {
        let pair = |item: &str| {
            let (key, value) = item
                .trim()
                .split_once('=')
                .filter(|(key, _)| !key.is_empty())?;
            let value = percent_decode_str(value.trim()).decode_utf8().ok()?;
            convert(key.trim(), &value)
        };
        let all = |text: &str| {
            text.split_terminator(',')
                .map(pair)
                .collect::<Option<Vec<T>>>()
        };
        self.parse(name, "KEY=VALUE,...", all).unwrap_or_default()
    }
}
