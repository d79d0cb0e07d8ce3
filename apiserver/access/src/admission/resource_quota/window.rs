//! How many writes that a server has not seen may commit before its own, without exceeding a quota.
//!
//! Each write of a ledger's head raises that key's version, and leaves in its value a [`Bound`] on the size of all
//! writes so far. The store can compare both. So a write that would still fit after `n` more writes within a bound
//! needs only that the version has risen by at most `n`, and that the value is at most that bound.

use api::quota::Amounts;
use api::values::Quantity;

/// A window of this many writes is wide enough that it seldom fails. Narrower ones are worth a retry to widen.
const WIDE: u64 = 64;

/// The largest write of an epoch. Later epochs and larger writes have greater encodings.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Bound {
    /// A new epoch fails all writes that were planned in earlier ones.
    epoch: u64,
    /// No write took more than one of so many equal parts of any limit. 0 bounds nothing.
    parts: u32,
}

impl Bound {
    /// The bound of an epoch without writes. Its number is the revision at which the previous one was read, which is
    /// above that of every earlier epoch, even of a deleted quota.
    pub(super) fn empty(epoch: u64) -> Self {
        Self {
            epoch,
            parts: u32::MAX,
        }
    }

    /// Reads [`Self::encode`]. Any other value bounds nothing.
    pub(super) fn decode(value: &[u8]) -> Self {
        let text = str::from_utf8(value).unwrap_or_default();
        let decoded = text.split_once('-').and_then(|(epoch, size)| {
            Some(Self {
                epoch: u64::from_str_radix(epoch, 16).ok()?,
                parts: !u32::from_str_radix(size, 16).ok()?,
            })
        });
        decoded.unwrap_or(Self { epoch: 0, parts: 0 })
    }

    pub(super) fn encode(self) -> String {
        format!("{:016x}-{:08x}", self.epoch, !self.parts)
    }

    /// The greatest bound of the same epoch, under which no write tolerates another.
    pub(super) fn closed(self) -> Self {
        Self { parts: 0, ..self }
    }

    /// The same epoch, after another write.
    pub(super) fn including(self, demand: &Demand<'_>) -> Self {
        Self {
            parts: self.parts.min(demand.parts()),
            ..self
        }
    }
}

/// One write's requested amounts, with the limits and usage of one quota.
pub(super) struct Demand<'a> {
    pub(super) hard: &'a Amounts,
    /// The usage without this write.
    pub(super) used: &'a Amounts,
    /// Positive amounts of resources that `hard` has.
    pub(super) requested: &'a Amounts,
}

impl Demand<'_> {
    /// How many such writes an empty quota holds.
    fn parts(&self) -> u32 {
        let resources = self.requested.0.iter();
        let parts = resources.filter_map(|(name, requested)| {
            nanos(self.hard.get(name)).checked_div(nanos(Some(requested)))
        });
        u32::try_from(parts.min().unwrap_or(u128::MAX)).unwrap_or(u32::MAX)
    }

    /// After how many writes within `bound` this one still fits.
    fn tolerates(&self, bound: Bound) -> u64 {
        if bound.parts == 0 {
            return 0;
        }
        let writes = self.requested.0.iter().map(|(name, requested)| {
            let hard = nanos(self.hard.get(name));
            let room = hard.saturating_sub(nanos(self.used.get(name)) + nanos(Some(requested)));
            let largest = hard.div_ceil(bound.parts.into());
            room.checked_div(largest).unwrap_or(0)
        });
        u64::try_from(writes.min().unwrap_or(0)).unwrap_or(u64::MAX)
    }
}

fn nanos(amount: Option<&Quantity>) -> u128 {
    amount.map_or(0, |amount| amount.nanos().max(0).unsigned_abs())
}

/// The terms on which a write commits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Window {
    /// So many other writes may commit first,
    pub(super) unseen: u64,
    /// if they leave no greater bound than this.
    pub(super) assumed: Bound,
    /// The bound that this write leaves. It is never below `assumed`, so the stored one never falls.
    pub(super) published: Bound,
}

impl Window {
    /// The window of a write that has read the bound `seen`. It may start `next_epoch`, if there is one.
    pub(super) fn plan(demand: &Demand<'_>, seen: Bound, next_epoch: Option<u64>) -> Self {
        let raised = seen.including(demand);
        // Concurrent writes are mostly alike, and raise the bound as this one does. But a write that is large for the
        // quota would starve among small ones if it took them all for large.
        let assumed = if demand.tolerates(raised) >= WIDE {
            raised
        } else {
            seen
        };
        let unseen = demand.tolerates(assumed);
        // Otherwise one large write would narrow the windows of all later ones.
        let is_narrowed = unseen < WIDE && demand.parts() / 2 > seen.parts;
        let published = match next_epoch {
            Some(epoch) if is_narrowed => Bound::empty(epoch).including(demand),
            _ => raised,
        };
        Self {
            unseen,
            assumed,
            published,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cpu(millis: i64) -> Amounts {
        let mut amounts = Amounts::default();
        amounts.set("cpu", Quantity::from_millis(millis));
        amounts
    }

    fn plan([hard, used, requested]: [i64; 3], seen: Bound, next_epoch: Option<u64>) -> Window {
        let demand = Demand {
            hard: &cpu(hard),
            used: &cpu(used),
            requested: &cpu(requested),
        };
        Window::plan(&demand, seen, next_epoch)
    }

    fn bound(epoch: u64, parts: u32) -> Bound {
        Bound { epoch, parts }
    }

    #[test]
    fn equal_writes_are_parallel_up_to_the_limit() {
        for (used, unseen) in [(0, 99), (9000, 9), (9900, 0)] {
            let window = plan([10_000, used, 100], bound(1, 100), Some(2));
            assert_eq!((window.unseen, window.published), (unseen, bound(1, 100)));
        }
        let first = plan([10_000, 0, 100], Bound::empty(1), Some(2));
        assert_eq!((first.unseen, first.assumed), (99, bound(1, 100)));
    }

    #[test]
    fn large_and_small_writes_do_not_hold_each_other_up() {
        let large = plan([10_000, 0, 6000], bound(1, 1000), Some(2));
        assert_eq!((large.unseen, large.published), (400, bound(1, 1)));
        let small = plan([10_000, 6000, 10], large.published, Some(2));
        assert_eq!((small.unseen, small.published), (0, bound(2, 1000)));
    }

    #[test]
    fn encodings_are_ordered_by_epoch_and_then_by_size() {
        let bounds = [Bound::empty(9), bound(9, 16), bound(9, 0), Bound::empty(16)];
        let encoded = bounds.map(Bound::encode);
        assert!(encoded.is_sorted());
        assert_eq!(encoded.map(|text| Bound::decode(text.as_bytes())), bounds);
        assert_eq!(Bound::decode(b"other").parts, 0);
    }

    /// Four writes of any sizes, each planned from any earlier state, against a model of the store's compares.
    #[test]
    fn no_order_of_stale_writes_exceeds_the_limit() {
        fn explore(states: &mut Vec<(i64, Bound)>, stale_commits: &mut usize) {
            const HARD: i64 = 200;
            let (used, stored) = states[states.len() - 1];
            assert!(used <= HARD, "{states:?}");
            if states.len() > 4 {
                return;
            }
            for read_at in 0..states.len() {
                let (used_then, seen) = states[read_at];
                let missed = (states.len() - 1 - read_at) as u64;
                for requested in [1, 3, 50, 66, 101, 197, 199] {
                    let window = plan([HARD, used_then, requested], seen, Some(read_at as u64 + 1));
                    let holds =
                        missed <= window.unseen && stored.encode() <= window.assumed.encode();
                    if holds && used_then + requested <= HARD {
                        *stale_commits += usize::from(missed > 0);
                        states.push((used + requested, window.published));
                        explore(states, stale_commits);
                        states.pop();
                    }
                }
            }
        }
        let mut stale_commits = 0;
        explore(&mut vec![(0, Bound::empty(0))], &mut stale_commits);
        assert!(stale_commits > 100, "{stale_commits}");
    }
}
