//! The allocator: a search over the devices of one node, in the order of claims and their requests, that
//! takes a step back where it gets stuck, until it has something for all of them or has tried everything.
//!
//! It is given so many steps, not so much time, for the same cluster must give the same answer.

use std::collections::BTreeMap;
use std::sync::Arc;

use client::taint::tolerates_device;
use k8s_openapi::api::resource::v1::{
    AllocationResult, DeviceAttribute, DeviceConstraint, ResourceClaim,
};

use crate::views::Node;

use super::capacity::{Share, is_left, share};
use super::result::result;
use super::stock::{Candidate, CounterId, Fault, Reach, Stock, counted};
use super::want::{Asked, DEVICES_MAX, Want, key};

/// Why a search ends without devices.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Stuck {
    /// This node does not have what is asked for.
    Node,
    /// It might have, if its pools were in order.
    Invalid,
    /// What is asked for cannot be had as it is asked for, at least now.
    Failed(String),
    /// There are too many ways to try.
    Late,
}

/// Where a request is among those of all claims, and which alternative of it is tried.
#[derive(Debug, Clone, Copy)]
pub(super) struct Place {
    pub(super) claim: usize,
    pub(super) request: usize,
    pub(super) alternative: usize,
}

/// A chosen device: which request it is for, which candidate it is, and what of it if others can have it
/// too.
pub(super) struct Choice {
    pub(super) place: Place,
    pub(super) candidate: usize,
    pub(super) share: Option<Share>,
}

/// What came of trying to serve a request and all that come after it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Found {
    /// Everybody is served.
    All,
    /// There is no way.
    Nothing,
    /// One claim would get more than it may, whichever devices others have.
    TooMany,
}

/// Finds devices for claims on a node in so many steps: one allocation per claim, in their order.
pub(crate) fn allocate(
    stock: &Stock<'_>,
    node: &Node,
    claims: &[Arc<ResourceClaim>],
    mut steps: u64,
) -> Result<Vec<AllocationResult>, Stuck> {
    let Reach { candidates, faulty } = stock.of(node);
    let asked = claims.iter().map(|claim| Asked::new(stock.devices, claim));
    let mut asked = Vec::from_iter(asked);
    for one in &mut asked {
        for want in one.requests.iter_mut().flatten() {
            if let Some(((driver, pool), fault)) = faulty.first().filter(|_| want.is_all) {
                let state = match fault {
                    Fault::Incomplete => "being updated",
                    Fault::Invalid => "invalid",
                };
                let (claim, request) = (key(one.claim), want.own_name());
                return Err(Stuck::Failed(format!(
                    "claim {claim}, request {request}: asks for all devices, but resource pool {driver}/{pool} is currently {state}"
                )));
            }
            want.among = among(&candidates, want);
            (stock.devices.selectors).narrow(one.claim, want, &candidates, &mut steps)?;
            if want.is_all {
                want.count = want.among.len();
            }
        }
        let least = one.least();
        if least > DEVICES_MAX {
            let claim = key(one.claim);
            return Err(Stuck::Failed(format!(
                "claim {claim}: number of requested devices {least} exceeds the claim limit of {DEVICES_MAX}"
            )));
        }
    }
    let mut search = Search {
        stock,
        asked: &asked,
        candidates,
        counted: BTreeMap::new(),
        chosen: Vec::new(),
        left: steps,
    };
    if search.request(0, 0)? == Found::All {
        let (candidates, chosen) = (&search.candidates, &search.chosen);
        let claims = asked.iter().enumerate();
        let results = claims.map(|(at, one)| {
            let own = chosen.iter().filter(|choice| choice.place.claim == at);
            result(stock.devices, one, node, candidates, own)
        });
        return Ok(results.collect());
    }
    // The search stops early where too few devices are left, but a failed selector is the better reason.
    let wants = asked.iter().flat_map(|one| one.requests.iter().flatten());
    if let Some(error) = wants.flat_map(|want| want.failures.values()).next() {
        return Err(Stuck::Failed(error.clone()));
    }
    let is_invalid = faulty.iter().any(|(_, fault)| *fault == Fault::Invalid);
    Err(if is_invalid {
        Stuck::Invalid
    } else {
        Stuck::Node
    })
}

/// The devices that come into question for a request. Who wants all means also those that are taken.
fn among(candidates: &[Candidate<'_>], want: &Want<'_>) -> Vec<usize> {
    let may_do = |candidate: &Candidate<'_>| {
        has_capacity(candidate, want)
            && (want.is_all || want.is_admin || !candidate.is_taken)
            && (want.is_all || is_tolerated(candidate, want))
    };
    let numbered = candidates.iter().enumerate();
    let found = numbered.filter(|(_, candidate)| may_do(candidate));
    found.map(|(at, _)| at).collect()
}

fn has_capacity(candidate: &Candidate<'_>, want: &Want<'_>) -> bool {
    if want.capacity.is_none() && !candidate.is_shared() {
        return true;
    }
    let wanted = share(want.capacity, candidate.device);
    wanted.is_some_and(|wanted| is_left(candidate.device, &candidate.shares, &wanted))
}

fn is_tolerated(candidate: &Candidate<'_>, want: &Want<'_>) -> bool {
    let taints = candidate.device.taints.iter().flatten();
    let taints = taints.chain(candidate.rule_taints.iter().copied());
    // Effects that nobody knows yet have none.
    let mut repelling = taints.filter(|taint| matches!(&*taint.effect, "NoSchedule" | "NoExecute"));
    repelling.all(|taint| {
        want.tolerations
            .iter()
            .any(|one| tolerates_device(one, taint))
    })
}

struct Search<'s, 'c> {
    stock: &'s Stock<'s>,
    asked: &'c [Asked<'c>],
    candidates: Vec<Candidate<'s>>,
    /// What those chosen so far take of shared counters.
    counted: BTreeMap<CounterId<'s>, i64>,
    chosen: Vec<Choice>,
    /// Steps until it gives up.
    left: u64,
}

impl<'c> Search<'_, 'c> {
    /// Serves a request by its first alternative that leaves enough for all that come after it.
    fn request(&mut self, claim: usize, request: usize) -> Result<Found, Stuck> {
        let asked: &'c [Asked<'c>] = self.asked;
        let Some(of_claim) = asked.get(claim) else {
            return Ok(Found::All);
        };
        let Some(alternatives) = of_claim.requests.get(request) else {
            return Ok(match self.request(claim + 1, 0)? {
                // With other devices for this claim an alternative may do that needs fewer.
                Found::TooMany => Found::Nothing,
                found => found,
            });
        };
        let mut found = Found::TooMany;
        for (alternative, want) in alternatives.iter().enumerate() {
            let place = Place {
                claim,
                request,
                alternative,
            };
            match self.devices(place, want, &want.among, 0)? {
                Found::All => return Ok(Found::All),
                Found::Nothing => found = Found::Nothing,
                Found::TooMany => {}
            }
        }
        Ok(found)
    }

    /// Chooses the devices that a request still lacks.
    fn devices(
        &mut self,
        place: Place,
        want: &Want<'_>,
        among: &[usize],
        have: usize,
    ) -> Result<Found, Stuck> {
        if want.count == 0 {
            // All of nothing is not enough.
            return Ok(Found::Nothing);
        }
        let missing = want.count - have;
        if missing == 0 {
            return self.request(place.claim, place.request + 1);
        }
        if self.of_claim(place.claim).count() + missing > DEVICES_MAX {
            return Ok(Found::TooMany);
        }
        // What does not fit now fits no better once more are chosen.
        let fitting = self.fitting(place.claim, want, among)?;
        for (at, candidate) in fitting.iter().enumerate() {
            if fitting.len() - at < missing {
                break;
            }
            // As upstream, a selector's error counts only for a device that the search reaches.
            if let Some(error) = want.failures.get(candidate) {
                return Err(Stuck::Failed(error.clone()));
            }
            self.take(place, want, *candidate);
            let found = self.devices(place, want, &fitting[at + 1..], have + 1)?;
            if found == Found::All {
                return Ok(found);
            }
            self.put_back(want);
            if found == Found::TooMany {
                return Ok(found);
            }
        }
        Ok(Found::Nothing)
    }

    fn of_claim(&self, claim: usize) -> impl Iterator<Item = &Choice> {
        let chosen = self.chosen.iter();
        chosen.filter(move |choice| choice.place.claim == claim)
    }

    fn fitting(
        &mut self,
        claim: usize,
        want: &Want<'_>,
        among: &[usize],
    ) -> Result<Vec<usize>, Stuck> {
        let constraints = self.asked[claim].constraints();
        let mut fitting = Vec::with_capacity(among.len());
        for at in among {
            self.left = self.left.checked_sub(1).ok_or(Stuck::Late)?;
            if self.is_available(*at, claim, want) {
                let mut constraints = constraints.iter();
                if constraints.all(|one| self.agrees(*at, claim, want, one)) {
                    fitting.push(*at);
                    continue;
                }
                if want.is_all {
                    let (driver, pool, device) = self.candidates[*at].id();
                    let (claim, request) = (key(self.asked[claim].claim), want.own_name());
                    return Err(Stuck::Failed(format!(
                        "claim {claim}, request {request}: cannot add device {driver}/{pool}/{device} because a claim constraint would not be satisfied"
                    )));
                }
            }
            if want.is_all {
                break;
            }
        }
        Ok(fitting)
    }

    fn is_available(&self, at: usize, claim: usize, want: &Want<'_>) -> bool {
        let candidate = &self.candidates[at];
        if !is_tolerated(candidate, want) || !has_capacity(candidate, want) {
            return false;
        }
        let mut users = self.chosen.iter().filter(|one| one.candidate == at);
        if want.is_admin {
            // Others do not matter, but a claim has no device twice.
            return candidate.is_shared() || users.all(|one| one.place.claim != claim);
        }
        !candidate.is_taken
            && (candidate.is_shared() || users.next().is_none())
            // One that is shared already has taken its part of the counters.
            && (!candidate.shares.is_empty()
                || counted(candidate.slice, candidate.device).all(|(counter, amount)| {
                    let counted = self.counted.get(&counter).copied().unwrap_or(0);
                    let left = self.stock.counter(&counter);
                    left.is_some_and(|left| left - counted >= amount)
                }))
    }

    /// Whether a device agrees with those chosen before about one constraint of their claim.
    fn agrees(
        &self,
        at: usize,
        claim: usize,
        want: &Want<'_>,
        constraint: &DeviceConstraint,
    ) -> bool {
        let named = constraint.requests.as_deref().unwrap_or_default();
        let concerns = |want: &Want<'_>| {
            named.is_empty() || named.iter().any(|one| one == want.of || *one == want.name)
        };
        if !concerns(want) {
            return true;
        }
        let mut others = self.of_claim(claim).filter(|choice| {
            let Place {
                request,
                alternative,
                ..
            } = choice.place;
            concerns(&self.asked[claim].requests[request][alternative])
        });
        let (key, is_same) = match (&constraint.match_attribute, &constraint.distinct_attribute) {
            (Some(key), _) => (key, true),
            (None, Some(key)) => (key, false),
            (None, None) => return true,
        };
        let value = attribute(&self.candidates[at], key);
        value.is_some()
            && others.all(|one| {
                let other = attribute(&self.candidates[one.candidate], key);
                (other == value) == is_same
            })
    }

    fn take(&mut self, place: Place, want: &Want<'_>, at: usize) {
        let candidate = &mut self.candidates[at];
        let share = candidate
            .is_shared()
            .then(|| share(want.capacity, candidate.device));
        let share = share.flatten();
        if !want.is_admin {
            if candidate.shares.is_empty() {
                for (counter, amount) in counted(candidate.slice, candidate.device) {
                    *self.counted.entry(counter).or_default() += amount;
                }
            }
            candidate.shares.extend(share.clone());
        }
        self.chosen.push(Choice {
            place,
            candidate: at,
            share,
        });
    }

    /// Undoes the last choice.
    fn put_back(&mut self, want: &Want<'_>) {
        let Some(last) = self.chosen.pop().filter(|_| !want.is_admin) else {
            return;
        };
        let candidate = &mut self.candidates[last.candidate];
        if last.share.is_some() {
            candidate.shares.pop();
        }
        if candidate.shares.is_empty() {
            for (counter, amount) in counted(candidate.slice, candidate.device) {
                *self.counted.entry(counter).or_default() -= amount;
            }
        }
    }
}

/// The value of an attribute; names without a domain are in the driver's.
fn attribute<'s>(candidate: &Candidate<'s>, key: &str) -> Option<&'s DeviceAttribute> {
    let attributes = candidate.device.attributes.as_ref()?;
    let local = key.strip_prefix(&*candidate.slice.spec.driver);
    let local = local.and_then(|rest| rest.strip_prefix('/'));
    attributes.get(key).or_else(|| attributes.get(local?))
}
