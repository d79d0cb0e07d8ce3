//! The version of the TokenReviews and SubjectAccessReviews that webhooks are sent.

use std::str::FromStr;

/// An API version of reviews.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum ReviewVersion {
    /// `v1`.
    #[default]
    V1,
    /// `v1beta1`, in which a SubjectAccessReview has `group` for `groups`.
    V1Beta1,
}

impl ReviewVersion {
    /// The `apiVersion` of this version of a group.
    pub(crate) fn of(self, group: &str) -> String {
        match self {
            Self::V1 => format!("{group}/v1"),
            Self::V1Beta1 => format!("{group}/v1beta1"),
        }
    }
}

impl FromStr for ReviewVersion {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text {
            "v1" => Ok(Self::V1),
            "v1beta1" => Ok(Self::V1Beta1),
            _ => Err(format!(
                "unsupported webhook version {text:?}; use v1 or v1beta1"
            )),
        }
    }
}
