//! Reads fields of JSON watch events by substring search, which costs less CPU than parsing.

/// Whether an event is of a type.
pub(crate) fn is(event: &[u8], kind: &str) -> bool {
    let head = event.strip_prefix(br#"{"type":""#);
    head.is_some_and(|head| head.starts_with(kind.as_bytes()))
}

/// The number at the end of the name of the event's object, of those whose names begin so.
pub(crate) fn number(event: &[u8], prefix: &str) -> Option<usize> {
    let key = format!(r#""name":"{prefix}"#);
    let at = find(event, key.as_bytes())? + key.len();
    digits(&event[at..])
}

/// The value of the first field of this name, which is a number.
pub(crate) fn field(event: &[u8], name: &str) -> Option<usize> {
    let key = format!(r#""{name}":"#);
    digits(&event[find(event, key.as_bytes())? + key.len()..])
}

/// Whether the event's pod is ready.
pub(crate) fn is_ready(event: &[u8]) -> bool {
    const READY: &[u8] = br#""type":"Ready""#;
    let Some(at) = find(event, READY) else {
        return false;
    };
    // The condition has no objects within it.
    let begin = event[..at].iter().rposition(|byte| *byte == b'{');
    let end = event[at..].iter().position(|byte| *byte == b'}');
    let condition = &event[begin.unwrap_or(0)..end.map_or(event.len(), |end| at + end)];
    find(condition, br#""status":"True""#).is_some()
}

fn digits(bytes: &[u8]) -> Option<usize> {
    let end = bytes.iter().position(|byte| !byte.is_ascii_digit());
    std::str::from_utf8(&bytes[..end.unwrap_or(bytes.len())])
        .ok()?
        .parse()
        .ok()
}

fn find(text: &[u8], wanted: &[u8]) -> Option<usize> {
    let first = *wanted.first()?;
    let mut from = 0;
    loop {
        from += text.get(from..)?.iter().position(|byte| *byte == first)?;
        if text[from..].starts_with(wanted) {
            return Some(from);
        }
        from += 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn events_are_understood_without_parsing_them() {
        let event = br#"{"type":"MODIFIED","object":{"kind":"Pod","metadata":{"name":"start-17","generation":3},"status":{"conditions":[{"type":"PodScheduled","status":"True"},{"status":"False","type":"Ready"}]}}}"#;
        assert!(is(event, "MODIFIED") && !is(event, "ADDED"));
        assert_eq!(number(event, "start-"), Some(17));
        assert_eq!(number(event, "other-"), None);
        assert_eq!(field(event, "generation"), Some(3));
        assert!(!is_ready(event));
        let text = String::from_utf8_lossy(event).replace("False", "True");
        assert!(is_ready(text.as_bytes()));
        assert!(!is_ready(br#"{"status":{}}"#));
    }
}
