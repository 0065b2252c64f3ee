//! Responses of a store, and what the S3 cold store makes of each, against a scripted server.
#![expect(
    clippy::disallowed_methods,
    reason = "a test with real sockets, outside of a simulation"
)]

mod fake;

use std::{
    collections::BTreeMap,
    io,
    sync::{
        Arc, Mutex,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use aws_credential_types::provider::{ProvideCredentials, error::CredentialsError, future};
use bytes::Bytes;
use fake::{Received, Reply, ScriptedStore, answer, raw, refuse};
use storage::{cold::ColdStore, error::ColdError};
use storage_s3::{
    Encryption, FailureCause, S3ColdStore, S3Options,
    aws_sdk_s3::config::{self, AsyncSleep, Region, Sleep},
};
use tokio::net::TcpSocket;

async fn open(options: S3Options) -> S3ColdStore {
    S3ColdStore::open(options).await.unwrap()
}

fn io_error(error: ColdError) -> io::Error {
    match error {
        ColdError::Io(error) => error,
        other => panic!("{other:?}"),
    }
}

fn pieces() -> Vec<Bytes> {
    vec![Bytes::from_static(b"one "), Bytes::new(), Bytes::from_static(b"two")]
}

#[tokio::test]
async fn the_bucket_is_below_the_path_of_the_endpoint() {
    for (path, expected) in [
        ("/", "/bucket/a"),
        ("/storage/v1/s3", "/storage/v1/s3/bucket/a"),
        ("/storage/v1/s3/", "/storage/v1/s3/bucket/a"),
        ("/s3// ", "/s3/bucket/a"),
        ("/s3#top", "/s3/bucket/a"),
    ] {
        // With an IP address, the SDK also puts the bucket into the path if it is asked not to.
        for path_style in [true, false] {
            let fake = ScriptedStore::new(|_, _| answer("200 OK", "etag: \"x\"\r\n", "")).await;
            let options = S3Options {
                endpoint: fake.options().endpoint.map(|endpoint| endpoint + path),
                path_style,
                ..fake.options()
            };
            open(options).await.put_if_absent("a", pieces()).await.unwrap();
            assert_eq!(fake.requests()[0].path(), expected, "{path:?}, {path_style}");
        }
    }
}

#[tokio::test]
async fn a_put_is_conditional_and_has_a_checksum_in_its_headers() {
    let fake = ScriptedStore::new(|_, _| answer("200 OK", "etag: \"x\"\r\n", "")).await;
    open(fake.options()).await.put_if_absent("a/b", pieces()).await.unwrap();
    let request = &fake.requests()[0];
    assert!(request.head.starts_with("PUT /bucket/a/b?"), "{}", request.head);
    assert_eq!(request.header("if-none-match"), Some("*"));
    assert_eq!(request.header("content-length"), Some("7"));
    assert_eq!(request.header("content-encoding"), None);
    assert_eq!(request.header("transfer-encoding"), None);
    // Header values come in small letters here: compared without regard to case.
    let crc = crc32c::crc32c(b"one two").to_be_bytes();
    let crc = aws_smithy_types::base64::encode(crc).to_ascii_lowercase();
    assert_eq!(request.header("x-amz-checksum-crc32c"), Some(&*crc));
    assert_eq!(request.body, b"one two");
}

#[tokio::test]
async fn encryption_is_requested_by_the_options() {
    let cases = [
        (Encryption::BucketDefault, None, None),
        (Encryption::Aes256, Some("aes256"), None),
        (Encryption::Kms("key/1".to_owned()), Some("aws:kms"), Some("key/1")),
    ];
    for (encryption, kind, key) in cases {
        let fake = ScriptedStore::new(|_, _| answer("200 OK", "", "")).await;
        let options = S3Options {
            encryption,
            ..fake.options()
        };
        open(options).await.put_if_absent("a", pieces()).await.unwrap();
        let request = &fake.requests()[0];
        assert_eq!(request.header("x-amz-server-side-encryption"), kind);
        assert_eq!(request.header("x-amz-server-side-encryption-aws-kms-key-id"), key);
    }
}

#[tokio::test]
async fn the_token_of_a_temporary_key_is_sent() {
    for token in [None, Some("t0ken")] {
        let fake = ScriptedStore::new(|_, _| answer("200 OK", "", "")).await;
        let options = S3Options {
            session_token: token.map(|token| token.to_owned().into()),
            ..fake.options()
        };
        open(options).await.put_if_absent("a", pieces()).await.unwrap();
        assert_eq!(fake.requests()[0].header("x-amz-security-token"), token);
    }
}

#[tokio::test]
async fn invalid_and_long_prefixes_are_refused() {
    for prefix in ["a b", "a//b", "../a", &("x/".repeat(255) + "xx")] {
        let options = S3Options {
            prefix: prefix.to_owned(),
            ..ScriptedStore::new(|_, _| answer("200 OK", "", "")).await.options()
        };
        let error = io_error(S3ColdStore::open(options).await.unwrap_err());
        assert_eq!(error.kind(), io::ErrorKind::InvalidInput, "{error}");
    }
}

#[tokio::test]
async fn a_put_of_an_existing_name_returns_exists() {
    let fake = ScriptedStore::new(|_, _| refuse("412 Precondition Failed", "PreconditionFailed")).await;
    let put = open(fake.options()).await.put_if_absent("a", pieces()).await;
    assert!(matches!(put, Err(ColdError::Exists)), "{put:?}");
    assert_eq!(fake.requests().len(), 1);
}

#[tokio::test]
async fn a_put_whose_response_is_lost_finds_its_own_object() {
    // The object is stored and the response lost. Then the SDK retries.
    let fake = ScriptedStore::new(|number, _| match number {
        0 => Reply::Answer(Vec::new()),
        _ => refuse("412 Precondition Failed", "PreconditionFailed"),
    })
    .await;
    let put = open(fake.options()).await.put_if_absent("a", pieces()).await;
    assert!(matches!(put, Err(ColdError::Exists)), "{put:?}");
    let requests = fake.requests();
    assert_eq!(requests.len(), 2);
    assert!(
        requests.iter().all(|request| request.body == b"one two"),
        "the body is sent again"
    );
}

#[tokio::test]
async fn a_request_is_repeated_after_slow_down() {
    let fake = ScriptedStore::new(|number, _| match number {
        0 => refuse("503 Slow Down", "SlowDown"),
        _ => answer("200 OK", "", ""),
    })
    .await;
    let cold = open(fake.options()).await;
    cold.put_if_absent("a", pieces()).await.unwrap();
    assert_eq!(fake.requests().len(), 2);
}

#[tokio::test]
async fn repeated_failures_are_returned_with_their_kind() {
    let cases = [
        (
            "503 Slow Down",
            "SlowDown",
            io::ErrorKind::ResourceBusy,
            "throttling requests",
        ),
        (
            "500 Internal Server Error",
            "InternalError",
            io::ErrorKind::Other,
            "internal error of the object store",
        ),
    ];
    for (status, code, kind, words) in cases {
        let fake = ScriptedStore::new(move |_, _| refuse(status, code)).await;
        let cold = open(S3Options {
            attempts: 1,
            ..fake.options()
        });
        let error = io_error(cold.await.put_if_absent("a", pieces()).await.unwrap_err());
        assert_eq!(error.kind(), kind, "{error}");
        assert!(error.to_string().contains(words), "{error}");
        assert_eq!(fake.requests().len(), 1);
    }
}

#[tokio::test]
async fn an_archived_object_is_no_permission_error() {
    let fake = ScriptedStore::new(|_, _| refuse("403 Forbidden", "InvalidObjectState")).await;
    let read = open(fake.options()).await.get_range("a", 0..1).await;
    assert!(matches!(read, Err(ColdError::Archived)), "{read:?}");
}

#[tokio::test]
async fn permission_errors_say_what_to_do() {
    let cases = [
        ("InvalidAccessKeyId", "unknown access key id"),
        ("SignatureDoesNotMatch", "check the secret access key"),
        ("AccessDenied", "s3:PutObject, s3:GetObject, s3:DeleteObject"),
        ("RequestTimeTooSkewed", "the local clock"),
        ("ExpiredToken", "renew them"),
        ("SomethingNew", "bucket policy"),
    ];
    for (code, words) in cases {
        let fake = ScriptedStore::new(move |_, _| refuse("403 Forbidden", code)).await;
        let cold = open(S3Options {
            attempts: 1,
            prefix: "below".to_owned(),
            ..fake.options()
        })
        .await;
        for error in [
            cold.put_if_absent("a", pieces()).await.unwrap_err(),
            cold.get_range("a", 0..1).await.unwrap_err(),
            cold.list("a", None, 1).await.unwrap_err(),
            cold.delete("a").await.unwrap_err(),
            cold.probe("one").await.unwrap_err(),
        ] {
            let error = io_error(error);
            assert_eq!(error.kind(), io::ErrorKind::PermissionDenied, "{error}");
            let text = error.to_string();
            for part in [words, code, "below/", "bucket", "R4711", "in other words"] {
                assert!(text.contains(part), "{part:?} is not in: {text}");
            }
            assert!(!text.contains("hush"), "{text}");
        }
    }
}

#[tokio::test]
async fn the_error_for_a_wrong_region_names_the_right_one() {
    let fake = ScriptedStore::new(|_, _| {
        let body = "<Error><Code>PermanentRedirect</Code><Message>elsewhere</Message></Error>";
        answer("301 Moved Permanently", "x-amz-bucket-region: eu-north-1\r\n", body)
    })
    .await;
    let error = io_error(open(fake.options()).await.list("", None, 1).await.unwrap_err());
    assert!(error.to_string().contains("in region eu-north-1"), "{error}");
}

#[tokio::test]
async fn a_404_of_another_server_is_not_a_missing_object() {
    let fake =
        ScriptedStore::new(|_, _| answer("404 Not Found", "content-type: text/html\r\n", "<html>nginx</html>")).await;
    let error = io_error(open(fake.options()).await.get_range("a", 0..1).await.unwrap_err());
    assert!(error.to_string().contains("is an S3 endpoint"), "{error}");
    let fake = ScriptedStore::new(|_, _| refuse("404 Not Found", "NoSuchKey")).await;
    let got = open(fake.options()).await.get_range("a", 0..1).await;
    assert!(matches!(got, Err(ColdError::NotFound)), "{got:?}");
}

#[tokio::test]
async fn a_wrong_or_incomplete_body_is_an_error() {
    let cases = [
        (
            "206 Partial Content",
            "content-length: 10\r\ncontent-range: bytes 0-9/20\r\n",
            "0123",
            io::ErrorKind::UnexpectedEof,
        ),
        (
            "206 Partial Content",
            "content-range: bytes 0-9/20\r\n",
            "0123",
            io::ErrorKind::UnexpectedEof,
        ),
        (
            "206 Partial Content",
            "content-range: bytes 0-9/20\r\n",
            "0123456789x",
            io::ErrorKind::UnexpectedEof,
        ),
        (
            "206 Partial Content",
            "content-length: 4\r\ncontent-range: bytes 0-3/20\r\n",
            "0123",
            io::ErrorKind::InvalidData,
        ),
        (
            "206 Partial Content",
            "content-length: 10\r\ncontent-range: bytes 5-14/20\r\n",
            "5678901234",
            io::ErrorKind::InvalidData,
        ),
        (
            "200 OK",
            "content-length: 20\r\n",
            "01234567890123456789",
            io::ErrorKind::InvalidData,
        ),
    ];
    for (status, headers, body, kind) in cases {
        let fake = ScriptedStore::new(move |_, _| Reply::Answer(raw(status, headers, body))).await;
        let error = io_error(open(fake.options()).await.get_range("a", 0..10).await.unwrap_err());
        assert_eq!(error.kind(), kind, "{error}");
        assert_eq!(fake.requests().len(), 1, "a body is not requested again");
        assert_eq!(fake.requests()[0].header("range"), Some("bytes=0-9"));
    }
}

#[tokio::test]
async fn a_store_that_does_not_respond_is_a_timeout() {
    let never = ScriptedStore::new(|_, _| Reply::Stall(Vec::new())).await;
    let cold = open(S3Options {
        attempts: 1,
        attempt_timeout: Duration::from_millis(200),
        ..never.options()
    });
    let error = io_error(cold.await.put_if_absent("a", pieces()).await.unwrap_err());
    assert_eq!(error.kind(), io::ErrorKind::TimedOut, "{error}");
    assert!(error.to_string().contains("request to http://127.0.0.1"), "{error}");

    let headers = "content-length: 10\r\ncontent-range: bytes 0-9/20\r\n";
    let slow = ScriptedStore::new(move |_, _| Reply::Stall(raw("206 Partial Content", headers, "0123"))).await;
    let cold = open(S3Options {
        operation_timeout: Duration::from_millis(300),
        ..slow.options()
    });
    let error = io_error(cold.await.get_range("a", 0..10).await.unwrap_err());
    assert_eq!(error.kind(), io::ErrorKind::TimedOut, "{error}");
}

#[tokio::test]
async fn the_error_for_an_unreachable_store_names_its_address() {
    // Bound, so that no other program gets the port, and not listening, so that connections are refused.
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let endpoint = format!("http://{}", socket.local_addr().unwrap());
    let cold = open(S3Options {
        attempts: 1,
        endpoint: Some(endpoint.clone()),
        ..ScriptedStore::new(|_, _| refuse("500 Internal Server Error", ""))
            .await
            .options()
    });
    let error = io_error(cold.await.list("", None, 1).await.unwrap_err());
    assert_eq!(error.kind(), io::ErrorKind::ConnectionRefused, "{error}");
    assert!(
        error.to_string().contains(&format!("{endpoint} is unreachable")),
        "{error}"
    );
}

/// A timer that records short sleeps and returns at once.
#[derive(Debug, Clone, Default)]
struct Counting(Arc<Mutex<Vec<Duration>>>);

impl AsyncSleep for Counting {
    fn sleep(&self, duration: Duration) -> Sleep {
        if duration > Duration::from_secs(2) {
            return Sleep::new(std::future::pending());
        }
        self.0.lock().unwrap().push(duration);
        Sleep::new(std::future::ready(()))
    }
}

fn outside(sleep: &Counting) -> config::Builder {
    config::Builder::new()
        .http_client(aws_smithy_http_client::Builder::new().build_http())
        .sleep_impl(sleep.clone())
        .region(Region::new("nowhere"))
}

#[tokio::test]
async fn a_conflict_is_retried_with_pauses_of_the_configured_timer() {
    let conflict = || refuse("409 Conflict", "ConditionalRequestConflict");
    let fake = ScriptedStore::new(move |number, _| {
        if number < 2 {
            conflict()
        } else {
            answer("200 OK", "", "")
        }
    })
    .await;
    let sleep = Counting::default();
    let cold = S3ColdStore::with_config(fake.options(), outside(&sleep)).unwrap();
    cold.put_if_absent("a", pieces()).await.unwrap();
    // The SDK checks a body every 100 ms, too.
    let longer = |sleep: &Counting| -> Vec<Duration> {
        let slept = sleep.0.lock().unwrap();
        slept
            .iter()
            .copied()
            .filter(|time| *time > Duration::from_millis(100))
            .collect()
    };
    assert_eq!(longer(&sleep), [200].map(Duration::from_millis));
    assert!(fake.requests().iter().all(|request| request.body == b"one two"));

    let fake = ScriptedStore::new(move |_, _| conflict()).await;
    let cold = S3ColdStore::with_config(fake.options(), outside(&sleep)).unwrap();
    let error = io_error(cold.put_if_absent("a", pieces()).await.unwrap_err());
    assert!(error.to_string().contains("concurrent write"), "{error}");
    assert_eq!(fake.requests().len(), 5);
    assert_eq!(longer(&sleep), [200, 200, 400, 800].map(Duration::from_millis));
}

#[tokio::test]
async fn a_configuration_without_a_timer_is_refused() {
    let fake = ScriptedStore::new(|_, _| answer("200 OK", "", "")).await;
    let error = S3ColdStore::with_config(fake.options(), config::Builder::new()).unwrap_err();
    assert!(error.to_string().contains("no timer"), "{error}");
}

/// The error of a request whose provider of credentials fails in this way.
async fn error_of_provider(failure: fn() -> CredentialsError) -> io::Error {
    #[derive(Debug)]
    struct Failing(fn() -> CredentialsError);
    impl ProvideCredentials for Failing {
        fn provide_credentials<'a>(&'a self) -> future::ProvideCredentials<'a>
        where
            Self: 'a,
        {
            future::ProvideCredentials::ready(Err(self.0()))
        }
    }
    let fake = ScriptedStore::new(|_, _| answer("200 OK", "", "")).await;
    let options = S3Options {
        access_key_id: None,
        secret_access_key: None,
        ..fake.options()
    };
    let config = outside(&Counting::default()).credentials_provider(Failing(failure));
    let cold = S3ColdStore::with_config(options, config).unwrap();
    let error = io_error(cold.list("", None, 1).await.unwrap_err());
    assert!(fake.requests().is_empty());
    error
}

#[tokio::test]
async fn the_error_for_missing_credentials_names_their_sources() {
    let error = error_of_provider(CredentialsError::not_loaded_no_source).await;
    assert_eq!(error.kind(), io::ErrorKind::PermissionDenied, "{error}");
    assert!(error.to_string().contains("AWS_ACCESS_KEY_ID"), "{error}");
}

#[tokio::test]
async fn a_provider_that_refuses_is_not_reported_as_missing_credentials() {
    let failures: [fn() -> CredentialsError; 3] = [
        || CredentialsError::provider_error("the cause"),
        || CredentialsError::non_recoverable("the cause"),
        || CredentialsError::source_expired("the cause"),
    ];
    for failure in failures {
        let error = error_of_provider(failure).await;
        let text = error.to_string();
        assert_eq!(error.kind(), io::ErrorKind::Other, "{text}");
        assert!(
            text.contains("unreachable or failed") && text.contains("the cause"),
            "{text}"
        );
    }
}

#[tokio::test]
async fn credentials_are_renewed_minutes_before_they_expire_and_outlast_a_failure_of_their_provider() {
    /// Fails after its first credentials, which are marked like those of the SDK's providers.
    #[derive(Debug)]
    struct Once(Arc<AtomicUsize>);
    impl ProvideCredentials for Once {
        fn provide_credentials<'a>(&'a self) -> future::ProvideCredentials<'a>
        where
            Self: 'a,
        {
            let expiry = std::time::SystemTime::now() + Duration::from_secs(240);
            let mut credentials = config::Credentials::new("key", "secret", None, Some(expiry), "test");
            credentials.set_property(aws_credential_types::StaticStabilityEligible::default());
            future::ProvideCredentials::ready(match self.0.fetch_add(1, Ordering::Relaxed) {
                0 => Ok(credentials),
                _ => Err(CredentialsError::provider_error("an outage")),
            })
        }
    }
    let fake = ScriptedStore::new(|_, _| listed(&[], None)).await;
    let options = S3Options {
        access_key_id: None,
        secret_access_key: None,
        ..fake.options()
    };
    let calls = Arc::new(AtomicUsize::new(0));
    let config = config::Builder::new()
        .http_client(aws_smithy_http_client::Builder::new().build_http())
        .sleep_impl(aws_smithy_async::rt::sleep::TokioSleep::new())
        .credentials_provider(Once(calls.clone()));
    let cold = S3ColdStore::with_config(options, config).unwrap();
    for expected in [1, 2] {
        cold.list("", None, 1).await.unwrap();
        assert_eq!(calls.load(Ordering::Relaxed), expected);
    }
}

/// A response to ListObjectsV2. Its continuation token is the number of the next key.
fn listed(keys: &[String], next: Option<usize>) -> Reply {
    let keys: String = keys
        .iter()
        .map(|key| format!("<Contents><Key>{key}</Key></Contents>"))
        .collect();
    let next = next.map_or(String::new(), |next| {
        format!("<NextContinuationToken>{next}</NextContinuationToken>")
    });
    let head = "<?xml version=\"1.0\" encoding=\"UTF-8\"?>";
    answer(
        "200 OK",
        "",
        &format!("{head}<ListBucketResult>{next}{keys}</ListBucketResult>"),
    )
}

#[tokio::test]
async fn only_the_storage_classes_that_need_a_restore_count_as_archived() {
    let fake = ScriptedStore::new(|_, _| {
        let classes = ["DEEP_ARCHIVE", "GLACIER", "GLACIER_IR", "OTHER", "STANDARD"];
        let listed = classes
            .map(|it| format!("<Contents><Key>{it}</Key><Size>7</Size><StorageClass>{it}</StorageClass></Contents>"));
        answer(
            "200 OK",
            "",
            &format!("<ListBucketResult>{}</ListBucketResult>", listed.concat()),
        )
    })
    .await;
    let listed = open(fake.options()).await.list_objects("", None, 9).await.unwrap();
    assert!(listed.iter().all(|object| object.len == Some(7)));
    let archived: Vec<bool> = listed.iter().map(|object| object.is_archived).collect();
    assert_eq!(archived, [true, true, false, false, false]);
}

#[tokio::test]
async fn a_list_is_continued_over_several_responses() {
    let keys: Vec<String> = (0..2500).map(|n| format!("below/k{n:05}")).collect();
    let fake = ScriptedStore::new(move |_, request| {
        let max: usize = request.query("max-keys").unwrap().parse().unwrap();
        assert!(max <= 1000);
        let first = request
            .query("continuation-token")
            .map_or(0, |token| token.parse().unwrap());
        let end = keys.len().min(first + max);
        listed(&keys[first..end], (end < keys.len()).then_some(end))
    })
    .await;
    let cold = open(S3Options {
        prefix: "below".to_owned(),
        ..fake.options()
    })
    .await;
    let found = cold.list("k", None, 2400).await.unwrap();
    assert_eq!((found.len(), &*found[0], &*found[2399]), (2400, "k00000", "k02399"));
    assert_eq!(fake.requests().len(), 3);
    assert_eq!(cold.list("k", None, usize::MAX).await.unwrap().len(), 2500);
}

#[tokio::test]
async fn foreign_objects_are_ignored_and_unsorted_lists_refused() {
    let keys = ["below/", "below/a", "below/b c", "below/d"].map(str::to_owned);
    let fake = ScriptedStore::new(move |_, _| listed(&keys, None)).await;
    let options = S3Options {
        prefix: "below".to_owned(),
        ..fake.options()
    };
    assert_eq!(open(options).await.list("", None, 9).await.unwrap(), ["a", "d"]);

    for keys in [["b", "a"], ["a", "a"], ["a", "x"]] {
        let fake = ScriptedStore::new(move |_, _| listed(&keys.map(|key| format!("below/p/{key}")), None)).await;
        let options = S3Options {
            prefix: "below".to_owned(),
            ..fake.options()
        };
        let after = (keys == ["a", "x"]).then_some("p/a");
        let error = io_error(open(options).await.list("p/", after, 9).await.unwrap_err());
        assert!(error.to_string().contains("lexicographic order"), "{error}");
    }
}

/// A store with objects. `may_write` decides whether an object that was written so many times may be written again.
async fn store(may_write: impl Fn(usize) -> bool + Send + Sync + 'static) -> ScriptedStore {
    let reply = bucket(may_write);
    ScriptedStore::new(move |_, request| reply(request)).await
}

/// The responses of [`store`].
fn bucket(may_write: impl Fn(usize) -> bool) -> impl Fn(&Received) -> Reply {
    let objects: Mutex<BTreeMap<String, (usize, Vec<u8>)>> = Mutex::default();
    move |request| {
        let mut objects = objects.lock().unwrap();
        match request.method() {
            "PUT" => {
                let writes = objects.get(request.path()).map_or(0, |(writes, _)| *writes);
                if !may_write(writes) {
                    return refuse("412 Precondition Failed", "PreconditionFailed");
                }
                objects.insert(request.path().to_owned(), (writes + 1, request.body.clone()));
                answer("200 OK", "", "")
            }
            "GET" if request.path().trim_end_matches('/') == "/bucket" => {
                let query = |name| request.query(name).unwrap_or_default().replace("%2F", "/");
                let keys = objects.keys().map(|path| path["/bucket/".len()..].to_owned());
                let keys = keys.filter(|key| key.starts_with(&query("prefix")) && *key > query("start-after"));
                let keys: Vec<String> = keys.take(query("max-keys").parse().unwrap()).collect();
                listed(&keys, None)
            }
            "GET" => match objects.get(request.path()) {
                Some((_, body)) => answer("200 OK", "", std::str::from_utf8(body).unwrap()),
                None => refuse("404 Not Found", "NoSuchKey"),
            },
            _ => {
                objects.remove(request.path());
                answer("204 No Content", "", "")
            }
        }
    }
}

#[tokio::test]
async fn the_probe_retries_throttled_requests() {
    for overwrites in [false, true] {
        let reply = bucket(move |writes| overwrites || writes < 1);
        // Seven of the concurrent puts, and then every other request.
        let fake = ScriptedStore::new(move |number, request| match number {
            1..8 => answer("429 Too Many Requests", "", ""),
            15..24 if number % 2 == 1 => refuse("429 Too Many Requests", "TooManyRequests"),
            _ => reply(request),
        })
        .await;
        let probed = open(fake.options()).await.probe("one").await;
        let cause = probed.err().map(|error| FailureCause::of(&error));
        assert_eq!(cause, overwrites.then_some(FailureCause::Unsafe));
    }
}

#[tokio::test]
async fn failures_are_classified_by_their_cause() {
    use FailureCause::{Outage, Rejected, Unsafe};
    for (status, code, cause) in [
        ("507 Insufficient Storage", "XMinioStorageFull", Outage),
        ("403 Forbidden", "QuotaExceeded", Outage),
        ("400 Bad Request", "XMinioAdminBucketQuotaExceeded", Outage),
        ("400 Bad Request", "ExpiredToken", Outage),
        ("403 Forbidden", "ExpiredToken", Outage),
        ("403 Forbidden", "RequestTimeTooSkewed", Outage),
        ("429 Too Many Requests", "", Outage),
        ("502 Bad Gateway", "", Outage),
        ("403 Forbidden", "AccessDenied", Rejected),
        ("403 Forbidden", "InvalidAccessKeyId", Rejected),
        ("404 Not Found", "NoSuchBucket", Rejected),
        ("301 Moved Permanently", "PermanentRedirect", Rejected),
        ("501 Not Implemented", "NotImplemented", Unsafe),
    ] {
        let fake = ScriptedStore::new(move |_, _| refuse(status, code)).await;
        let cold = open(S3Options {
            attempts: 1,
            ..fake.options()
        });
        let error = cold.await.put_if_absent("a", pieces()).await.unwrap_err();
        assert_eq!(FailureCause::of(&error), cause, "{error}");
    }
}

#[tokio::test]
async fn the_probe_refuses_a_store_that_overwrites_objects() {
    type MayWrite = fn(usize) -> bool;
    let fits: [(MayWrite, Option<&str>); 4] = [
        (|writes| writes < 1, None),
        (|_| true, Some("8 of 8 concurrent writes of the same key succeeded")),
        (
            |writes| writes < 2,
            Some("2 of 8 concurrent writes of the same key succeeded"),
        ),
        (|_| false, Some("object not found")),
    ];
    for (may_write, refused) in fits {
        let fake = store(may_write).await;
        let probed = open(fake.options()).await.probe("one").await;
        match refused {
            None => probed.unwrap(),
            Some(words) => {
                let text = probed.unwrap_err().to_string();
                assert!(text.contains(words), "{text}");
                if words.contains("concurrent") {
                    assert!(
                        text.contains("must not be used") && text.contains("If-None-Match"),
                        "{text}"
                    );
                }
            }
        }
        let last = fake.requests().pop().unwrap();
        assert_eq!(last.method(), "DELETE", "it cleans up");
    }
}

/// The store was unavailable when the node started, so it wasn't probed.
#[tokio::test]
async fn a_store_that_is_probed_late_gets_no_object_before_the_probe_succeeds() {
    let fake = store(|_| true).await;
    let cold = open(fake.options()).await.probed_on_first_put("late".to_owned());
    for _ in 0..2 {
        let error = io_error(cold.put_if_absent("a", pieces()).await.unwrap_err());
        assert_eq!(error.kind(), io::ErrorKind::Unsupported, "{error}");
    }
    let objects = |fake: &ScriptedStore| {
        let puts = fake.requests().into_iter().filter(|request| request.method() == "PUT");
        let (probes, others): (Vec<_>, Vec<_>) = puts.partition(|put| put.path().contains("/probe-late-"));
        (probes.len(), others.len())
    };
    assert_eq!(
        objects(&fake),
        (16, 0),
        "each put begins with a probe, which fails in its first round of eight"
    );

    let fake = store(|writes| writes < 1).await;
    let cold = open(fake.options()).await.probed_on_first_put("late".to_owned());
    assert!(cold.list("", None, 9).await.unwrap().is_empty(), "reads need no probe");
    for key in ["a", "b"] {
        cold.put_if_absent(key, pieces()).await.unwrap();
    }
    assert_eq!(
        objects(&fake),
        (34, 2),
        "a single probe: three rounds of eight, one more put in each, and seven keys to list"
    );
}

#[tokio::test]
async fn a_probe_with_a_used_name_fails_and_deletes_the_object() {
    let fake = store(|writes| writes < 1).await;
    let cold = open(fake.options()).await;
    cold.put_if_absent("probe-one-0", pieces()).await.unwrap();
    let error = io_error(cold.probe("one").await.unwrap_err());
    assert_eq!(error.kind(), io::ErrorKind::AlreadyExists, "{error}");
    cold.probe("one").await.unwrap();
}

#[tokio::test]
async fn the_probe_tolerates_a_lost_response() {
    let (puts, reply) = (AtomicUsize::new(0), bucket(|writes| writes < 1));
    let fake = ScriptedStore::new(move |_, request| {
        let response = reply(request);
        // The first put, and one for the listings.
        let is_lost = request.method() == "PUT" && matches!(puts.fetch_add(1, Ordering::Relaxed), 0 | 30);
        if is_lost { Reply::Answer(Vec::new()) } else { response }
    })
    .await;
    open(fake.options()).await.probe("one").await.unwrap();
}

#[tokio::test]
async fn the_probe_rejects_a_store_with_incorrect_pages() {
    // The page after a key: it repeats that key, ends at a delete marker, or has a deleted key.
    for page in [&["a/0", "c/0"][..], &[], &["a/1", "c/0"]] {
        let reply = bucket(|writes| writes < 1);
        let page = Vec::from_iter(page.iter().map(|key| format!("probe-one-list/{key}")));
        let fake = ScriptedStore::new(move |_, request| match request.query("start-after") {
            Some(after) if after.ends_with("a%2F0") => listed(&page, None),
            _ => reply(request),
        })
        .await;
        let cold = open(fake.options()).await;
        let error = cold.probe("one").await.unwrap_err();
        assert_eq!(FailureCause::of(&error), FailureCause::Rejected, "{error}");
        assert!(error.to_string().contains("paged listings"), "{error}");
        assert_eq!(cold.list("", None, 9).await.unwrap(), [""; 0]);
    }
}

#[tokio::test]
async fn an_unfiltered_listing_does_not_page_through_foreign_names() {
    let fake = ScriptedStore::new(|_, _| listed(&["a/b c".into(), "a.txt".into()], Some(1))).await;
    let names = open(fake.options()).await.list_unfiltered(None, 2).await.unwrap();
    assert_eq!(names, ["a/b c", "a.txt"]);
    assert_eq!(fake.requests().len(), 1);
}

#[tokio::test]
async fn a_store_that_fails_the_multipart_probe_gets_whole_objects() {
    let begun = "<InitiateMultipartUploadResult><UploadId>7</UploadId></InitiateMultipartUploadResult>";
    let done = "<CompleteMultipartUploadResult></CompleteMultipartUploadResult>";
    for (may_end, words) in [(false, "AbortMultipartUpload"), (true, "on multipart uploads")] {
        let fake = ScriptedStore::new(move |_, request| match request.method() {
            "POST" if request.query("uploadId").is_some() => answer("200 OK", "", done),
            "POST" => answer("200 OK", "", begun),
            "DELETE" if !may_end && request.query("uploadId").is_some() => refuse("403 Forbidden", "AccessDenied"),
            "DELETE" => answer("204 No Content", "", ""),
            "GET" => answer("200 OK", "", "too late"),
            _ => answer("200 OK", "etag: \"x\"\r\n", ""),
        })
        .await;
        let options = S3Options {
            part: 3,
            ..fake.options()
        };
        let cold = open(options).await;
        let text = cold.probe_multipart("one").await.unwrap_err().to_string();
        assert!(text.contains(words), "{text}");
        let before = fake.requests().len();
        cold.without_multipart().put_if_absent("a", pieces()).await.unwrap();
        let requests = fake.requests().split_off(before);
        assert_eq!(
            (requests.len(), requests[0].method(), &*requests[0].body),
            (1, "PUT", &b"one two"[..])
        );
    }
}
