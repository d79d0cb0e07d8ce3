//! What differs between two values, for people: a unified diff of their JSON, as upstream's `diff.Diff`.

use std::time::Duration;

use api::codec::json;
use similar::TextDiff;

use super::{At, Raw, internal};

/// After so long a diff settles for more lines than it must have: clients choose what is compared.
const EFFORT: Duration = Duration::from_millis(50);

/// Of two structs of a built-in type, such as `core/v1.PodSpec`.
pub(crate) fn of_type(name: &str, old: At<'_>, new: At<'_>) -> String {
    unified(&internal::of_type(name, old), &internal::of_type(name, new))
}

/// Of two values as [`internal`] shows them; empty if they are equal.
pub(crate) fn unified(old: &Raw, new: &Raw) -> String {
    let (old, new) = (lines(old), lines(new));
    let diff = TextDiff::configure().timeout(EFFORT).diff_lines(&old, &new);
    diff.unified_diff().to_string()
}

fn lines(value: &Raw) -> String {
    let mut text = Vec::new();
    json::indent(value.0.as_bytes(), 1, &mut text);
    String::from_utf8_lossy(&text).into_owned() + "\n"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn differences_stand_in_their_context() {
        let list = |first, last| Raw(format!("[{first},2,3,4,5,6,7,8,{last}]"));
        assert_eq!(
            unified(&list(1, 9), &list(0, 0)),
            "@@ -1,5 +1,5 @@\n [\n- 1,\n+ 0,\n  2,\n  3,\n  4,\n@@ -7,5 +7,5 @@\n  6,\n  7,\n  8,\n- 9\n+ 0\n ]\n"
        );
        assert_eq!(unified(&list(1, 9), &list(1, 9)), "");
    }
}
