//! The target of a redirect.

use http::Uri;

/// Resolves a `Location` header against the URL that was requested. A redirect from HTTPS to plain HTTP is an error:
/// it would let the network replace a key set.
pub(super) fn target(url: &str, location: &str) -> Result<String, String> {
    let base: Uri = url.parse().map_err(|error| format!("{url}: {error}"))?;
    let scheme = base.scheme_str().unwrap_or("https");
    let origin = format!(
        "{scheme}://{}",
        base.authority().map_or("", |host| host.as_str())
    );
    let location = location.split('#').next().unwrap_or_default();
    let first_segment = location.split(['/', '?']).next().unwrap_or_default();
    let target = if first_segment.contains(':') {
        location.to_string()
    } else if location.starts_with("//") {
        format!("{scheme}:{location}")
    } else if location.starts_with('/') {
        format!("{origin}{location}")
    } else if first_segment.is_empty() {
        format!("{origin}{}{location}", base.path())
    } else {
        let mut segments: Vec<&str> = base.path().split('/').skip(1).collect();
        segments.pop();
        for segment in location.split('/') {
            match segment {
                "." => {}
                ".." => _ = segments.pop(),
                _ => segments.push(segment),
            }
        }
        format!("{origin}/{}", segments.join("/"))
    };
    match target.split_once("://") {
        Some((to, _)) if to == "https" || to == scheme => Ok(target),
        _ => Err(format!("{url} redirects to {target}, which is not HTTPS")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn locations_are_resolved_and_never_leave_https() {
        let resolve = |location| target("https://a:1/b/c?d", location);
        for (location, want) in [
            ("https://x/y#z", "https://x/y"),
            ("//x/y", "https://x/y"),
            ("/y?u=http://x", "https://a:1/y?u=http://x"),
            ("y/", "https://a:1/b/y/"),
            ("../y", "https://a:1/y"),
            ("?e", "https://a:1/b/c?e"),
        ] {
            assert_eq!(resolve(location).unwrap(), want);
        }
        assert!(resolve("http://a:1/b").is_err());
    }
}
