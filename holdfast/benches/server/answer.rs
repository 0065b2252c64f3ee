//! Parser of HTTP/1.1 responses that only counts bytes, to measure the server and not the client.

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

/// A response with a content length or chunks.
#[derive(Default)]
pub(crate) struct Answer {
    head: Vec<u8>,
    state: State,
    body: usize,
}

#[derive(Default)]
enum State {
    #[default]
    Head,
    /// The remaining bytes of the body, or of a chunk.
    Bytes {
        left: usize,
        chunked: bool,
    },
    /// The incomplete size line of the next chunk.
    Size(Vec<u8>),
    Ended,
}

impl Answer {
    pub(crate) fn ended(&self) -> bool {
        matches!(self.state, State::Ended)
    }

    /// The received bytes of the body.
    pub(crate) fn body(&self) -> usize {
        self.body
    }

    /// The value of a header, by its name in lower case.
    fn header(&self, name: &str) -> Option<String> {
        let head = String::from_utf8_lossy(&self.head);
        let mut fields = head.lines().filter_map(|line| line.split_once(':'));
        let (_, value) = fields.find(|(field, _)| field.eq_ignore_ascii_case(name))?;
        Some(value.trim().to_owned())
    }

    /// Parses bytes from the connection.
    pub(crate) fn take(&mut self, mut bytes: &[u8]) {
        while !bytes.is_empty() && !self.ended() {
            match &mut self.state {
                // The end of the previous response on this connection.
                State::Head if self.head.is_empty() && bytes[0].is_ascii_whitespace() => bytes = &bytes[1..],
                State::Head => {
                    self.head.push(bytes[0]);
                    bytes = &bytes[1..];
                    if self.head.ends_with(b"\r\n\r\n") {
                        self.state = self.after_head();
                    }
                }
                State::Bytes { left, chunked } => {
                    let now = bytes.len().min(*left);
                    *left -= now;
                    self.body += now;
                    bytes = &bytes[now..];
                    if *left == 0 {
                        self.state = if *chunked {
                            State::Size(Vec::new())
                        } else {
                            State::Ended
                        };
                    }
                }
                State::Size(line) => {
                    line.push(bytes[0]);
                    bytes = &bytes[1..];
                    // The line end of the previous chunk is skipped here.
                    if line.ends_with(b"\n") && line.trim_ascii().is_empty() {
                        line.clear();
                    } else if line.ends_with(b"\n") {
                        let digits = std::str::from_utf8(line.trim_ascii()).expect("a size");
                        let left = usize::from_str_radix(digits, 16).expect("a size");
                        self.state = match left {
                            // The next response skips the empty line at the end, if that arrives later.
                            0 => State::Ended,
                            left => State::Bytes { left, chunked: true },
                        };
                    }
                }
                State::Ended => {}
            }
        }
    }

    fn after_head(&self) -> State {
        assert!(
            self.head.starts_with(b"HTTP/1.1 200"),
            "{}",
            String::from_utf8_lossy(&self.head)
        );
        match self
            .header("content-length")
            .map(|length| length.parse().expect("a length"))
        {
            Some(0) => State::Ended,
            Some(left) => State::Bytes { left, chunked: false },
            None => State::Size(Vec::new()),
        }
    }
}

/// A connection for catch-up reads, which discards the data.
pub(crate) struct Reader {
    authority: String,
    connection: net::rt::TcpStream,
    buffer: Vec<u8>,
}

impl Reader {
    pub(crate) async fn connect(authority: &str) -> Self {
        Self {
            authority: authority.to_owned(),
            connection: net::rt::TcpStream::connect(authority).await.expect("a connection"),
            buffer: vec![0_u8; 1 << 20],
        }
    }

    /// Reads a stream from its start to its tail, and returns its length.
    pub(crate) async fn read(&mut self, name: &str) -> usize {
        let authority = &self.authority;
        let (mut length, mut from) = (0, "-1".to_owned());
        // A response ends after `http.max_read` bytes, and the next one continues.
        loop {
            let request = format!("GET /v1/stream/{name}?offset={from} HTTP/1.1\r\nHost: {authority}\r\n\r\n");
            self.connection.write_all(request.as_bytes()).await.expect("a request");
            let mut answer = Answer::default();
            while !answer.ended() {
                let read = self.connection.read(&mut self.buffer).await.expect("bytes");
                assert!(read > 0, "connection closed by the server");
                answer.take(&self.buffer[..read]);
            }
            length += answer.body();
            if answer.header("stream-up-to-date").is_some() {
                return length;
            }
            from = answer.header("stream-next-offset").expect("the next offset");
        }
    }
}
