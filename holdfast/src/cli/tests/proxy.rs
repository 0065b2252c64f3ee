//! A proxy that lets a test act between the requests of a command, and lose their responses.

use net::rt::{self, TcpListener, TcpStream};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};

use crate::cli::tests::{Finished, Output, TestServer, run_command};

/// How much of a response the command gets.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Delivery {
    Whole,
    Truncated,
    Lost,
}

/// Runs a command. Before each request is forwarded, `intercept` gets its number and its head, which it may change.
pub(super) async fn run_intercepted(
    server: &TestServer,
    line: &str,
    mut intercept: impl AsyncFnMut(usize, &mut String) -> Delivery,
) -> Finished {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let relay = async {
        let mut number = 0;
        loop {
            let mut client = BufReader::new(listener.accept().await.unwrap().0);
            let mut head = String::new();
            while client.read_line(&mut head).await.unwrap() > 2 {}
            let length = head.lines().find_map(|line| line.strip_prefix("content-length: "));
            let mut body = vec![0; length.map_or(0, |length| length.parse().unwrap())];
            client.read_exact(&mut body).await.unwrap();
            let delivery = intercept(number, &mut head).await;
            number += 1;

            let head = head.replacen("\r\n", "\r\nconnection: close\r\n", 1);
            let mut node = TcpStream::connect(&server.config.server.listen).await.unwrap();
            node.write_all(&[head.as_bytes(), &body].concat()).await.unwrap();
            let mut response = Vec::new();
            node.read_to_end(&mut response).await.unwrap();
            let len = match delivery {
                Delivery::Whole => response.len(),
                Delivery::Truncated => response.len() - 8,
                Delivery::Lost => 0,
            };
            // The command may have dropped a response that is too large.
            let _ = client.write_all(&response[..len]).await;
        }
    };
    let command = run_command(&url, line, b"", Output::default());
    rt::race(command, relay).await.into_inner()
}
