//! Quantities.

use std::cmp::Ordering;

use api::values::Quantity;
use api::values::quantity::ParseError;

use super::{Catalog, Opaque};
use crate::cost::Cost;
use crate::error::{Error, Result};
use crate::value::Value;

const NANO: i128 = 1_000_000_000;

/// A quantity, with the representation that upstream would give it: `1000m` is no integer there.
#[derive(Clone, Copy)]
pub struct Amount {
    nanos: i128,
    /// The power of ten of its 64-bit form; none if upstream holds it as a big decimal.
    scale: Option<i32>,
}

impl PartialEq for Amount {
    fn eq(&self, other: &Self) -> bool {
        self.nanos == other.nanos
    }
}

impl Amount {
    pub(crate) fn parse(text: &str) -> Result<Self, ParseError> {
        let nanos = Quantity::parse(text)?.nanos();
        let scale = scale_of(text);
        Ok(Self { nanos, scale })
    }

    /// The 64-bit number and its scale.
    fn scaled(self) -> Option<(i64, i32)> {
        let scale = self.scale?;
        let unit = 10_i128.checked_pow(u32::try_from(scale.checked_add(9)?).ok()?)?;
        Some(((self.nanos / unit).try_into().ok()?, scale))
    }

    fn integer(self) -> Option<i64> {
        self.scale.filter(|scale| *scale >= 0)?;
        (self.nanos / NANO).try_into().ok()
    }

    fn approximate(self) -> f64 {
        let (base, scale) = self
            .scaled()
            .map_or((self.nanos as f64, -9), |(base, scale)| {
                (base as f64, scale)
            });
        let power = 10_f64.powi(scale.abs());
        base * if scale < 0 { 1.0 / power } else { power }
    }

    fn plus(self, other: Self) -> Self {
        let scale =
            self.scale
                .zip(other.scale)
                .map(|(left, right)| match (self.nanos, other.nanos) {
                    (_, 0) => left,
                    (0, _) => right,
                    _ => left.min(right),
                });
        let nanos = self.nanos.saturating_add(other.nanos);
        let scale = Self { nanos, scale }.scaled().map(|(_, scale)| scale);
        Self { nanos, scale }
    }
}

/// The scale of a valid quantity that is short enough for 64 bits.
fn scale_of(text: &str) -> Option<i32> {
    let text = text.trim_start_matches(['+', '-']);
    let (number, suffix) = text.split_at(text.find(char::is_alphabetic).unwrap_or(text.len()));
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    let whole = whole.trim_start_matches('0').len().max(1);
    if let Some(letter) = suffix.strip_suffix('i') {
        let bits = 10 * (1 + "KMGTPE".find(letter)?);
        return (fraction.is_empty() && whole + bits * 3 / 10 <= 14).then_some(0);
    }
    let exponent = match suffix.len() {
        0 => 0,
        1 => 3 * i32::try_from("num kMGTPE".find(suffix)?).ok()? - 9,
        _ => suffix[1..].parse().ok()?,
    };
    let scale = exponent.checked_sub(fraction.len().try_into().ok()?)?;
    (whole + fraction.len() <= 18 && scale >= -9).then_some(scale)
}

fn amount(value: &Value<'_>) -> Result<Amount> {
    match (value, value.opaque()) {
        (_, Some(Opaque::Quantity(amount))) => Ok(*amount),
        (Value::Int(units), _) => Ok(Amount {
            nanos: i128::from(*units) * NANO,
            scale: Some(0),
        }),
        _ => Err(Error::no_overload()),
    }
}

fn order(args: &[Value<'_>]) -> Result<Ordering> {
    Ok(amount(&args[0])?.nanos.cmp(&amount(&args[1])?.nanos))
}

pub(super) fn declare(c: &mut Catalog) {
    c.global("quantity", "string -> Quantity", Cost::Parse(1), |a, _| {
        Ok(Opaque::Quantity(Amount::parse(a[0].text()?).map_err(Error::new)?).into())
    });
    c.global("isQuantity", "string -> bool", Cost::Parse(1), |a, _| {
        Ok(Amount::parse(a[0].text()?).is_ok().into())
    });
    c.global("sign", "Quantity -> int", Cost::One, |a, _| {
        Ok(Value::Int(amount(&a[0])?.nanos.signum() as i64))
    });
    let test = "Quantity, Quantity -> bool";
    c.member("isGreaterThan", test, Cost::One, |a, _| {
        Ok(order(a)?.is_gt().into())
    });
    c.member("isLessThan", test, Cost::One, |a, _| {
        Ok(order(a)?.is_lt().into())
    });
    c.member(
        "compareTo",
        "Quantity, Quantity -> int",
        Cost::One,
        |a, _| Ok(Value::Int(order(a)? as i64)),
    );
    c.member(
        "asApproximateFloat",
        "Quantity -> double",
        Cost::One,
        |a, _| Ok(Value::Double(amount(&a[0])?.approximate())),
    );
    c.member("isInteger", "Quantity -> bool", Cost::One, |a, _| {
        Ok(amount(&a[0])?.integer().is_some().into())
    });
    c.member("asInteger", "Quantity -> int", Cost::One, |a, _| {
        let integer = amount(&a[0])?.integer().map(Value::Int);
        integer.ok_or_else(|| Error::new("cannot convert value to integer"))
    });
    for signature in [
        "Quantity, Quantity -> Quantity",
        "Quantity, int -> Quantity",
    ] {
        c.member("add", signature, Cost::One, |a, _| {
            Ok(Opaque::Quantity(amount(&a[0])?.plus(amount(&a[1])?)).into())
        });
        c.member("sub", signature, Cost::One, |a, _| {
            let mut negated = amount(&a[1])?;
            negated.nanos = negated.nanos.saturating_neg();
            Ok(Opaque::Quantity(amount(&a[0])?.plus(negated)).into())
        });
    }
}
