//! Generates the table of feature gates from `gates.txt`.

use std::collections::BTreeMap;
use std::sync::LazyLock;

/// The default of each gate in each minor; `None` where it does not exist.
static GATES: LazyLock<BTreeMap<&str, [Option<bool>; 2]>> = LazyLock::new(|| {
    let gates = crate::lines(include_str!("gates.txt")).map(|(line, text)| {
        let mut words = text.split_whitespace();
        let name = words.next().unwrap();
        let defaults = std::array::from_fn(|_| match words.next() {
            Some("on") => Some(true),
            Some("off") => Some(false),
            Some("-") => None,
            _ => panic!("gates.txt:{line}: expected on, off or - for each minor"),
        });
        (name, defaults)
    });
    gates.collect()
});

/// Whether a gate is on in each minor. A removed gate keeps its last default.
///
/// # Panics
///
/// If there is no such gate.
pub(crate) fn states(name: &str) -> [bool; 2] {
    let Some([older, newer]) = GATES.get(name).copied() else {
        panic!("there is no gate {name}");
    };
    [older, newer.or(older)].map(Option::unwrap_or_default)
}

pub(crate) fn generate() -> String {
    let gates = GATES.iter().map(|(name, defaults)| {
        let states = states(name);
        format!("Gate {{ name: {name:?}, defaults: {defaults:?}, states: {states:?} }},\n")
    });
    format!("static GATES: &[Gate] = &[{}];", String::from_iter(gates))
}
