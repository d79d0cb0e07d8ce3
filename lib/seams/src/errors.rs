//! The chain of an error's causes, and whether they may pass.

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

/// Whether a message names an error of the system that may end by itself: a device or a mount that is away, or a lack
/// of descriptors, memory or space. It takes text, since RocksDB and many parsers keep no error number.
pub fn names_passing_error(message: &str) -> bool {
    use nix::errno::Errno;
    let passing = [
        Errno::EIO,
        Errno::ENXIO,
        Errno::ESTALE,
        Errno::ETIMEDOUT,
        Errno::ENOTCONN,
        Errno::EROFS,
        Errno::EMFILE,
        Errno::ENFILE,
        Errno::ENOMEM,
        Errno::EAGAIN,
        Errno::ENOSPC,
        Errno::EDQUOT,
    ];
    passing.into_iter().any(|errno| {
        // The C library's wording, which `Errno::desc` does not follow.
        let text = std::io::Error::from(errno).to_string();
        text.split(" (")
            .take(1)
            .any(|words| message.contains(words))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_passing_error_is_recognized_with_and_without_its_number() {
        let error = std::io::Error::from(nix::errno::Errno::EMFILE);
        assert!(names_passing_error(&format!("cannot read ca.crt: {error}")));
        assert!(names_passing_error(
            "Corruption: While pread: Input/output error"
        ));
        assert!(!names_passing_error(
            "ca.crt: No such file or directory (os error 2)"
        ));
    }

    #[test]
    fn each_cause_appears_once() {
        let messages = ["cannot start", "cannot read: denied", "denied"];
        let joined = join_causes(messages.into_iter());
        assert_eq!(joined, "cannot start: cannot read: denied");
    }
}
