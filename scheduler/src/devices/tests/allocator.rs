//! The cases of upstream's allocator, under their names. Devices are told apart by their capacity.

use super::*;
use crate::testing::device_names;

/// A cluster, claims and what they get on node `n`.
struct Case {
    name: &'static str,
    /// Slices with their devices.
    slices: Value,
    /// Claims with their requests, and more of their specifications.
    claims: Value,
    /// `request=device` for each, claims parted by bars; or why not.
    want: &'static str,
}

/// A slice of pool `p`, which is whole, on node `n`.
fn part(name: &str, devices: Value) -> Value {
    slice_of(name, "p", 1, devices)
}

/// A slice of a pool that has so many of them.
fn slice_of(name: &str, pool: &str, count: i64, devices: Value) -> Value {
    let pool = json!({"name": pool, "generation": 1, "resourceSliceCount": count});
    let spec = json!({"driver": "d", "nodeName": "n", "pool": pool, "devices": devices});
    json!({"metadata": {"name": name}, "spec": spec})
}

/// A slice that holds what devices of its pool share.
fn counters(name: &str, pool: &str, count: i64, set: &str, memory: &str) -> Value {
    let sets = json!([{"name": set, "counters": {"memory": {"value": memory}}}]);
    let slice = slice_of(name, pool, count, json!(null));
    merged(slice, json!({"spec": {"sharedCounters": sets}}))
}

/// A device of some size.
fn sized(name: &str, memory: &str) -> Value {
    json!({"name": name, "capacity": {"memory": {"value": memory}}})
}

/// One that takes as much of a set of counters.
fn partial(name: &str, set: &str, memory: &str) -> Value {
    let consumed = json!([{"counterSet": set, "counters": {"memory": {"value": memory}}}]);
    merged(sized(name, memory), json!({"consumesCounters": consumed}))
}

fn plain(names: impl IntoIterator<Item = impl ToString>) -> Value {
    let devices = names
        .into_iter()
        .map(|name| json!({"name": name.to_string()}));
    devices.collect()
}

/// So many devices of a size.
fn exactly(name: &str, count: i64, memory: Option<&str>) -> Value {
    json!({"name": name, "exactly": wanted(count, memory)})
}

fn wanted(count: i64, memory: Option<&str>) -> Value {
    let capacity = memory.map(|memory| json!({"requests": {"memory": memory}}));
    json!({"deviceClassName": "c", "count": count, "capacity": capacity})
}

fn all(name: &str) -> Value {
    json!({"name": name, "exactly": {"deviceClassName": "c", "allocationMode": "All"}})
}

fn admin(mut request: Value) -> Value {
    request["exactly"]["adminAccess"] = true.into();
    request
}

/// The first of some alternatives.
fn first(name: &str, alternatives: &[(&str, i64, Option<&str>)]) -> Value {
    let alternatives = alternatives.iter();
    let alternatives: Vec<_> = alternatives
        .map(|(name, count, memory)| merged(wanted(*count, *memory), json!({"name": name})))
        .collect();
    json!({"name": name, "firstAvailable": alternatives})
}

/// A claim by its requests, with constraints.
fn claim(requests: Value, constraints: Value) -> Value {
    json!({"requests": requests, "constraints": constraints})
}

impl Case {
    /// With devices that somebody has, by name.
    fn outcome(&self, taken: &[&str], steps: u64) -> String {
        let mut devices = Devices::default();
        devices.set_class(&class("c", json!({})));
        for slice in self.slices.as_array().unwrap() {
            devices.set_slice(&read(slice.clone()));
        }
        let has =
            |device: &&str| json!({"request": "r", "driver": "d", "pool": "p", "device": device});
        let has: Vec<_> = taken.iter().map(has).collect();
        let status = json!({"allocation": {"devices": {"results": has}}});
        let other =
            json!({"metadata": {"name": "other", "uid": "other"}, "spec": {}, "status": status});
        devices.set_claim(&read(other));
        let claims = self.claims.as_array().unwrap().iter().enumerate();
        let claims = claims.map(|(at, spec)| {
            let name = format!("claim-{at}");
            let metadata = json!({"name": name, "namespace": "ns", "uid": name});
            read(json!({"metadata": metadata, "spec": {"devices": spec}}))
        });
        let claims: Vec<Arc<ResourceClaim>> = claims.collect();
        let found = allocate(&Stock::new(&devices), &node("n", json!({})), &claims, steps);
        match found {
            Ok(found) => {
                let shown = found.iter().map(|one| device_names([one]));
                shown.collect::<Vec<_>>().join(" | ")
            }
            Err(Stuck::Failed(error)) => error,
            Err(stuck) => format!("{stuck:?}"),
        }
    }
}

/// Runs cases, with devices that somebody has.
fn run(taken: &[&str], cases: impl IntoIterator<Item = Case>) {
    for case in cases {
        assert_eq!(case.outcome(taken, STEPS), case.want, "{}", case.name);
    }
}

#[test]
fn choices_are_undone_until_everybody_is_served() {
    let (small, large) = (Some("1Gi"), Some("2Gi"));
    let sizes = || {
        json!([part(
            "s",
            json!([sized("large", "2Gi"), sized("small", "1Gi")])
        )])
    };
    let three = json!([part(
        "s",
        json!([sized("1", "2Gi"), sized("2", "1Gi"), sized("3", "1Gi")])
    )]);
    run(
        &[],
        [
            Case {
                name: "small-and-large-backtrack-requests",
                slices: sizes(),
                claims: json!([claim(
                    json!([exactly("a", 1, small), exactly("b", 1, large)]),
                    json!([])
                )]),
                want: "a=small b=large",
            },
            Case {
                name: "small-and-large-backtrack-claims",
                slices: sizes(),
                claims: json!([
                    claim(json!([exactly("a", 1, small)]), json!([])),
                    claim(json!([exactly("b", 1, large)]), json!([])),
                ]),
                want: "a=small | b=large",
            },
            Case {
                name: "check-combinations-with-backtracking",
                slices: three,
                claims: json!([claim(
                    json!([exactly("a", 2, small), exactly("b", 1, large)]),
                    json!([])
                )]),
                want: "a=2 a=3 b=1",
            },
            Case {
                name: "prioritized-list-with-backtracking",
                slices: sizes(),
                claims: json!([claim(
                    json!([
                        first("a", &[("x", 1, large), ("y", 1, small)]),
                        exactly("b", 1, large)
                    ]),
                    json!([])
                )]),
                want: "a/y=small b=large",
            },
        ],
    );
}

#[test]
fn alternatives_are_tried_in_their_order() {
    let two = || json!([part("s", plain(["1", "2"]))]);
    let many = json!([part("s", plain(0..64))]);
    let halves = [("x", 32, None), ("y", 16, None)];
    let case = Case {
        name: "prioritized-list-max-allocation-limit-request",
        slices: many,
        claims: json!([claim(
            json!([first("a", &halves), first("b", &halves)]),
            json!([])
        )]),
        want: "",
    };
    let served = case.outcome(&[], 100_000);
    assert_eq!(
        (
            served.matches("a/y=").count(),
            served.matches("b/y=").count()
        ),
        (16, 16)
    );
    run(
        &[],
        [
            Case {
                name: "prioritized-list-too-many-in-first-subrequest",
                slices: two(),
                claims: json!([claim(
                    json!([first("a", &[("x", 500, None), ("y", 1, None)])]),
                    json!([])
                )]),
                want: "a/y=1",
            },
            Case {
                name: "prioritized-list-non-available",
                slices: two(),
                claims: json!([claim(
                    json!([first("a", &[("x", 4, None), ("y", 3, None)])]),
                    json!([])
                )]),
                want: "Node",
            },
        ],
    );
}

#[test]
fn all_devices_are_all_or_nothing() {
    let two = || json!([part("s", plain(["1", "2"]))]);
    let claim = |requests| json!([claim(requests, json!([]))]);
    let case = |name, claims, want| Case {
        name,
        slices: two(),
        claims,
        want,
    };
    run(
        &[],
        [
            case("all-devices-many", claim(json!([all("a")])), "a=1 a=2"),
            case(
                "all-devices-no-solution",
                claim(json!([all("a"), exactly("b", 1, None)])),
                "Node",
            ),
            case(
                "all-devices-some-allocating-admin-access",
                claim(json!([admin(exactly("a", 1, None)), admin(all("b"))])),
                "Node",
            ),
            Case {
                name: "all-devices-slice-without-devices",
                slices: json!([part("s", json!([]))]),
                claims: claim(json!([all("a")])),
                want: "Node",
            },
            Case {
                name: "all-devices-of-the-incomplete-pool",
                slices: json!([slice_of("s", "p", 2, plain(["1"]))]),
                claims: claim(json!([all("a")])),
                want: "claim ns/claim-0, request a: asks for all devices, but resource pool d/p is currently being updated",
            },
        ],
    );
    run(
        &["1"],
        [
            case(
                "all-devices-some-allocated",
                claim(json!([all("a")])),
                "Node",
            ),
            case(
                "all-devices-some-allocated-admin-access",
                claim(json!([admin(all("a"))])),
                "a=1 a=2",
            ),
        ],
    );
}

#[test]
fn administrators_take_nothing_from_others() {
    let two = || json!([part("s", plain(["1", "2"]))]);
    let one = || exactly("a", 1, None);
    let claims = |requests: [Value; 2]| requests.map(|one| claim(json!([one]), json!([])));
    run(
        &[],
        [
            Case {
                name: "separate-claims-share-device-admin-access",
                slices: two(),
                claims: json!(claims([admin(one()), admin(one())])),
                want: "a=1 | a=1",
            },
            Case {
                name: "admin-access-claims-device-allocating-for-non-admin-access",
                slices: two(),
                claims: json!(claims([one(), admin(one())])),
                want: "a=1 | a=1",
            },
        ],
    );
}

#[test]
fn constraints_hold_within_a_claim() {
    let on = |name: &str, numa: i64| json!({"name": name, "attributes": {"numa": {"int": numa}}});
    let slices = || json!([part("s", json!([on("1", 0), on("2", 1), on("3", 1)]))]);
    let two = || json!([exactly("a", 1, None), exactly("b", 1, None)]);
    let case = |name, requests, constraint, want| Case {
        name,
        slices: slices(),
        claims: json!([claim(requests, json!([constraint]))]),
        want,
    };
    run(
        &[],
        [
            case(
                "with-constraint",
                two(),
                json!({"matchAttribute": "d/numa"}),
                "a=2 b=3",
            ),
            case(
                "with-distinct-constraints",
                two(),
                json!({"distinctAttribute": "d/numa"}),
                "a=1 b=2",
            ),
            case(
                "with-constraint-for-request",
                two(),
                json!({"matchAttribute": "d/numa", "requests": ["a"]}),
                "a=1 b=2",
            ),
            case(
                "with-constraint-non-existent-attribute",
                two(),
                json!({"matchAttribute": "d/none"}),
                "Node",
            ),
            case(
                "with-constraint-not-matching-int-attribute-all-devices",
                json!([all("a")]),
                json!({"matchAttribute": "d/numa"}),
                "claim ns/claim-0, request a: cannot add device d/p/2 because a claim constraint would not be satisfied",
            ),
            case(
                "the same as an alternative",
                json!([{"name": "a", "firstAvailable": [
                    {"name": "x", "deviceClassName": "c", "allocationMode": "All"}]}]),
                json!({"matchAttribute": "d/numa"}),
                "claim ns/claim-0, request x: cannot add device d/p/2 because a claim constraint would not be satisfied",
            ),
        ],
    );
}

#[test]
fn a_claim_gets_so_many_devices_at_most() {
    let case = |name, requests, want| Case {
        name,
        slices: json!([part("s", plain(0..33))]),
        claims: json!([claim(requests, json!([]))]),
        want,
    };
    run(
        &[],
        [
            case(
                "too-many-devices-single-request",
                json!([exactly("a", 500, None)]),
                "claim ns/claim-0: number of requested devices 500 exceeds the claim limit of 32",
            ),
            case(
                "too-many-devices-total",
                json!([exactly("a", 32, None), exactly("b", 1, None)]),
                "claim ns/claim-0: number of requested devices 33 exceeds the claim limit of 32",
            ),
        ],
    );
}

#[test]
fn pools_must_be_whole_and_in_order() {
    let one = || json!([claim(json!([exactly("a", 1, None)]), json!([]))]);
    let case = |name, slices, want| Case {
        name,
        slices,
        claims: one(),
        want,
    };
    let other = || slice_of("z", "q", 1, plain(["2"]));
    let twins = || {
        [
            slice_of("s", "p", 2, plain(["1"])),
            slice_of("t", "p", 2, plain(["1"])),
        ]
    };
    let [one_twin, other_twin] = twins();
    let slow = json!([{"name": "slow", "bindingConditions": ["Ready"]}]);
    run(
        &[],
        [
            case(
                "no-allocation-from-incomplete-pools",
                json!([slice_of("s", "p", 2, plain(["1"]))]),
                "Node",
            ),
            case(
                "invalid-pool-is-ok-if-devices-can-be-allocated-from-other",
                json!([one_twin, other_twin, other()]),
                "a=2",
            ),
            case(
                "invalid-pool-is-error-if-no-other-device-can-be-allocated",
                json!(twins()),
                "Invalid",
            ),
            case(
                "pools with binding conditions go last",
                json!([part("s", slow), other()]),
                "a=2",
            ),
            case(
                "different-resourceslices-in-pool-can-target-different-nodes",
                json!([
                    merged(
                        slice_of("s", "p", 2, plain(["1"])),
                        json!({"spec": {"nodeName": "m"}})
                    ),
                    slice_of("t", "p", 2, plain(["2"])),
                ]),
                "a=2",
            ),
            case(
                "multi-host-resource-pool-with-stale-slice-for-current-node",
                json!([
                    slice_of("s", "p", 2, plain(["1"])),
                    merged(
                        slice_of("t", "p", 2, plain(["2"])),
                        json!({"spec": {"nodeName": "m", "pool": {"generation": 2}}}),
                    ),
                ]),
                "Node",
            ),
        ],
    );
}

#[test]
fn parts_share_what_their_pool_counts() {
    let one = |memory| json!([claim(json!([exactly("a", 1, memory)]), json!([]))]);
    let case = |name, slices, claims, want| Case {
        name,
        slices,
        claims,
        want,
    };
    let set = |name, count| counters(name, "p", count, "set", "8Gi");
    let elsewhere = json!({"spec": {"nodeName": "m"}});
    let parts = json!([
        set("s", 3),
        slice_of(
            "t",
            "p",
            3,
            json!([partial("most", "set", "6Gi"), partial("rest", "set", "2Gi")])
        ),
        merged(
            slice_of("u", "p", 3, json!([partial("away", "set", "6Gi")])),
            elsewhere
        ),
    ]);
    run(
        &["away"],
        [case(
            "partitionable-devices-devices-on-different-nodes-consume-same-counter-set",
            parts,
            one(None),
            "a=rest",
        )],
    );
    let lone = |set| slice_of("t", "p", 2, json!([partial("1", set, "6Gi")]));
    run(
        &[],
        [
            case(
                "partitionable-devices-single-device",
                json!([set("s", 2), lone("set")]),
                one(None),
                "a=1",
            ),
            case(
                "partitionable-devices-device-counter-consumption-references-unknown-counter-set",
                json!([set("s", 2), lone("none")]),
                one(None),
                "Invalid",
            ),
            case(
                "partitionable-devices-same-counter-set-name-in-different-resource-slices",
                json!([
                    set("r", 3),
                    set("s", 3),
                    slice_of("t", "p", 3, plain(["1"]))
                ]),
                one(None),
                "Invalid",
            ),
            case(
                "partitionable-devices-device-counter-consumption-references-counter-set-in-other-pool",
                json!([
                    counters("s", "q", 1, "set", "8Gi"),
                    part("t", json!([partial("1", "set", "6Gi")]))
                ]),
                one(None),
                "Invalid",
            ),
        ],
    );
}

#[test]
fn shared_devices_are_undone_as_well() {
    let shared = |name: &str, memory: &str, kind: &str| {
        let more =
            json!({"allowMultipleAllocations": true, "attributes": {"kind": {"string": kind}}});
        merged(sized(name, memory), more)
    };
    let two = Some("2Gi");
    run(
        &[],
        [Case {
            name: "consumable-capacity-with-multi-allocatable-device-backtrack",
            slices: json!([part(
                "s",
                json!([shared("2", "2Gi", "x"), shared("1", "4Gi", "y")])
            )]),
            claims: json!([
                claim(
                    json!([exactly("a", 1, two), exactly("b", 1, two)]),
                    json!([{"matchAttribute": "d/kind"}])
                ),
                claim(json!([exactly("c", 1, two)]), json!([])),
            ]),
            want: "a=1 b=1 | c=2",
        }],
    );
}

#[test]
fn a_search_ends_after_its_steps() {
    let case = |first, second| Case {
        name: "",
        slices: json!([part("s", plain(0..16))]),
        claims: json!([claim(
            json!([exactly("a", first, None), exactly("b", second, None)]),
            json!([])
        )]),
        want: "",
    };
    // That there are too few is seen without trying which.
    assert_eq!(case(17, 1).outcome(&[], 16), "Node");
    // Which eight are left for the second request does not matter, but nobody knows that.
    assert_eq!(case(8, 9).outcome(&[], 1_000), "Late");
    assert_eq!(case(8, 8).outcome(&[], 1_000).matches('=').count(), 16);
}
