//! Entity tags of a restored cluster.
//!
//! A restore or forced recovery may drop the newest writes, after which the same incarnations and offsets identify other bytes. So every
//! tag of such a cluster ends in `@COUNT-ORIGIN`. That suffix is added to responses and removed from conditions here; the rest of the node
//! sees plain tags. A tag without it is from before the restore, and matches nothing. Clusters that were never restored have no suffix.

use http::{HeaderMap, HeaderName, HeaderValue, header};
use node_membership::identity::Restore;
use node_model::stream::Offset;

use super::{
    errors::{ApiError, ErrorCode},
    headers::Headers,
};

pub(super) const CONDITIONS: [HeaderName; 2] = [header::IF_MATCH, header::IF_NONE_MATCH];

/// A valid tag that no stream has.
const STALE: &str = "stale";

fn suffix(restore: Restore) -> String {
    format!("@{}-{:08x}", restore.count, restore.origin.0 as u32)
}

/// Whether a request has a condition that names a tag.
pub(super) fn names_a_tag(headers: &impl Headers) -> bool {
    let mut values = CONDITIONS.iter().flat_map(|name| headers.values_of(name));
    values.any(|value| value.as_bytes().contains(&b'"'))
}

/// The error for a request that names a tag, while this node does not know whether its cluster was restored.
pub(super) fn unknown() -> ApiError {
    let message = "this node has not joined its cluster yet, and cannot evaluate entity tags; retry later";
    ErrorCode::NoLeader.with_message(message)
}

/// A quoted tag with the suffix.
pub(super) fn qualified(tag: &str, restore: Restore) -> Option<String> {
    Some(format!("{}{}\"", tag.strip_suffix('"')?, suffix(restore)))
}

/// Adds the suffix to the tag of a response.
pub(super) fn qualify(headers: &mut HeaderMap, restore: Restore) {
    let tag = headers
        .get(header::ETAG)
        .and_then(|tag| qualified(tag.to_str().ok()?, restore));
    if let Some(Ok(qualified)) = tag.map(HeaderValue::try_from) {
        headers.insert(header::ETAG, qualified);
    }
}

/// Removes the suffix from the tags in the conditions of a request, and replaces tags that lack it. Invalid conditions stay invalid.
pub(super) fn resolve(headers: &mut HeaderMap, restore: Restore) {
    for name in CONDITIONS {
        let header::Entry::Occupied(mut values) = headers.entry(name) else {
            continue;
        };
        values.iter_mut().for_each(|value| resolve_value(value, restore));
    }
}

/// The same for one value of a condition.
pub(super) fn resolve_value(value: &mut HeaderValue, restore: Restore) {
    let suffix = suffix(restore);
    let Ok(text) = value.to_str() else { return };
    // Every second part is between quotes.
    let parts = text.split('"').enumerate().map(|(at, part)| match at % 2 {
        0 => part,
        // An offset has its own token.
        _ if Offset::parse_qualified(part).is_ok() => part,
        _ => part.strip_suffix(&suffix).unwrap_or(STALE),
    });
    if let Ok(resolved) = HeaderValue::try_from(parts.collect::<Vec<_>>().join("\"")) {
        *value = resolved;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use node_membership::identity::UniqueId;

    const RESTORE: Restore = Restore {
        count: 2,
        origin: UniqueId(0xab),
    };

    #[test]
    fn a_response_gets_the_suffix() {
        for (tag, expected) in [
            (r#""5:0:3:c""#, r#""5:0:3:c@2-000000ab""#),
            (r#"W/"5:0:3""#, r#"W/"5:0:3@2-000000ab""#),
        ] {
            let mut headers = HeaderMap::from_iter([(header::ETAG, HeaderValue::from_static(tag))]);
            qualify(&mut headers, RESTORE);
            assert_eq!(headers[header::ETAG], expected);
        }
    }

    #[test]
    fn only_tags_of_this_restore_can_match() {
        let table = [
            (r#""5:0:3@2-000000ab""#, r#""5:0:3""#),
            (r#"W/"5:0:3@2-000000ab", "5:0:4""#, r#"W/"5:0:3", "stale""#),
            (r#""5:0:3@1-000000ab""#, r#""stale""#),
            (r#""5:0:3@2-000000ac""#, r#""stale""#),
            ("*", "*"),
            (r#""5:0:3"#, r#""stale"#),
        ];
        for name in CONDITIONS {
            for (sent, expected) in table {
                let mut headers = HeaderMap::new();
                headers.append(&name, HeaderValue::from_static(sent));
                headers.append(&name, HeaderValue::from_static(sent));
                resolve(&mut headers, RESTORE);
                assert!(
                    headers.get_all(&name).iter().eq([expected; 2].iter()),
                    "{sent}: {headers:?}"
                );
            }
        }
    }
}
