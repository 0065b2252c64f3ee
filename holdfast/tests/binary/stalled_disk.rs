//! No thread of the runtime waits for a disk. A preloaded library stalls the reads of index tables until the test releases them.

use std::{
    fs,
    io::{Read, Write},
    net::TcpStream,
    path::Path,
    process::Command,
    time::{Duration, Instant},
};

use harness::{Builder, Server, TIMEOUT};
use tempfile::TempDir;

use super::BINARY;

/// While the file `stall` exists, a read of a table creates the file `stalled`, and waits.
const LIBRARY: &str = r#"
#include <fcntl.h>
#include <stdio.h>
#include <string.h>
#include <sys/syscall.h>
#include <unistd.h>
ssize_t pread64(int file, void *to, size_t len, off_t at) {
    char link[40], path[1024] = "";
    snprintf(link, sizeof link, "/proc/self/fd/%d", file);
    if (readlink(link, path, sizeof path - 1) > 0 && strstr(path, ".sst") && !access(FOLDER "/stall", F_OK)) {
        close(creat(FOLDER "/stalled", 0600));
        while (!access(FOLDER "/stall", F_OK)) usleep(10000);
    }
    return syscall(SYS_pread64, file, to, len, at);
}
ssize_t pread(int file, void *to, size_t len, off_t at) { return pread64(file, to, len, at); }
"#;

/// Enough for many blocks of a table.
const STREAMS: usize = 2000;

fn send(server: &Server, method: &str, path: &str, body: &str) -> TcpStream {
    let mut connection = TcpStream::connect(&server.authority).unwrap();
    connection.set_read_timeout(Some(TIMEOUT)).unwrap();
    let headers = format!(
        "Host: localhost\r\nConnection: close\r\nContent-Type: application/json\r\nContent-Length: {}",
        body.len()
    );
    write!(connection, "{method} {path} HTTP/1.1\r\n{headers}\r\n\r\n{body}").unwrap();
    connection
}

#[track_caller]
fn expect_success(mut connection: TcpStream) {
    let mut response = String::new();
    connection.read_to_string(&mut response).unwrap();
    assert!(response.starts_with("HTTP/1.1 20"), "{response}");
}

fn compile(folder: &Path) {
    fs::write(folder.join("stall.c"), LIBRARY).unwrap();
    let definition = format!("-DFOLDER=\"{}\"", folder.display());
    let arguments = ["-shared", "-fPIC", &definition, "-o", "stall.so", "stall.c"];
    assert!(
        Command::new("cc")
            .args(arguments)
            .current_dir(folder)
            .status()
            .unwrap()
            .success()
    );
}

#[test]
fn reads_that_wait_for_the_index_delay_no_other_request() {
    let directory = TempDir::new().unwrap();
    let folder = directory.path();
    compile(folder);
    let builder = Builder::new(BINARY, folder).env(harness::WORKERS_VARIABLE, "1");
    let builder = builder.env("LD_PRELOAD", folder.join("stall.so"));
    let mut server = builder
        .settings("cluster = { name = 'c', bootstrap_node_id = 1, groups = 1 }\njournal.scrub_rate = '0B'")
        .node("node");
    server.start_ready().unwrap();
    let name = |number: usize| format!("cold/{number:0100}");
    for first in (0..STREAMS).step_by(1000) {
        let item = |number| serde_json::json!({ "stream": name(number), "method": "PUT", "body": "1" });
        let batch = serde_json::json!({ "items": Vec::from_iter((first..first + 1000).map(item)) });
        expect_success(send(&server, "POST", "/v1/append", &batch.to_string()));
    }
    server.stop().unwrap();
    server.start_ready().unwrap();
    let warm = [
        ("POST", "/v1/stream/warm/1"),
        ("GET", "/v1/stream/warm/1"),
        ("GET", "/healthz"),
    ];
    let use_warm = || {
        for (method, path) in warm {
            expect_success(send(&server, method, path, if method == "POST" { "1" } else { "" }));
        }
    };
    expect_success(send(&server, "PUT", "/v1/stream/warm/1", ""));
    use_warm();

    fs::write(folder.join("stall"), "").unwrap();
    let read = |number| send(&server, "GET", &format!("/v1/stream/{}", name(number)), "");
    let reads: Vec<_> = (0..STREAMS).step_by(STREAMS / 8).map(read).collect();
    let began = Instant::now();
    while !folder.join("stalled").exists() {
        assert!(began.elapsed() < TIMEOUT, "no read has needed the disk");
        std::thread::sleep(Duration::from_millis(10));
    }
    use_warm();
    fs::remove_file(folder.join("stall")).unwrap();
    reads.into_iter().for_each(expect_success);
}
