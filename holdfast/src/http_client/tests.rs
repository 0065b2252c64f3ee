//! The client against scripted servers and proxies.

use std::io::Write;

use flate2::{Compression, write::GzEncoder};
use net::rt::{TcpListener, TcpStream};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};

use super::{
    mock::{Identity, MockServer, response},
    *,
};

fn client(proxy: Option<&str>, trusted: Option<&Identity>) -> Client {
    let proxy = proxy.map(|address| format!("http://user:secret@{address}"));
    let client = Client::new(Proxies::from_variables(|name| {
        proxy.clone().filter(|_| name == "ALL_PROXY")
    }));
    let trusted = trusted.iter().map(|identity| identity.certificate.clone()).collect();
    *client.tls.lock().unwrap() = Some(verifier::trusting(Some(trusted)).unwrap().with_no_client_auth());
    client
}

async fn get(client: &Client, url: &str) -> Result<Bytes, RequestError> {
    let request = Request::get(url).header("x-api-key", "key").body(Bytes::new());
    Ok(client.send(request.unwrap()).await?.into_body())
}

fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(bytes).unwrap();
    encoder.finish().unwrap()
}

#[test]
fn every_framing_and_coding_is_read_within_the_size_limit() {
    const GZIP: &str = "200 OK\nContent-Encoding: gzip";
    let too_large = vec![b' '; BODY_BYTES_MAX + 1];
    let table = [
        (response("200 OK\nContent-Type: text/html", "keys"), Ok("keys")),
        (response(GZIP, gzip(b"keys")), Ok("keys")),
        (response("200 OK\nX-Odd : a\n folded", "keys"), Ok("keys")),
        (
            b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nke\r\n2\r\nys\r\n0\r\n\r\n".to_vec(),
            Ok("keys"),
        ),
        (
            b"HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\nkeys".to_vec(),
            Err("https://127.0.0.1"),
        ),
        (response(GZIP, &gzip(b"keys")[..12]), Err("https://127.0.0.1")),
        (response("200 OK", &too_large), Err("exceeds 1 MiB")),
        (response(GZIP, gzip(&too_large)), Err("exceeds 1 MiB")),
        (
            response("302 Found\nLocation: /again", ""),
            Err("more than 10 redirects"),
        ),
    ];
    let identity = Identity::new("127.0.0.1");
    let test = async {
        for (row, (sent, expected)) in table.into_iter().enumerate() {
            let server = MockServer::start(Some(&identity), vec![sent]).await;
            let body = get(&client(None, Some(&identity)), &format!("https://{}/", server.address)).await;
            match expected {
                Ok(expected) => assert_eq!(body.unwrap(), expected, "row {row}"),
                Err(expected) => assert!(
                    body.as_ref().is_err_and(|error| error.to_string().contains(expected)),
                    "{row}: {body:?}"
                ),
            }
        }
    };
    rt::block_on(test).unwrap();
}

#[test]
fn a_redirect_keeps_tls_and_leaves_credentials_with_their_origin() {
    let identity = Identity::new("127.0.0.1");
    let test = async {
        let other = MockServer::start(Some(&identity), vec![response("200 OK", "keys")]).await;
        let downgrade = response(&format!("302 Found\nLocation: http://{}/c", other.address), "");
        let responses = vec![response("301 Moved\nLocation: b?x", ""), downgrade];
        let first = MockServer::start(Some(&identity), responses).await;
        let url = format!("https://ann:p%40ss@{}/a", first.address);
        assert_eq!(get(&client(None, Some(&identity)), &url).await.unwrap(), "keys");
        let same_origin = &first.requests()[1];
        let host = format!("host: {}\r\n", first.address);
        for part in [
            "get /b?x http/1.1",
            &host,
            "user-agent: holdfast/",
            "accept: */*",
            "x-api-key",
            "authorization: basic",
        ] {
            assert!(same_origin.contains(part), "{part}: {same_origin}");
        }
        let other_origin = &other.requests()[0];
        assert!(other_origin.contains("user-agent"), "{other_origin}");
        assert!(
            !other_origin.contains("x-api-key") && !other_origin.contains("authorization"),
            "{other_origin}"
        );

        let untrusted = get(&client(None, None), &url).await.unwrap_err().to_string();
        assert!(
            untrusted.contains("SSL_CERT_FILE") && !untrusted.contains("ann"),
            "{untrusted}"
        );
    };
    rt::block_on(test).unwrap();
}

#[test]
fn a_proxy_gets_plain_requests_in_absolute_form() {
    let test = async {
        let proxy = MockServer::start(None, vec![response("200 OK", "keys")]).await;
        let body = get(&client(Some(&proxy.address), None), "http://issuer.test/keys").await;
        assert_eq!(body.unwrap(), "keys");
        let request = &proxy.requests()[0];
        for part in [
            "get http://issuer.test/keys ",
            "host: issuer.test\r\n",
            "proxy-authorization: basic",
        ] {
            assert!(request.contains(part), "{part}: {request}");
        }
    };
    rt::block_on(test).unwrap();
}

#[test]
fn a_proxy_tunnels_tls() {
    let identity = Identity::new("issuer.test");
    let test = async {
        let issuer = MockServer::start(Some(&identity), vec![response("200 OK", "keys")]).await;
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let client = client(Some(&listener.local_addr().unwrap().to_string()), Some(&identity));
        let tunnel = async {
            let mut near = BufReader::new(listener.accept().await.unwrap().0);
            let mut head = String::new();
            while near.read_line(&mut head).await.unwrap() > 2 {}
            near.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await.unwrap();
            let mut far = TcpStream::connect(&issuer.address).await.unwrap();
            // Either side may reset its connection at the end.
            let _ = tokio::io::copy_bidirectional(&mut near, &mut far).await;
            head
        };
        let (body, head) = futures_util::future::join(get(&client, "https://issuer.test/keys"), tunnel).await;
        assert_eq!(body.unwrap(), "keys");
        assert!(
            head.starts_with("CONNECT issuer.test:443 ") && head.contains("proxy-authorization"),
            "{head}"
        );
        assert!(!issuer.requests()[0].contains("proxy-authorization"));
    };
    rt::block_on(test).unwrap();
}

#[test]
fn only_absolute_http_urls_are_accepted() {
    for url in ["http://a", " https://u:p@a:1/b?c\n", "http://[::1]:4318"] {
        assert!(parse_url(url).is_some(), "{url}");
    }
    for url in [
        "a:4318",
        "/keys",
        "ftp://a",
        "http://",
        "http://:1",
        "http://a:99999",
        "http://a b",
    ] {
        assert!(parse_url(url).is_none(), "{url}");
    }
}
