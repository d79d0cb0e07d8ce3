//! Tolerations that views of pods share, since nearly all pods have the same.

use std::cell::RefCell;
use std::sync::Arc;

use k8s_openapi::api::core::v1::Toleration;
use serde::{Deserialize, Deserializer};

thread_local! {
    static LAST: RefCell<Arc<[Toleration]>> = RefCell::default();
}

/// For `deserialize_with`. Reuses the list that this thread decoded last, if that is equal.
///
/// # Errors
///
/// If the value is no list of tolerations.
pub fn shared_tolerations<'de, D: Deserializer<'de>>(
    from: D,
) -> Result<Arc<[Toleration]>, D::Error> {
    let decoded = Vec::<Toleration>::deserialize(from)?;
    Ok(LAST.with_borrow_mut(|last| {
        if **last != *decoded {
            *last = decoded.into();
        }
        last.clone()
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_equal_lists_are_shared() {
        let [a, b, c] = [r#"[{"key":"a"}]"#, r#"[{"key":"a"}]"#, r#"[{"key":"c"}]"#]
            .map(|json| shared_tolerations(&mut serde_json::Deserializer::from_str(json)).unwrap());
        assert!(Arc::ptr_eq(&a, &b));
        assert_eq!(c[0].key.as_deref(), Some("c"));
    }
}
