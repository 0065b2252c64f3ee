//! The routes below `/v1/stream/__ds/`, which the protocol reserves for subscriptions.

/// A path below `/v1/stream/__ds/`. Its parts are still percent-encoded, because an id may contain an encoded slash.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::http) enum ReservedPath<'a> {
    /// `jwks.json`
    Keys,
    /// `subscriptions/{id}`, or a resource below it.
    Subscription(&'a str, SubscriptionResource<'a>),
}

/// What follows `subscriptions/{id}`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::http) enum SubscriptionResource<'a> {
    /// Nothing: the subscription itself.
    Root,
    /// `streams`
    Streams,
    /// `streams/{path}`
    Stream(&'a str),
    /// `claim`
    Claim,
    /// `ack`
    Ack,
    /// `callback`
    Callback,
    /// `release`
    Release,
    /// `status`
    Status,
    /// `seek`
    Seek,
    /// `positions`
    Positions,
    /// `retry`
    Retry,
    /// `pause`
    Pause,
    /// `resume`
    Resume,
    /// `wakes/{generation}`
    Wake(&'a str),
}

impl<'a> ReservedPath<'a> {
    /// The route of what follows `/v1/stream/__ds/`.
    pub(super) fn parse(path: &'a str) -> Option<Self> {
        if path == "jwks.json" {
            return Some(Self::Keys);
        }
        let mut segments = path.strip_prefix("subscriptions/")?.splitn(3, '/');
        let id = segments.next().filter(|id| !id.is_empty())?;
        let resource = match (segments.next(), segments.next()) {
            (None, _) => SubscriptionResource::Root,
            (Some("streams"), None) => SubscriptionResource::Streams,
            (Some("streams"), Some(stream)) => SubscriptionResource::Stream(stream),
            (Some("claim"), None) => SubscriptionResource::Claim,
            (Some("ack"), None) => SubscriptionResource::Ack,
            (Some("callback"), None) => SubscriptionResource::Callback,
            (Some("release"), None) => SubscriptionResource::Release,
            (Some("status"), None) => SubscriptionResource::Status,
            (Some("seek"), None) => SubscriptionResource::Seek,
            (Some("positions"), None) => SubscriptionResource::Positions,
            (Some("retry"), None) => SubscriptionResource::Retry,
            (Some("pause"), None) => SubscriptionResource::Pause,
            (Some("resume"), None) => SubscriptionResource::Resume,
            (Some("wakes"), Some(generation)) => SubscriptionResource::Wake(generation),
            _ => return None,
        };
        Some(Self::Subscription(id, resource))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_reserved_path_has_its_route() {
        let of = |id, resource| Some(ReservedPath::Subscription(id, resource));
        let table = [
            ("jwks.json", Some(ReservedPath::Keys)),
            ("subscriptions/a", of("a", SubscriptionResource::Root)),
            ("subscriptions/a%2Fack", of("a%2Fack", SubscriptionResource::Root)),
            ("subscriptions/ack/ack", of("ack", SubscriptionResource::Ack)),
            ("subscriptions/a/streams", of("a", SubscriptionResource::Streams)),
            (
                "subscriptions/a/streams/b/c",
                of("a", SubscriptionResource::Stream("b/c")),
            ),
            ("subscriptions/a/wakes/7", of("a", SubscriptionResource::Wake("7"))),
            ("subscriptions/a/wakes", None),
            ("subscriptions/a/claim/b", None),
            ("subscriptions/a/", None),
            ("subscriptions/", None),
            ("subscriptions", None),
            ("cluster", None),
            ("keys", None),
            ("", None),
        ];
        for (path, expected) in table {
            assert_eq!(ReservedPath::parse(path), expected, "{path}");
        }
    }
}
