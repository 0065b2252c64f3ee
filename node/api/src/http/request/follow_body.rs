//! Parser of the body of `POST /v1/follow`: the selection, and the positions of a client that tracks them.

use std::{collections::BTreeMap, fmt, marker::PhantomData};

use node_dataplane::service::follow::{
    FollowQuery, POSITIONS_BYTES_MAX, Positions, Selection, Start, Tracked, position_bytes,
};
use node_model::stream::{Offset, StreamName};
use serde::{
    Deserialize, Deserializer,
    de::{self, MapAccess, Visitor},
};

use super::follow::{FollowMode, FollowOptions, FollowRequest, stream, too_many_streams, with_prefix};
use crate::http::errors::{ApiError, ErrorCode};

/// The longest body: the positions, a prefix, and the names of the fields.
pub(in crate::http) const BYTES_MAX: u64 = POSITIONS_BYTES_MAX as u64 + 4096;

#[derive(Deserialize)]
#[serde(deny_unknown_fields, expecting = "an object with streams or prefix")]
struct Body {
    prefix: Option<String>,
    #[serde(default)]
    streams: ByPath<Option<String>>,
    #[serde(default)]
    closed: ByPath<String>,
}

/// The members of an object in their order, with repetitions. Their number is bounded as if each had a position.
#[derive(Default)]
struct ByPath<T>(Vec<(String, T)>);

impl<'de, T: Deserialize<'de>> Deserialize<'de> for ByPath<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(Members(PhantomData))
    }
}

struct Members<T>(PhantomData<T>);

impl<'de, T: Deserialize<'de>> Visitor<'de> for Members<T> {
    type Value = ByPath<T>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object whose keys are the paths of streams")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
        let (mut members, mut bytes) = (Vec::new(), 0);
        while let Some((path, value)) = map.next_entry::<String, T>()? {
            bytes += position_bytes(&path);
            if bytes > POSITIONS_BYTES_MAX {
                return Err(de::Error::custom("too many streams"));
            }
            members.push((path, value));
        }
        Ok(ByPath(members))
    }
}

fn invalid(message: impl fmt::Display) -> ApiError {
    ErrorCode::BadFollow.with_message(format!("invalid request body: {message}"))
}

/// The request with this body, which may list up to `streams_max` streams.
///
/// # Errors
/// 400 for an invalid body, or too many streams.
pub(in crate::http) fn request(
    options: FollowOptions,
    body: &[u8],
    streams_max: usize,
) -> Result<FollowRequest, ApiError> {
    let text = body.strip_prefix("\u{feff}".as_bytes()).unwrap_or(body);
    let Body {
        prefix,
        streams,
        closed,
    } = serde_json::from_slice(text).map_err(invalid)?;
    let prefix = prefix.as_deref().map(with_prefix).transpose().map_err(invalid)?;
    match (&prefix, streams.0.len() + closed.0.len()) {
        (Some(_), _) => {}
        (None, 0) => {
            return Err(invalid(
                "either prefix, or streams with at least one stream, is required",
            ));
        }
        (None, count) if count > streams_max => return Err(too_many_streams(streams_max)),
        (None, _) => {}
    }
    let mut positions = Vec::new();
    for (path, offset) in streams.0 {
        let position = offset.as_deref().map(Offset::parse_qualified).transpose();
        let position = position.map_err(|bad| {
            ErrorCode::BadOffset
                .with_message(bad.to_string())
                .with_field("stream", &*path)
        })?;
        positions.push((path, position.map(Tracked::At)));
    }
    for (path, token) in closed.0 {
        let bad = |_| invalid("each value in closed must be an incarnation token").with_field("stream", &*path);
        let token = token.parse().map_err(bad)?;
        positions.push((path, Some(Tracked::Finished(token))));
    }
    let (mut paths, mut tracked) = (BTreeMap::new(), BTreeMap::new());
    for (path, position) in positions {
        let name = stream(&path).map_err(invalid)?;
        if prefix.as_ref().is_some_and(|prefix| !is_below(prefix, &name)) {
            return Err(invalid(format_args!("{name} does not have the prefix")));
        }
        if paths.insert(name.clone(), path).is_some() {
            return Err(invalid(format_args!("{name} is listed more than once")));
        }
        tracked.extend(position.map(|position| (name, position)));
    }
    let selection = match prefix {
        Some(prefix) => {
            paths.clear();
            prefix
        }
        None => Selection::Streams(paths.keys().cloned().collect()),
    };
    // A single stream delays no other, and a single event leaves no time for a retry. A prefix has no paths.
    let may_defer = options.inline_errors && paths.len() > 1 && options.mode != FollowMode::Once;
    let others = (options.from, options.window);
    Ok(FollowRequest {
        query: FollowQuery {
            selection,
            start: Start::Positions(Positions {
                tracked,
                others,
                from_snapshot: options.from_snapshot,
            }),
            local: options.local,
            may_defer,
        },
        paths,
        options,
    })
}

fn is_below(selection: &Selection, stream: &StreamName) -> bool {
    matches!(selection, Selection::Prefix { bucket, prefix } if stream.bucket() == bucket && stream.name().starts_with(prefix))
}

#[cfg(test)]
mod tests {
    use node_dataplane::service::Window;
    use node_model::stream::ReadPosition;
    use proptest::prelude::*;

    use super::*;
    use crate::http::request::FollowMode;

    fn parse(body: &str) -> Result<FollowRequest, &'static str> {
        let options = FollowOptions {
            from: ReadPosition::Start,
            window: Window::default(),
            local: false,
            envelope: false,
            compact: false,
            inline_errors: false,
            from_snapshot: false,
            mode: FollowMode::Sse,
        };
        request(options, body.as_bytes(), 2).map_err(|error| error.code)
    }

    #[test]
    fn an_invalid_body_is_rejected() {
        let many: Vec<String> = (0..50_000).map(|number| format!(r#""a/{number}":null"#)).collect();
        let many = format!(r#"{{"prefix":"a/","streams":{{{}}}}}"#, many.join(","));
        let table = [
            ("", "bad_follow"),
            ("{}", "bad_follow"),
            (r#"{"streams":["a"]}"#, "bad_follow"),
            (r#"{"stream":{"a":null}}"#, "bad_follow"),
            (r#"{"streams":{"a":5}}"#, "bad_follow"),
            (r#"{"streams":{"a":null,"a":null}}"#, "bad_follow"),
            (r#"{"streams":{"a":null,"_default/a":null}}"#, "bad_follow"),
            (r#"{"streams":{"a//b":null}}"#, "bad_follow"),
            (r#"{"streams":{"a":"x"}}"#, "bad_offset"),
            (r#"{"streams":{"a":null,"b":null,"c":null}}"#, "too_many_streams"),
            (
                r#"{"streams":{"a":null},"closed":{"a":"7310482659104417"}}"#,
                "bad_follow",
            ),
            (r#"{"prefix":"a"}"#, "bad_follow"),
            (r#"{"prefix":"a/b","streams":{"a/c":null}}"#, "bad_follow"),
            (r#"{"prefix":"a/","closed":{"a/c":"7"}}"#, "bad_follow"),
            (&many, "bad_follow"),
        ];
        for (body, code) in table {
            assert_eq!(parse(body).err(), Some(code), "{body:.100}");
        }
        assert!(parse("\u{feff}{\"prefix\":\"a/\"}\r\n").is_ok());
    }

    #[test]
    fn a_position_fits_into_its_share_of_the_body() {
        let path = "a/\"é\\";
        let position = format!("{}~7310482659104417", Offset(u64::MAX));
        let member = serde_json::json!({ path: position }).to_string();
        assert!(member.len() <= position_bytes(path));
    }

    proptest! {
        #[test]
        fn no_body_panics(body in r#"\{("(prefix|streams|closed)":("[a/]{0,3}"|\{("[a/.]{0,3}":(null|"(-1|now|[0-9~]{0,18})"),?){0,3}\}),?){0,3}\}"#) {
            let _either = parse(&body);
        }
    }
}
