//! Where a field is found by its name: every type has a small hash table, which the build script fills by
//! this very file.

/// A slot that no field has.
pub(crate) const FREE: u8 = u8::MAX;

/// The slots where a name may be, in turn.
pub(crate) fn trail(slots: &[u8], name: &str) -> impl Iterator<Item = usize> + use<> {
    let bytes = name.as_bytes();
    let at = |place: usize| bytes.get(place).map_or(0, |byte| usize::from(*byte));
    let hash = bytes.len() + 3 * at(0) + 7 * at(bytes.len() / 2) + 31 * at(bytes.len().max(1) - 1);
    let last = slots.len() - 1;
    (0..slots.len()).map(move |step| (hash + step) & last)
}

/// A table of the positions of some names, which are different and fewer than 255.
pub(crate) fn slots(names: &[&str]) -> Vec<u8> {
    // Half of it stays free, so that most names are in their first slot.
    let mut slots = vec![FREE; (names.len() * 2 + 1).next_power_of_two()];
    for (position, name) in names.iter().enumerate() {
        let taken = trail(&slots, name).take_while(|slot| slots[*slot] != FREE);
        let place = trail(&slots, name).nth(taken.count());
        if let (Some(place), Ok(position)) = (place, u8::try_from(position)) {
            slots[place] = position;
        }
    }
    slots
}
