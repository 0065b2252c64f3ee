//! The URL prefixes that `http.stream_roots` may list: those that no other route uses.

/// First segments of the server's own routes.
pub const SERVER_SEGMENTS: [&str; 5] = ["cluster", "healthz", "metrics", "readyz", "v1"];

/// With this query, `/{bucket}` is a bucket even under `http.streams_at_root`. Other servers ignore it.
pub const BUCKET_QUERY: &str = "?resource=bucket";

/// The server's routes below `/v1`.
const V1_SEGMENTS: [&str; 5] = ["bootstrap", "follow", "retention", "snapshot", "stream"];

/// Whether `/{bucket}/{stream}` accepts the characters and the length of this name.
#[must_use]
pub fn is_bucket_name(name: &str) -> bool {
    let fits = |b: u8| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'_' || b == b'-';
    (4..=64).contains(&name.len()) && name.bytes().all(fits)
}

/// What follows the longest root that a path is below.
#[must_use]
pub fn strip<'a>(roots: &[String], path: &'a str) -> Option<&'a str> {
    let below = |root: &String| path.strip_prefix(root.trim_end_matches('/'))?.strip_prefix('/');
    roots.iter().filter_map(below).min_by_key(|rest| rest.len())
}

/// Checks a root, which may end in a slash.
pub(super) fn check(root: &str) -> Result<(), String> {
    let Some(path) = root.strip_prefix('/') else {
        return Err("expected a path that starts with a slash, such as \"/v1/streams\"".to_owned());
    };
    let segments: Vec<&str> = path.split_terminator('/').collect();
    let is_plain = |b: u8| b.is_ascii_alphanumeric() || b"-._~".contains(&b);
    let is_valid = |segment: &&str| !matches!(*segment, "" | "." | ".." | "__ds") && segment.bytes().all(is_plain);
    if !segments.iter().all(is_valid) {
        return Err("a segment consists of letters, digits and -._~, and is none of ., .. and __ds".to_owned());
    }
    match segments[..] {
        ["v1", second, ..] if V1_SEGMENTS.contains(&second) => Err(format!("/v1/{second} is a route of the server")),
        ["v1", _, ..] | ["streams"] => Ok(()),
        [first, ..] if SERVER_SEGMENTS.contains(&first) => Err(format!("/{first} has routes of the server")),
        [bucket] if is_bucket_name(bucket) => Err(format!(
            "it would hide the streams of the bucket {bucket} at /{bucket}/{{stream}}; use \"/v1/{bucket}\", or \"/\" to \
             serve every stream of that bucket below /{bucket}"
        )),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_root_is_a_plain_path_that_no_route_uses() {
        for root in ["/", "/db", "/db/", "/v1/streams", "/streams", "/agents/v2", "/My.App"] {
            assert_eq!(check(root), Ok(()), "{root}");
        }
        let malformed = [
            "",
            "db",
            "http://a/db",
            "//",
            "/a//b",
            "/a/..",
            "/a b",
            "/a?b",
            "/a%2F",
            "/é",
            "/db/*",
            "/a/__ds",
        ];
        let taken = [
            "/v1",
            "/v1/stream",
            "/v1/stream/a",
            "/v1/follow/",
            "/cluster/a",
            "/metrics",
            "/orders",
        ];
        for root in malformed.into_iter().chain(taken) {
            assert!(check(root).is_err(), "{root}");
        }
    }

    #[test]
    fn the_longest_root_applies() {
        let roots = ["/", "/db/", "/db/old"].map(str::to_owned);
        for (path, rest) in [("/a/b", "a/b"), ("/db/a", "a"), ("/db/old/a", "a"), ("/dbx/a", "dbx/a")] {
            assert_eq!(strip(&roots, path), Some(rest));
        }
        assert_eq!(strip(&roots[1..], "/db"), None);
    }
}
