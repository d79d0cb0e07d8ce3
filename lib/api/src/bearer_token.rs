//! The token in an `Authorization` header, as upstream's API server and kubelet find it. Verifying it is the caller's.

/// The second word of `Bearer TOKEN`. Words are separated by exactly one space, and further ones are ignored.
pub fn parse(header: &[u8]) -> Option<String> {
    second_word(header).filter(|token| !token.is_empty())
}

/// Whether a token follows more than one space, where [`parse`] does not look for it.
pub fn is_misplaced(header: &[u8]) -> bool {
    second_word(header).is_some_and(|word| word.is_empty())
}

fn second_word(header: &[u8]) -> Option<String> {
    let text = String::from_utf8_lossy(header);
    let mut words = text.trim().split(' ');
    let is_bearer = words.next()?.eq_ignore_ascii_case("bearer");
    words.next().filter(|_| is_bearer).map(String::from)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_token_is_the_second_word() {
        for (header, token, misplaced) in [
            ("Bearer t", Some("t"), false),
            (" bEARER t u ", Some("t"), false),
            ("Bearer \tt", Some("\tt"), false),
            ("Bearer  t", None, true),
            ("Bearer\tt", None, false),
            ("Bearer ", None, false),
            ("Basic t", None, false),
        ] {
            assert_eq!(parse(header.as_bytes()).as_deref(), token, "{header:?}");
            assert_eq!(is_misplaced(header.as_bytes()), misplaced, "{header:?}");
        }
    }
}
