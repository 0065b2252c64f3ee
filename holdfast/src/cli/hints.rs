//! Error messages for the command line. The server's own hints name HTTP methods and headers; these name commands and flags.

use std::time::{Duration, UNIX_EPOCH};

use rustls::pki_types::UnixTime;
use serde_json::Value;

use super::table::printable;

/// The message for an error of the server, given its code, its message and its other fields.
pub(super) fn message(code: &str, original: String, fields: &Value) -> String {
    let field = |name: &str| match &fields[name] {
        Value::Null => "?".to_owned(),
        Value::String(text) => text.clone(),
        other => other.to_string(),
    };
    if let Some(what) = missing(code) {
        return format!("{what} not found: create it with `holdfast {what} create`");
    }
    match code {
        "bad_bucket" => "invalid bucket name: use 4 to 64 characters from a-z, 0-9, _ and -".into(),
        "method_not_allowed" => "this path is reserved, and cannot name a stream or a bucket: use another name".into(),
        "not_a_stream" => "this path names a bucket: omit the leading slash of the stream name".into(),
        "bucket_exists" => "the bucket already exists: change its retention policy with `holdfast bucket update`".into(),
        "incarnation_mismatch" => "the stream was deleted and created again, or restored: its offsets are no longer valid".into(),
        "bucket_not_empty" => {
            "the bucket is not empty: delete its streams with `holdfast stream rm --prefix BUCKET/`. \
             Expired streams, and deleted streams with forks, count until they are collected"
                .into()
        }
        "stream_exists" => {
            "the stream already exists with a different --content-type, --closed, expiry or retention: inspect it with \
             `holdfast stream info`, or delete it with `holdfast stream rm`"
                .into()
        }
        "content_type_mismatch" => format!("the stream's content type is {}: correct or omit -t", field("expected")),
        "bad_content_type" => "invalid content type: -t takes text, json, bytes, or a media type such as text/csv".into(),
        "bad_expires_at" => "invalid --expires-at: use an RFC 3339 timestamp such as 2026-07-01T12:00:00Z".into(),
        "bad_offset" => "invalid --offset: use -1, now, or an offset that the server returned".into(),
        "offset_trimmed" => format!("this data was trimmed: continue with --offset {}", field("earliest")),
        "offset_beyond_tail" => format!("--offset is past the end of the stream, which is {}", field("tail")),
        "body_too_large" | "json_message_too_large" => {
            let setting = if code == "body_too_large" { "http.max_body" } else { "http.json_max_message" };
            format!("a message exceeds the server's limit of {} bytes ({setting})", field("max_bytes"))
        }
        "bad_producer" => "invalid --producer or --epoch: the id has 1 to 256 bytes, and the epoch is below 2^53".into(),
        "producer_fenced" => format!("this producer has already written with epoch {}: use a higher --epoch", field("epoch")),
        "producer_seq_conflict" | "producer_seq_not_zero" | "producer_forgotten" => {
            "the stream no longer has this producer's state: check which data is stored, and append the rest with a higher \
             --epoch"
                .into()
        }
        "too_many_producers" => "the stream has too many producers: reuse one with --producer and a higher --epoch".into(),
        "INVALID_REQUEST" => with_flag(original),
        "bad_header" if original.starts_with("Stream-Mode") => {
            "--mode json needs a content type that ends in +json, such as -t application/ld+json".into()
        }
        "SUBSCRIPTION_ALREADY_EXISTS" => {
            "the subscription already exists with a different configuration: inspect it with `holdfast subscription show`, or \
             delete it with `holdfast subscription delete`"
                .into()
        }
        "outcome_unknown" => "the outcome is unknown: the write may or may not have been applied".into(),
        "bad_query" if original.contains("envelope") => "--timestamps and --offsets need a JSON stream".into(),
        "bad_query" if original.starts_with("since") => {
            "invalid --since: use a duration such as 1h, or an RFC 3339 timestamp such as 2026-07-01T12:00:00Z".into()
        }
        _ => original.replace("consistency=local", "--consistency local"),
    }
}

/// What does not exist, as the name of its command.
pub(super) fn missing(code: &str) -> Option<&'static str> {
    match code {
        "stream_not_found" => Some("stream"),
        "bucket_not_found" => Some("bucket"),
        "SUBSCRIPTION_NOT_FOUND" => Some("subscription"),
        _ => None,
    }
}

/// Replaces the field of a subscription that begins a message with its flag.
fn with_flag(message: String) -> String {
    let (field, rest) = message.split_at(message.find([' ', ':']).unwrap_or(0));
    match field {
        "lease_ttl_ms" => "--lease must be from 1s to 10m".to_owned(),
        "webhook.url" => format!("--webhook{rest}"),
        "concurrency" | "description" | "max_attempts" | "max_streams" | "offset" | "pattern" | "wake_stream" => {
            format!("--{}{rest}", field.replace('_', "-"))
        }
        _ => message,
    }
}

/// The options of a server, and their counterparts for the source of a copy.
pub(super) const SOURCE_OPTIONS: [(&str, &str); 7] = [
    ("--token-file", "--from-token-file"),
    ("--url or HOLDFAST_URL", "--from"),
    ("--url", "--from"),
    ("--ca", "--from-ca"),
    ("--cert", "--from-cert"),
    ("--key", "--from-key"),
    ("HOLDFAST_TOKEN", "HOLDFAST_FROM_TOKEN"),
];

/// The message for 401 to a request without a token.
pub(super) const NO_TOKEN: &str = "the server requires a token: set HOLDFAST_TOKEN";

/// The cause of a TLS error, and its remedy. The library's own text has the names of its enum variants.
pub(super) fn of_tls(error: &rustls::Error) -> String {
    use rustls::{AlertDescription as Alert, Error};
    let text = match error {
        Error::InvalidCertificate(defect) => return of_certificate(defect),
        Error::AlertReceived(Alert::CertificateRequired) => {
            "the server requires a client certificate; pass one with --cert and --key"
        }
        Error::AlertReceived(Alert::ProtocolVersion) | Error::PeerIncompatible(_) => {
            "the server supports none of this client's TLS versions and cipher suites"
        }
        Error::AlertReceived(_) => {
            "the server rejected the connection; if it requires a client certificate, pass a valid one with --cert and --key"
        }
        _ => "the response is not valid TLS; if the server does not use TLS, use http:// in --url",
    };
    text.to_owned()
}

fn of_certificate(defect: &rustls::CertificateError) -> String {
    use rustls::CertificateError::*;
    const OF_NAME: &str = "use a host name in --url that the certificate covers";
    const OF_TIME: &str = "renew it, or correct this machine's clock";
    let date = |time: &UnixTime| humantime::format_rfc3339_seconds(UNIX_EPOCH + Duration::from_secs(time.as_secs()));
    let defect = match defect {
        NotValidForNameContext { expected, presented } if !presented.is_empty() => {
            let names: Vec<_> = presented.iter().map(|name| presented_name(name)).collect();
            format!(
                "is valid for {}, but not for {}; {OF_NAME}",
                names.join(", "),
                expected.to_str()
            )
        }
        NotValidForName | NotValidForNameContext { .. } => format!("is not valid for this host; {OF_NAME}"),
        ExpiredContext { not_after, .. } => format!("expired at {}; {OF_TIME}", date(not_after)),
        NotValidYetContext { not_before, .. } => format!("is not valid before {}; {OF_TIME}", date(not_before)),
        Expired | NotValidYet => format!("is outside its validity period; {OF_TIME}"),
        InvalidPurpose | InvalidPurposeContext { .. } => {
            "is not meant for a server; issue it with the extended key usage serverAuth".to_owned()
        }
        _ => "is not signed by a trusted CA; to trust a private CA or a self-signed certificate, pass it with --ca"
            .to_owned(),
    };
    format!("the server's certificate {defect}")
}

/// Unwraps `DnsName("a.example")` and `IpAddress(10.0.0.1)`.
fn presented_name(name: &str) -> String {
    let inner = name.split_once('(').and_then(|(_, rest)| rest.strip_suffix(')'));
    printable(inner.unwrap_or(name).trim_matches('"'))
}

#[cfg(test)]
mod tests {
    use rustls::{AlertDescription, CertificateError, Error, InvalidMessage};

    use super::*;

    #[test]
    fn tls_errors_are_described_without_the_names_of_the_library() {
        let other_name = CertificateError::NotValidForNameContext {
            expected: "b.test".try_into().unwrap(),
            presented: vec![r#"DnsName("a.test")"#.to_owned(), "IpAddress(10.0.0.1)".to_owned()],
        };
        let expired = CertificateError::ExpiredContext {
            time: UnixTime::since_unix_epoch(Duration::from_secs(90)),
            not_after: UnixTime::since_unix_epoch(Duration::from_secs(60)),
        };
        let table: [(Error, &str); 5] = [
            (other_name.into(), "is valid for a.test, 10.0.0.1, but not for b.test;"),
            (expired.into(), "expired at 1970-01-01T00:01:00Z;"),
            (CertificateError::UnknownIssuer.into(), "is not signed by a trusted CA;"),
            (
                Error::AlertReceived(AlertDescription::CertificateRequired),
                "requires a client certificate;",
            ),
            (InvalidMessage::InvalidContentType.into(), "is not valid TLS;"),
        ];
        for (error, expected) in table {
            assert!(of_tls(&error).contains(expected), "{}", of_tls(&error));
        }
    }
}
