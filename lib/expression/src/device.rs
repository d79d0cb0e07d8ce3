//! Device selectors of Dynamic Resource Allocation.

use std::collections::BTreeMap;

use crate::declared::Declared;
use crate::environment::{Environment, Mode};
use crate::library::{Amount, Opaque, Semver};
use crate::program::Program;
use crate::scope::Scope;
use crate::types::Type;
use crate::value::{Entries, Value};

/// The most attributes and capacities of a device.
const MAX_ENTRIES: u64 = 32;

/// A compiled selector.
#[derive(Debug, Clone)]
pub struct DeviceSelector(Program);

/// The outcome of a selector for one device.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Selection {
    /// Whether it is selected. Using an attribute that the device lacks is an error.
    pub verdict: Result<bool, String>,
    /// The steps that it took, each about the visit of one value.
    pub work: u64,
}

/// A device as selectors see it. A name without a domain is in that of the driver.
#[derive(Debug, Clone, Default)]
pub struct Device<'a> {
    /// The name of its driver.
    pub driver: &'a str,
    /// `allowMultipleAllocations`
    pub is_shareable: bool,
    /// Names and values.
    pub attributes: Vec<(&'a str, Attribute<'a>)>,
    /// Names and quantities.
    pub capacity: Vec<(&'a str, &'a str)>,
}

/// The value of a device's attribute.
#[derive(Debug, Clone, Copy)]
pub enum Attribute<'a> {
    /// `bool`
    Bool(bool),
    /// `int`
    Int(i64),
    /// `string`
    String(&'a str),
    /// `version`, a semantic version.
    Version(&'a str),
}

fn declared() -> Declared {
    let by_domain = |value| Declared::map(63, Declared::map(32, value, MAX_ENTRIES), MAX_ENTRIES);
    let fields = [
        ("driver", Declared::new(Type::String, 63)),
        ("allowMultipleAllocations", Declared::new(Type::Bool, 1)),
        ("attributes", by_domain(Declared::new(Type::Any, 64))),
        (
            "capacity",
            by_domain(Declared::new(Type::Opaque("kubernetes.Quantity"), 0)),
        ),
    ];
    Declared::object("kubernetes.DRADevice", fields)
}

impl DeviceSelector {
    /// Compiles a selector.
    ///
    /// # Errors
    ///
    /// If it does not compile, or its result cannot be a `bool`.
    pub fn compile(mode: Mode, text: &str) -> Result<Self, String> {
        let program = Environment::for_device(mode, declared()).compile(text);
        let program = program.map_err(|error| error.to_string())?;
        match program.output() {
            Type::Bool | Type::Any => Ok(Self(program)),
            other => Err(format!(
                "must evaluate to bool or the unknown type, not {other}"
            )),
        }
    }

    /// The estimated worst-case cost.
    pub fn max_cost(&self) -> u64 {
        self.0.max_cost()
    }

    /// Evaluates it for a device.
    pub fn matches(&self, device: &Device<'_>) -> Selection {
        let mut scope = Scope::new();
        let verdict = device.value().and_then(|device| {
            scope.bind("device", device);
            let value = self
                .0
                .evaluate(&mut scope)
                .result
                .map_err(|error| error.to_string())?;
            let found = value.head();
            (value.as_bool())
                .ok_or_else(|| format!("CEL result of type {found} could not be converted to bool"))
        });
        let work = scope.meter.steps as u64;
        Selection { verdict, work }
    }
}

impl<'a> Device<'a> {
    fn value(&self) -> Result<Value<'a>, String> {
        let attributes = self.by_domain("attribute", &self.attributes, |attribute| {
            Ok(match attribute {
                Attribute::Bool(value) => value.into(),
                Attribute::Int(value) => value.into(),
                Attribute::String(text) => text.into(),
                Attribute::Version(text) => {
                    let version = Semver::parse(text)
                        .map_err(|error| format!("parse semantic version: {error}"));
                    Opaque::Semver(version?).into()
                }
            })
        })?;
        let capacity = self.by_domain("capacity", &self.capacity, |text| {
            let amount = Amount::parse(text).map_err(|error| error.to_string())?;
            Ok(Opaque::Quantity(amount).into())
        })?;
        let mut fields = Entries::default();
        fields.set("driver".into(), self.driver.into());
        fields.set("allowMultipleAllocations".into(), self.is_shareable.into());
        fields.set("attributes".into(), attributes);
        fields.set("capacity".into(), capacity);
        Ok(fields.into())
    }

    /// A map of maps in which an unknown domain is empty.
    fn by_domain<T: Copy>(
        &self,
        what: &str,
        entries: &[(&'a str, T)],
        convert: impl Fn(T) -> Result<Value<'a>, String>,
    ) -> Result<Value<'a>, String> {
        let mut domains = BTreeMap::<&str, Entries<'a>>::new();
        for &(name, value) in entries {
            let value = convert(value).map_err(|error| format!("{what} {name}: {error}"))?;
            let (domain, id) = name.split_once('/').unwrap_or((self.driver, name));
            domains.entry(domain).or_default().set(id.into(), value);
        }
        let mut all = Entries::default();
        all.fallback = Some(Entries::default().into());
        for (domain, entries) in domains {
            all.set(domain.into(), entries.into());
        }
        Ok(all.into())
    }
}
