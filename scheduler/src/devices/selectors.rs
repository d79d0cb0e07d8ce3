//! The CEL selectors of classes and requests, with their results cached for each revision of a slice.

use std::collections::HashMap;
use std::fmt;
use std::num::NonZeroUsize;
use std::sync::Mutex;

use expression::{Attribute, Device, DeviceSelector, Mode, Selection};
use k8s_openapi::api::resource::v1::{DeviceAttribute, ResourceClaim};
use lru::LruCache;
use seams::lock;

use super::allocate::Stuck;
use super::stock::Candidate;
use super::want::{Want, key};
use crate::views::name;

/// The number of compiled expressions that are kept.
const COMPILED_MAX: NonZeroUsize = NonZeroUsize::new(256).expect("not zero");

/// The number of expressions whose results are kept for one slice.
const RESULTS_MAX: usize = 16;

/// Errors are cached too, and an expression can make them long.
const ERROR_BYTES_MAX: usize = 512;

/// The steps of an evaluation that count as one step of the search.
const WORK_PER_STEP: u64 = 500;

pub(super) struct Selectors(Mutex<Caches>);

struct Caches {
    compiled: LruCache<String, Result<Compiled, String>>,
    /// The number of compilations so far.
    count: u64,
    /// By the name of the slice, the number of the compilation, and the name of the device.
    results: HashMap<String, HashMap<u64, HashMap<String, Selection>>>,
}

/// A selector and the number of its compilation.
type Compiled = (DeviceSelector, u64);

impl Default for Selectors {
    fn default() -> Self {
        Self(Mutex::new(Caches {
            compiled: LruCache::sparse(COMPILED_MAX),
            count: 0,
            results: HashMap::new(),
        }))
    }
}

impl fmt::Debug for Selectors {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_struct("Selectors").finish_non_exhaustive()
    }
}

impl Selectors {
    /// Drops the results for a slice that has changed or is gone.
    pub(super) fn forget(&self, slice: &str) {
        lock(&self.0).results.remove(slice);
    }

    /// Removes the devices that a selector rejects from a request's choice, and notes those for which
    /// one fails. Cached results take as many of the `steps` as new ones.
    pub(super) fn narrow(
        &self,
        claim: &ResourceClaim,
        want: &mut Want<'_>,
        candidates: &[Candidate<'_>],
        steps: &mut u64,
    ) -> Result<(), Stuck> {
        let of_class = want
            .class_selectors
            .iter()
            .enumerate()
            .map(|one| (true, one));
        let own = want.selectors.iter().enumerate().map(|one| (false, one));
        for (is_of_class, (number, selector)) in of_class.chain(own) {
            if want.among.is_empty() {
                break;
            }
            let failure = |phase: &str, error: &str| {
                let owner = match is_of_class {
                    true => format!("class {}", want.class),
                    false => format!("claim {}", key(claim)),
                };
                format!("{owner}: selector #{number}: CEL {phase} error: {error}")
            };
            let mut caches = lock(&self.0);
            let text = selector.cel.as_ref().map(|cel| &cel.expression);
            let compiled = caches.compile(text.unwrap_or(&String::new()));
            let compiled = compiled.map_err(|error| Stuck::Failed(failure("compile", &error)))?;
            let mut kept = Vec::new();
            for &at in &want.among {
                if want.failures.contains_key(&at) {
                    kept.push(at);
                    continue;
                }
                let Selection { verdict, work } = caches.select(&compiled, &candidates[at]);
                *steps = steps
                    .checked_sub(1 + work / WORK_PER_STEP)
                    .ok_or(Stuck::Late)?;
                match verdict {
                    Ok(false) => continue,
                    Ok(true) => {}
                    Err(error) if want.is_all => {
                        return Err(Stuck::Failed(failure("runtime", &error)));
                    }
                    Err(error) => drop(want.failures.insert(at, failure("runtime", &error))),
                }
                kept.push(at);
            }
            want.among = kept;
        }
        Ok(())
    }
}

impl Caches {
    fn compile(&mut self, text: &String) -> Result<Compiled, String> {
        if let Some(compiled) = self.compiled.get_mut(text) {
            return compiled.clone();
        }
        self.count += 1;
        let compiled = DeviceSelector::compile(Mode::Stored, text).map(|one| (one, self.count));
        self.compiled.put(text.clone(), compiled.clone());
        compiled
    }

    fn select(&mut self, (selector, number): &Compiled, candidate: &Candidate<'_>) -> Selection {
        let slice = name(&candidate.slice.metadata);
        let known = self
            .results
            .get(slice)
            .and_then(|results| results.get(number));
        if let Some(selection) = known.and_then(|known| known.get(&candidate.device.name)) {
            return selection.clone();
        }
        let mut selection = match input(candidate) {
            Ok(device) => selector.matches(&device),
            Err(error) => Selection {
                verdict: Err(error),
                work: 0,
            },
        };
        if let Err(error) = &mut selection.verdict {
            error.truncate(error.floor_char_boundary(ERROR_BYTES_MAX));
            error.shrink_to_fit();
        }
        let results = self.results.entry(slice.to_string()).or_default();
        if results.len() >= RESULTS_MAX && !results.contains_key(number) {
            results.clear();
        }
        let results = results.entry(*number).or_default();
        results.insert(candidate.device.name.clone(), selection.clone());
        selection
    }
}

fn input<'s>(candidate: &Candidate<'s>) -> Result<Device<'s>, String> {
    let attributes = candidate
        .device
        .attributes
        .iter()
        .flatten()
        .map(|(name, value)| {
            let unsupported = || format!("attribute {name}: unsupported attribute value");
            Ok((&**name, attribute(value).ok_or_else(unsupported)?))
        });
    let capacity = candidate.device.capacity.iter().flatten();
    Ok(Device {
        driver: &candidate.slice.spec.driver,
        is_shareable: candidate.is_shared(),
        attributes: attributes.collect::<Result<_, String>>()?,
        capacity: capacity
            .map(|(name, one)| (&**name, &*one.value.0))
            .collect(),
    })
}

fn attribute(value: &DeviceAttribute) -> Option<Attribute<'_>> {
    (value.int.map(Attribute::Int))
        .or(value.bool.map(Attribute::Bool))
        .or(value.string.as_deref().map(Attribute::String))
        .or(value.version.as_deref().map(Attribute::Version))
}
