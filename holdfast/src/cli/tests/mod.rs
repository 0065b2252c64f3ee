//! `holdfast stream …` against a node in this process, and against another server (`reference`).

mod archive;
mod cluster;
mod compact;
mod input;
mod kinds;
mod limits;
mod proxy;
mod reads;
mod reference;
mod spellings;
mod subscriptions;
mod summaries;
mod tls;
mod transfer;
mod transport;
mod warnings;

use std::{
    io::{self, Cursor, Write},
    sync::{Arc, Mutex},
    time::Duration,
};

use clap::Parser;
use net::rt;
use node::{Node, access::Access, config::Config, server::Environment};
use node_testkit::time::until;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::{BucketArgs, ExportArgs, ImportArgs, IoStreams, StreamArgs, Variables};

#[derive(Parser)]
struct CommandLine {
    #[command(flatten)]
    stream: StreamArgs,
}

#[derive(Parser)]
enum OtherCommandLine {
    Bucket(BucketArgs),
    Export(ExportArgs),
    Import(ImportArgs),
}

/// The output of a command, which a test can read while it runs.
#[derive(Clone, Default)]
struct Output(Arc<Mutex<Vec<u8>>>);

impl Write for Output {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.lock().unwrap().extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Output {
    fn bytes(&self) -> Vec<u8> {
        self.0.lock().unwrap().clone()
    }

    fn text(&self) -> String {
        String::from_utf8(self.bytes()).expect("text")
    }
}

struct TestServer {
    node: Node,
    config: Config,
    environment: Environment,
}

/// The result of a command.
struct Finished {
    code: u8,
    out: Vec<u8>,
    err: String,
}

fn environment() -> Environment {
    Environment {
        cold: None,
        ..node_testkit::server::environment()
    }
}

/// The streams of a command that has no terminal.
fn streams(input: &[u8], out: &Output, err: &Output) -> IoStreams {
    IoStreams {
        stdin: Box::new(Cursor::new(input.to_vec())),
        stdout: Box::new(out.clone()),
        stderr: Box::new(err.clone()),
        show_progress: false,
        is_interactive: false,
    }
}

/// `HOLDFAST_URL` and `HOLDFAST_TOKEN`.
fn variables(url: &str, token: Option<&str>) -> Variables {
    Variables {
        url: Some(url.to_owned()),
        token: token.map(str::to_owned),
        ..Variables::default()
    }
}

impl TestServer {
    async fn start(access: Arc<Access>, configure: impl FnOnce(&mut Config)) -> Self {
        let environment = Environment {
            access,
            ..environment()
        };
        let mut config = Config::default();
        config.server.listen = "127.0.0.1:0".to_owned();
        config.http.long_poll_timeout = Duration::from_millis(500);
        configure(&mut config);
        let node = Node::start(config.clone(), environment.clone())
            .await
            .expect("the node starts");
        config.server.listen = node.address().to_string();
        Self {
            node,
            config,
            environment,
        }
    }

    fn base(&self) -> String {
        format!("http://{}", self.config.server.listen)
    }

    async fn run_into(&self, line: &str, input: &[u8], out: Output) -> Finished {
        run_command(&self.base(), line, input, out).await
    }

    async fn run(&self, line: &str, input: &[u8]) -> Finished {
        self.run_into(line, input, Output::default()).await
    }

    /// Runs a command that must succeed, and returns its output.
    async fn succeed(&self, line: &str, input: &[u8]) -> Vec<u8> {
        let finished = self.run(line, input).await;
        assert_eq!(finished.code, 0, "{line}: {}", finished.err);
        finished.out
    }

    /// Runs a command, checks its exit code and a part of its standard error, and returns all of that.
    async fn expect(&self, line: &str, input: &[u8], code: u8, message: &str) -> String {
        let Finished { code: found, err, .. } = self.run(line, input).await;
        assert!(found == code && err.contains(message), "{line}: {found}: {err}");
        err
    }
}

/// Runs a command with `HOLDFAST_URL` set to `url`.
async fn run_command(url: &str, line: &str, input: &[u8], out: Output) -> Finished {
    run_with_token(url, None, line, input, out).await
}

/// Runs an [`OtherCommandLine`], or else `holdfast stream LINE`.
async fn run_with_token(url: &str, token: Option<&str>, line: &str, input: &[u8], out: Output) -> Finished {
    let err = Output::default();
    let io = streams(input, &out, &err);
    let variables = variables(url, token);
    let words = line.split_whitespace();
    let code = if matches!(words.clone().next(), Some("bucket" | "export" | "import")) {
        let parsed = OtherCommandLine::try_parse_from(["holdfast"].into_iter().chain(words));
        match parsed.unwrap_or_else(|error| panic!("{line}: {error}")) {
            OtherCommandLine::Bucket(args) => args.run(variables, io).await,
            OtherCommandLine::Export(args) => Box::pin(args.run(variables, io)).await,
            OtherCommandLine::Import(args) => Box::pin(args.run(variables, io)).await,
        }
    } else {
        let parsed = CommandLine::try_parse_from(["stream"].into_iter().chain(words));
        let parsed = parsed.unwrap_or_else(|error| panic!("{line}: {error}"));
        parsed.stream.run(variables, io).await
    };
    Finished {
        code,
        out: out.bytes(),
        err: err.text(),
    }
}

fn with_server(test: impl AsyncFnOnce(&mut TestServer)) {
    with_configured_server(Arc::default(), |_| {}, test);
}

fn with_configured_server(
    access: Arc<Access>,
    configure: impl FnOnce(&mut Config),
    test: impl AsyncFnOnce(&mut TestServer),
) {
    let all = async {
        let mut server = TestServer::start(access, configure).await;
        test(&mut server).await;
        server.node.shutdown(Duration::ZERO).await;
    };
    let finished = rt::block_on(async { rt::timeout(Duration::from_secs(120), all).await });
    finished.expect("a runtime").expect("no test takes two minutes");
}

/// Pseudo-random bytes of every value.
fn any_bytes() -> Vec<u8> {
    (0..700_000u32)
        .map(|number| (number.wrapping_mul(2_654_435_761) >> 13) as u8)
        .collect()
}

#[test]
fn a_read_returns_the_appended_bytes() {
    with_server(async |server| {
        let bytes = any_bytes();
        server.succeed("create raw", b"").await;
        server.succeed("append raw", &bytes).await;
        assert!(server.succeed("read raw", b"").await == bytes);
        server.succeed("append raw", b"\0\xff\r\n").await;
        let end = server.succeed("read raw --offset 00000000000000700000", b"").await;
        assert_eq!(end, b"\0\xff\r\n");
    });
}

#[test]
fn a_large_input_is_appended_in_pieces_and_stored_once() {
    with_server(async |server| {
        let bytes = any_bytes().repeat(5);
        server.succeed("create raw", b"").await;
        let line = "append raw --producer p --epoch 0 --json";
        let result: serde_json::Value = serde_json::from_slice(&server.succeed(line, &bytes).await).unwrap();
        assert_eq!(result["appends"], 4, "3.5 million bytes in pieces of a MiB: {result}");
        assert!(server.succeed("read raw", b"").await == bytes);
        // A repeated run is a duplicate, also with several pieces in flight.
        server
            .succeed("append raw --producer p --epoch 0 --in-flight 4", &bytes)
            .await;
        assert!(server.succeed("read raw", b"").await == bytes);
        // With another epoch it is not.
        server
            .succeed("append raw --producer p --epoch 1 --in-flight 4", &bytes)
            .await;
        assert!(server.succeed("read raw", b"").await == bytes.repeat(2));
        server.expect("append raw", b"", 2, "").await;
    });
}

#[test]
fn a_producer_id_need_not_be_ascii() {
    with_server(async |server| {
        server.succeed("create raw", b"").await;
        for _ in 0..2 {
            server.succeed("append raw --producer zoë --epoch 0", b"once").await;
        }
        assert_eq!(server.succeed("read raw", b"").await, b"once");
    });
}

#[test]
fn a_closed_output_is_no_failure() {
    struct Closed;
    impl Write for Closed {
        fn write(&mut self, _: &[u8]) -> io::Result<usize> {
            Err(io::ErrorKind::BrokenPipe.into())
        }
        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }
    with_server(async |server| {
        server.succeed("create log", b"").await;
        server.succeed("append log", b"something").await;
        let parsed = CommandLine::try_parse_from(["holdfast", "read", "log"]).expect("a command");
        let err = Output::default();
        let mut io = streams(b"", &Output::default(), &err);
        io.stdout = Box::new(Closed);
        assert_eq!(parsed.stream.run(variables(&server.base(), None), io).await, 0);
        assert_eq!(err.text(), "");
    });
}

#[test]
fn the_streams_of_a_bucket_are_listed_one_per_line() {
    with_server(async |server| {
        for name in ["chat/b", "chat/a", "chat/ab", "other"] {
            server.succeed(&format!("create {name}"), b"").await;
        }
        let table = [
            ("ls chat", "chat/a\nchat/ab\nchat/b\n"),
            ("ls chat --prefix a", "chat/a\nchat/ab\n"),
            ("ls chat --limit 2", "chat/a\nchat/ab\n"),
            ("ls", "other\n"),
        ];
        for (line, expected) in table {
            let listed = String::from_utf8(server.succeed(line, b"").await).unwrap();
            assert_eq!(listed, expected, "{line}");
        }
        let first = String::from_utf8(server.succeed("ls chat --limit 1 --json", b"").await).unwrap();
        let first: serde_json::Value = serde_json::from_str(&first).expect("one object a line");
        assert_eq!(first["stream_id"], "a");
        server.expect("ls nothing", b"", 1, "bucket_not_found").await;
    });
}

#[test]
fn a_stream_is_inspected_closed_and_deleted() {
    with_server(async |server| {
        server.succeed("create log -t text --ttl 10m", b"").await;
        let info = String::from_utf8(server.succeed("info log", b"").await).unwrap();
        assert!(info.contains("text/plain") && info.contains("600"), "{info}");
        let known = node_testkit::server::parsed(server.succeed("info log --json", b"").await);
        assert_eq!(
            (&known["next_offset"], &known["ttl_seconds"]),
            (&"00000000000000000000".into(), &600.into())
        );
        server.succeed("close log", b"").await;
        server.expect("append log", b"more", 1, "409 stream_closed").await;
        server.succeed("rm log", b"").await;
        for line in ["read log", "info log", "rm log", "tail log"] {
            server.expect(line, b"", 1, "stream_not_found").await;
        }
        let gone: serde_json::Value = serde_json::from_str(&server.run("--json read log", b"").await.err).unwrap();
        assert_eq!((&gone["ended"], &gone["status"]), (&"refused".into(), &404.into()));
        server.expect("read log --url ftp://x", b"", 2, "").await;
    });
}

#[test]
fn a_bucket_passes_its_retention_to_its_streams() {
    with_server(async |server| {
        server
            .succeed("bucket create logs --retention-age 7d --retention-bytes 1MiB", b"")
            .await;
        server.succeed("bucket create other", b"").await;
        server.succeed("create logs/a --retention-bytes 2KiB", b"").await;
        let info = server.succeed("info logs/a --json --consistency local", b"").await;
        let info: serde_json::Value = serde_json::from_slice(&info).unwrap();
        assert_eq!(
            (&info["retention_seconds"], &info["retention_bytes"]),
            (&604_800.into(), &2048.into())
        );
        assert_eq!(server.succeed("bucket list", b"").await, b"logs\nother\n");
        assert_eq!(server.succeed("bucket list --prefix o", b"").await, b"other\n");
        // This must not delete the stream.
        assert_eq!(server.run("bucket delete logs/a", b"").await.code, 2);
        assert_eq!(server.run("bucket delete logs", b"").await.code, 1);
        server.succeed("rm logs/a", b"").await;
        server.succeed("bucket delete logs", b"").await;
        assert_eq!(server.succeed("bucket list", b"").await, b"other\n");
    });
}

#[test]
fn hints_name_commands_and_flags() {
    with_server(async |server| {
        server.succeed("create chat/m -t json", b"").await;
        server.succeed("append chat/m --producer p --epoch 5", b"1").await;
        let table = [
            ("append chat/missing", "`holdfast stream create`"),
            ("info chat/missing", "`holdfast stream create`"),
            ("create /missing/a", "`holdfast bucket create`"),
            ("bucket delete chat", "`holdfast stream rm --prefix BUCKET/`"),
            ("create chat/m -t text", "`holdfast stream info`"),
            ("append chat/m -t text", "application/json: correct or omit -t"),
            ("append chat/m --producer p --epoch 4", "epoch 5: use a higher --epoch"),
            ("read chat/m --offset 99", "--offset is past the end"),
        ];
        for (line, hint) in table {
            server.expect(line, b"2", 1, hint).await;
        }
    });
}

#[test]
fn lines_are_stored_once_and_in_order() {
    with_server(async |server| {
        server.succeed("create log -t text", b"").await;
        let lines: String = (0..500).map(|number| format!("{number},\n")).collect();
        let line = "append log --lines --producer p --epoch 0 --json";
        let result: serde_json::Value = serde_json::from_slice(&server.succeed(line, lines.as_bytes()).await).unwrap();
        assert_eq!(result["appends"], 500, "{result}");
        assert_eq!(server.succeed("read log", b"").await, lines.as_bytes());
        // A repeated run is a duplicate.
        server.succeed(line, lines.as_bytes()).await;
        assert_eq!(server.succeed("read log", b"").await, lines.as_bytes());
        // Lines need not be text.
        let input = b"\xff\xfe\n\n\0\r\nend";
        for (name, flags, expected) in [
            ("kept", "", &b"\xff\xfe\n\n\0\r\nend\n"[..]),
            ("stripped", "--joined", b"\xff\xfe\0end"),
        ] {
            server.succeed(&format!("create {name}"), b"").await;
            server.succeed(&format!("append {name} --lines {flags}"), input).await;
            assert_eq!(server.succeed(&format!("read {name}"), b"").await, expected);
        }
    });
}

#[test]
fn json_messages_are_printed_one_per_line_as_they_were_appended() {
    with_server(async |server| {
        server.succeed("create m -t json", b"").await;
        let lines = "{\"b\":1.50,\"a\":[1,2]}\n\"x,]\"\n[3]\n";
        server.succeed("append m --lines --in-flight 1", lines.as_bytes()).await;
        assert_eq!(String::from_utf8(server.succeed("read m", b"").await).unwrap(), lines);
        server
            .expect("append m --lines", b"7\nnonsense\n8\n", 1, "invalid_json")
            .await;
    });
}

#[test]
fn a_tail_survives_a_restart_of_the_server_without_gap_or_repeat() {
    for live in ["long-poll", "sse"] {
        with_server(async |server| {
            server.succeed("create log", b"").await;
            server.succeed("append log", b"before ").await;
            let output = Output::default();
            let tail = format!("tail log --offset -1 --live {live}");
            let other = TestServer {
                node: server.node.clone(),
                config: server.config.clone(),
                environment: server.environment.clone(),
            };
            let out = output.clone();
            let following = async { other.run_into(&tail, b"", out).await };
            let writing = async {
                until("the beginning", async || output.bytes() == b"before ").await;
                server.succeed("append log", b"\xff\0 one ").await;
                until("the first", async || output.bytes() == b"before \xff\0 one ").await;
                server.node.shutdown(Duration::ZERO).await;
                rt::sleep(Duration::from_millis(300)).await;
                server.node = Node::start(server.config.clone(), server.environment.clone())
                    .await
                    .expect("the node restarts");
                server.succeed("append log", b"two ").await;
                server.succeed("append log", b"three").await;
                server.succeed("close log", b"").await;
            };
            let (finished, ()) = futures_util::future::join(following, writing).await;
            assert_eq!(finished.code, 0, "{live}: {}", finished.err);
            assert_eq!(finished.out, b"before \xff\0 one two three", "{live}");
        });
    }
}

#[test]
fn an_interrupted_read_resumes_behind_the_printed_bytes() {
    let finished = rt::block_on(async {
        let listener = rt::TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let address = listener.local_addr().expect("an address");
        let serving = async {
            for (asked, body) in [
                ("offset=-1", "01234"),
                ("offset=00000000000000000015~4503599627370496", "56789"),
            ] {
                let (mut stream, _) = listener.accept().await.expect("a connection");
                let mut request = vec![0; 4096];
                let len = stream.read(&mut request).await.expect("a request");
                let request = String::from_utf8_lossy(&request[..len]).into_owned();
                assert!(request.contains(asked), "{request}");
                // The first answer breaks off in the middle.
                let len = if asked == "offset=-1" { 10 } else { 5 };
                let answer = format!(
                    "HTTP/1.1 200 OK\r\nContent-Type: text/plain\r\nContent-Length: {len}\r\n\
                     Stream-Offset: 00000000000000000010~4503599627370496\r\nStream-Incarnation: 4503599627370496\r\n\
                     Stream-Next-Offset: 00000000000000000020~4503599627370496\r\nStream-Up-To-Date: true\r\n\r\n{body}"
                );
                stream.write_all(answer.as_bytes()).await.expect("an answer");
            }
        };
        let url = format!("http://{address}");
        let reading = run_command(&url, "read log", b"", Output::default());
        futures_util::future::join(reading, serving).await.0
    });
    let finished = finished.expect("a runtime");
    assert_eq!(
        (finished.code, &finished.out[..]),
        (0, &b"0123456789"[..]),
        "{}",
        finished.err
    );
}
