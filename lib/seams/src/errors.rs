//! The chain of an error's causes.

use std::error::Error;

/// An error, followed by its sources.
pub fn causes<'a>(
    error: &'a (dyn Error + 'static),
) -> impl Iterator<Item = &'a (dyn Error + 'static)> {
    std::iter::successors(Some(error), |&cause| cause.source())
}

/// An error with its causes, on one line.
pub fn error_chain(error: &(dyn Error + 'static)) -> String {
    join_causes(causes(error))
}

/// Joins messages with colons. It skips those that an earlier message contains already.
pub fn join_causes(causes: impl Iterator<Item = impl ToString>) -> String {
    let texts = causes.map(|cause| cause.to_string());
    let joined = texts.reduce(|text, cause| match text.contains(&cause) {
        true => text,
        false => format!("{text}: {cause}"),
    });
    joined.unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_cause_appears_once() {
        let messages = ["cannot start", "cannot read: denied", "denied"];
        let joined = join_causes(messages.into_iter());
        assert_eq!(joined, "cannot start: cannot read: denied");
    }
}
