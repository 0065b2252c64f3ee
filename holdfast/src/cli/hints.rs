//! Error messages about credentials and certificates, which name the flags that resolve them.

use std::time::{Duration, UNIX_EPOCH};

use rustls::pki_types::UnixTime;

use super::table::printable;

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
