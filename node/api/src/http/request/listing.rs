//! Parser of the query of a listing: `?prefix=&after=&limit=`.

use std::borrow::Cow;

use http::{Method, Uri};
use node_dataplane::service::listing::Listing;
use node_model::stream::NAME_BYTES_MAX;

use crate::http::{
    errors::{ApiError, ErrorCode, not_allowed},
    query::{is_local, parameters},
};

/// Most streams on a page, which is also the default.
const LIMIT_MAX: usize = 1000;

pub(super) fn listing(method: &Method, uri: &Uri) -> Result<Listing, ApiError> {
    if method != Method::GET && method != Method::HEAD {
        return Err(not_allowed("GET, HEAD, OPTIONS"));
    }
    let names = ["prefix", "after", "limit"];
    let parameters = parameters(uri, names)?;
    for (name, value) in names.iter().zip(&parameters) {
        let is_valid = |value: &str| value.len() <= NAME_BYTES_MAX && !value.contains('\0');
        if !value.as_deref().is_none_or(is_valid) {
            let message = format!("{name} must be at most {NAME_BYTES_MAX} bytes long, and must not contain NUL");
            return Err(ErrorCode::BadQuery.with_message(message));
        }
    }
    let [prefix, after, limit] = parameters.map(|value| value.map(Cow::into_owned));
    let limit = match limit {
        None => LIMIT_MAX,
        Some(limit) => whole(&limit)
            .filter(|limit| (1..=LIMIT_MAX).contains(limit))
            .ok_or_else(|| {
                ErrorCode::BadQuery.with_message(format!("limit must be an integer from 1 to {LIMIT_MAX}"))
            })?,
    };
    Ok(Listing {
        prefix: prefix.unwrap_or_default(),
        // An empty name comes before all others.
        after: after.filter(|after| !after.is_empty()),
        limit,
        local: is_local(uri)?,
        only: None,
    })
}

/// A number in digits.
fn whole(text: &str) -> Option<usize> {
    let plain = text.bytes().all(|byte| byte.is_ascii_digit()) && text.len() <= 4;
    plain.then(|| text.parse().ok()).flatten()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_query_selects_a_page() {
        type Asked<'a> = (&'a str, Option<&'a str>, usize, bool);
        let table: [(&str, Result<Asked<'_>, &str>); 12] = [
            ("", Ok(("", None, 1000, false))),
            ("?limit=1", Ok(("", None, 1, false))),
            (
                "?limit=1000&prefix=a%2Fb&after=a%2Fb%20c",
                Ok(("a/b", Some("a/b c"), 1000, false)),
            ),
            ("?after=&consistency=local&other=1", Ok(("", None, 1000, true))),
            ("?limit=0", Err("bad_query")),
            ("?limit=1001", Err("bad_query")),
            ("?limit=", Err("bad_query")),
            ("?limit=%2B5", Err("bad_query")),
            ("?limit=5&limit=5", Err("bad_query")),
            ("?prefix=%ff", Err("bad_query")),
            ("?after=%00", Err("bad_query")),
            ("?consistency=other", Err("bad_query")),
        ];
        for (query, expected) in table {
            let uri: Uri = format!("/demo/streams{query}").parse().expect("a path");
            let found = listing(&Method::GET, &uri);
            let found = found
                .as_ref()
                .map(|found| (found.prefix.as_str(), found.after.as_deref(), found.limit, found.local))
                .map_err(|error| error.code);
            assert_eq!(found, expected, "{query}");
        }
        let posted = listing(&Method::POST, &Uri::from_static("/demo/streams"));
        assert_eq!(posted.unwrap_err().status, 405);
    }
}
