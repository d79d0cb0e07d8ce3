//! The simulated failures of a node.

use std::str::FromStr;
use std::time::Duration;

use crate::pod::hollow::parse_span;

/// What may be wrong with a node, by its annotation `hollow.trireme.io/failure`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Failure {
    /// Nothing.
    #[default]
    None,
    /// It does nothing any more, as if its power was cut.
    Crash,
    /// It says that it is not ready, and starts no pods.
    NotReady,
    /// Everything that it does for pods takes so much longer.
    Slow(Duration),
}

impl Failure {
    /// The name of the annotation of nodes.
    pub const ANNOTATION: &'static str = "hollow.trireme.io/failure";
}

impl FromStr for Failure {
    type Err = String;

    fn from_str(text: &str) -> Result<Failure, String> {
        let slow = text.strip_prefix("slow=").and_then(parse_span);
        match (text, slow) {
            ("" | "none", _) => Ok(Failure::None),
            ("crash", _) => Ok(Failure::Crash),
            ("not-ready", _) => Ok(Failure::NotReady),
            (_, Some(span)) => Ok(Failure::Slow(span)),
            _ => Err(format!(
                "`{text}` is none of: none, crash, not-ready, slow=TIME"
            )),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failures_are_read() {
        assert_eq!("crash".parse(), Ok(Failure::Crash));
        let slow = Failure::Slow(Duration::from_millis(1500));
        assert_eq!("slow=1.5s".parse(), Ok(slow));
        assert!("slow".parse::<Failure>().is_err());
    }
}
