//! The most that a pod's containers need at one time, for any representation of an amount.

/// An amount of one or of several resources. The default is nothing.
pub trait Amount: Default {
    /// Adds `other`.
    fn add(&mut self, other: &Self);

    /// Takes the larger of each resource.
    fn raise(&mut self, other: &Self);

    /// As [`Self::add`], but may skip the resources that `self` lacks. A type with any number of resources should, or a
    /// pod costs the product of its init containers and its resources.
    fn add_shared(&mut self, other: &Self) {
        self.add(other);
    }
}

/// The sum of the regular containers and the sidecars, or an init container with the sidecars before it if that is more.
///
/// `init` has the init containers in their order, each with whether it is a sidecar.
pub fn peak<A: Amount>(
    regular: impl IntoIterator<Item = A>,
    init: impl IntoIterator<Item = (A, bool)>,
) -> A {
    let mut total = A::default();
    for needs in regular {
        total.add(&needs);
    }
    let mut sidecars = A::default();
    let mut start = A::default();
    for (mut needs, is_sidecar) in init {
        if is_sidecar {
            total.add(&needs);
            sidecars.add(&needs);
        } else {
            // Of the other resources, the sidecars need no more than they do later.
            needs.add_shared(&sidecars);
            start.raise(&needs);
        }
    }
    total.raise(&start);
    total
}

/// Sums saturate.
impl Amount for i64 {
    fn add(&mut self, other: &Self) {
        *self = self.saturating_add(*other);
    }

    fn raise(&mut self, other: &Self) {
        *self = Ord::max(*self, *other);
    }
}
