//! Error messages for the command line. The server's own hints name HTTP methods and headers; these name commands and flags.

use serde_json::Value;

/// The message for an error of the server, given its code, its message and its other fields.
pub(super) fn message(code: &str, original: String, fields: &Value) -> String {
    let field = |name: &str| match &fields[name] {
        Value::Null => "?".to_owned(),
        Value::String(text) => text.clone(),
        other => other.to_string(),
    };
    match code {
        "stream_not_found" => "stream not found: create it with `holdfast stream create`".into(),
        "bucket_not_found" => "bucket not found: create it with `holdfast bucket create`".into(),
        "bad_bucket" => "invalid bucket name: use 4 to 64 characters from a-z, 0-9, _ and -".into(),
        "method_not_allowed" => "this path is reserved, and cannot name a stream or a bucket: use another name".into(),
        "not_a_stream" => "this path names a bucket: omit the leading slash of the stream name".into(),
        "bucket_exists" => "the bucket already exists: change its retention policy with `holdfast bucket update`".into(),
        "incarnation_mismatch" => "the stream was deleted and created again, or restored: its offsets are no longer valid".into(),
        "bucket_not_empty" => {
            "the bucket is not empty: list its streams with `holdfast stream ls`, and delete them with `holdfast stream rm`. \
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
        "invalid_json" => format!("{original}; for one JSON value per line, use --lines"),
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
        "SUBSCRIPTION_NOT_FOUND" => "subscription not found: create it with `holdfast subscription create`".into(),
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

/// The message for 401 to a request without a token.
pub(super) const NO_TOKEN: &str = "the server requires a token: set HOLDFAST_TOKEN";

/// The hint for a TLS error.
pub(super) fn of_tls(error: &rustls::Error) -> &'static str {
    use rustls::{CertificateError::*, Error};
    match error {
        Error::InvalidCertificate(NotValidForName | NotValidForNameContext { .. }) => {
            "use a host name in --url that the certificate covers"
        }
        Error::InvalidCertificate(Expired | ExpiredContext { .. } | NotValidYet | NotValidYetContext { .. }) => {
            "renew the server's certificate, or correct this machine's clock"
        }
        Error::InvalidCertificate(_) => "to trust a private CA or a self-signed certificate, pass it with --ca",
        Error::AlertReceived(_) => {
            "if the server requires a client certificate, pass a valid one with --cert and --key"
        }
        _ => "if the server does not use TLS, use http:// in --url",
    }
}
