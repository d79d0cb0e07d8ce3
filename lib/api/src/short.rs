//! Equality of short strings, such as field names, without a call of `memcmp`. A write compares thousands of them.

/// The same as `one == other`.
#[inline]
pub(crate) fn equal(one: &[u8], other: &[u8]) -> bool {
    match one.len() {
        len if len != other.len() => false,
        4..8 => ends_equal::<4>(one, other),
        8..16 => ends_equal::<8>(one, other),
        16..32 => ends_equal::<16>(one, other),
        _ => one == other,
    }
}

/// The two ends overlap, and cover any length from `N` to `2 * N`.
#[inline]
fn ends_equal<const N: usize>(one: &[u8], other: &[u8]) -> bool {
    one.first_chunk::<N>() == other.first_chunk() && one.last_chunk::<N>() == other.last_chunk()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_difference_is_found_at_every_place_and_length() {
        for len in 0..40 {
            let one = vec![b'a'; len];
            assert!(equal(&one, &one.clone()));
            for at in 0..len {
                let mut other = one.clone();
                other[at] = b'b';
                assert!(!equal(&one, &other) && !equal(&one, &one[..at]));
            }
        }
    }
}
