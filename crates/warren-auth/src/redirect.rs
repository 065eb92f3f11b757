//! Resolves the target of an HTTP redirect. Requests carry passwords, so the target must have the same origin.

use http::Uri;

/// Resolves a `Location` header against the request's URL. Returns `None` if it is malformed, or has another scheme,
/// host or port.
pub(crate) fn same_origin_target(base: &Uri, location: &str) -> Option<Uri> {
    let (scheme, authority, path) = (base.scheme_str()?, base.authority()?, base.path());
    let location = location.split('#').next()?;
    let target = if location.split(['/', '?']).next()?.contains(':') {
        location.to_owned()
    } else if location.starts_with("//") {
        format!("{scheme}:{location}")
    } else if location.starts_with('/') {
        format!("{scheme}://{authority}{location}")
    } else if location.starts_with('?') {
        format!("{scheme}://{authority}{path}{location}")
    } else {
        format!("{scheme}://{authority}{}/{location}", path.rsplit_once('/')?.0)
    };
    let target: Uri = target.parse().ok()?;
    if origin(&target)? != origin(base)? {
        return None;
    }
    let mut parts = base.clone().into_parts();
    parts.path_and_query = target.into_parts().path_and_query;
    Uri::from_parts(parts).ok()
}

fn origin(url: &Uri) -> Option<(&str, String, u16)> {
    let scheme = url.scheme_str()?;
    let port = url.port_u16().unwrap_or(if scheme == "https" { 443 } else { 80 });
    Some((scheme, url.host()?.to_ascii_lowercase(), port))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn resolve(location: &str) -> Option<String> {
        same_origin_target(&Uri::from_static("https://a.test/auth/user?q"), location)
            .map(|url| url.to_string())
    }

    #[test]
    fn a_location_is_resolved_within_the_origin() {
        for (location, path) in [
            ("https://A.test:443/x?y#z", Some("/x?y")),
            ("//a.test/x", Some("/x")),
            ("/x?u=a:b", Some("/x?u=a:b")),
            ("user/", Some("/auth/user/")),
            ("?r", Some("/auth/user?r")),
            ("http://a.test:443/x", None),
            ("https://a.test:444/x", None),
            ("https://a.test@b.test/x", None),
            ("//b.test/x", None),
            ("a.test:443", None),
        ] {
            assert_eq!(resolve(location), path.map(|path| format!("https://a.test{path}")), "{location}");
        }
    }

    proptest::proptest! {
        #[test]
        fn no_location_leaves_the_origin(location in r"(https?:|//|[ab]\.test|443|[/:@?#.%\\]|\PC){0,8}") {
            proptest::prop_assert!(resolve(&location).is_none_or(|url| url.starts_with("https://a.test/")));
        }
    }
}
