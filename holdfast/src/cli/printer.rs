//! Output of stream data: bytes as they are, and JSON messages one per line.

use clap::Args;
use holdfast_hot_path::decode::{json_member, json_messages};
use http::Uri;

use super::{IoStreams, failure::Failure, target};

/// How many bytes are printed between two reports of the progress.
const PROGRESS_BYTES: u64 = 4 << 20;

/// What is printed before each JSON message.
#[derive(Args, Debug, Clone, Copy)]
pub(super) struct Columns {
    /// Print the commit time before each message of a JSON stream.
    #[arg(long)]
    timestamps: bool,
    /// Print the offset before each message of a JSON stream.
    #[arg(long)]
    offsets: bool,
}

impl Columns {
    fn need_envelope(self) -> bool {
        self.timestamps || self.offsets
    }

    /// Requests the envelope, if a column needs it.
    pub(super) fn add_to(self, target: &Uri) -> Result<Uri, Failure> {
        target::with_query(target, self.need_envelope().then_some(("envelope", "true")).as_slice())
    }
}

/// Standard output, with the number of bytes printed.
pub(super) struct Printer<'a> {
    pub(super) io: &'a mut IoStreams,
    columns: Columns,
    /// `--json`: envelopes are printed whole.
    json: bool,
    printed: u64,
    reported: u64,
}

impl<'a> Printer<'a> {
    pub(super) fn new(io: &'a mut IoStreams, columns: Columns, json: bool) -> Self {
        Self {
            io,
            columns,
            json,
            printed: 0,
            reported: 0,
        }
    }

    /// Fails if columns were requested from a server that ignores the request.
    pub(super) fn check_support(&self, headers: &http::HeaderMap) -> Result<(), Failure> {
        if self.columns.need_envelope() && !headers.contains_key("stream-offset") {
            return Err(Failure::unsupported("--timestamps and --offsets"));
        }
        Ok(())
    }

    pub(super) fn print(&mut self, bytes: &[u8]) -> Result<(), Failure> {
        self.io.stdout.write_all(bytes).map_err(Failure::local)?;
        self.printed += bytes.len() as u64;
        if self.io.show_progress && self.printed - self.reported >= PROGRESS_BYTES {
            self.reported = self.printed;
            self.io.progress(&format!("{} MiB", self.printed >> 20));
        }
        Ok(())
    }

    /// Warns if a stream was closed with a reason, because its data alone looks complete.
    pub(super) fn report_close(&mut self, name: impl std::fmt::Display, reason: Option<&str>) {
        if let Some(reason) = reason.map(str::escape_debug) {
            self.io
                .warn(format_args!("{name} is incomplete: it was closed as {reason}"));
        }
    }

    /// As [`Self::report_close`] for the only stream of a command, which fails unless the stream was ended on purpose.
    pub(super) fn check_close(&mut self, reason: Option<&str>) -> Result<(), Failure> {
        if let Some(reason @ ("failed" | "abandoned")) = reason {
            let message = format!("the stream is incomplete: it was closed as {reason}");
            return Err(Failure::refused("stream_incomplete", message));
        }
        self.report_close("the stream", reason);
        Ok(())
    }

    /// Prints a whole body: JSON messages one per line, other bytes as they are.
    pub(super) fn print_body(&mut self, json: bool, body: &[u8]) -> Result<(), Failure> {
        if json {
            self.print_messages("", body)
        } else {
            self.print(body)
        }
    }

    /// Prints a snapshot: the elements of a JSON array like messages without a time or an offset, other JSON like one
    /// such message, and other bytes as they are.
    pub(super) fn print_snapshot(&mut self, json: bool, body: &[u8]) -> Result<(), Failure> {
        if !json {
            return self.print(body);
        }
        let (open, close) = match (self.columns.need_envelope() && self.json, self.columns) {
            (true, _) => (r#"{"offset":null,"time":null,"value":"#.to_owned(), "}\n"),
            (false, Columns { timestamps, offsets }) => {
                ("- ".repeat(usize::from(timestamps) + usize::from(offsets)), "\n")
            }
        };
        for message in json_messages(body).unwrap_or_else(|| vec![body.trim_ascii()]) {
            self.print(&[open.as_bytes(), message, close.as_bytes()].concat())?;
        }
        Ok(())
    }

    /// Prints each message of an array on a line that begins with `label`.
    pub(super) fn print_messages(&mut self, label: &str, array: &[u8]) -> Result<(), Failure> {
        let invalid = || Failure::invalid_response("the response for a JSON stream is not an array");
        for mut message in json_messages(array).ok_or_else(invalid)? {
            self.print(label.as_bytes())?;
            if self.columns.need_envelope() && !self.json {
                message = self.print_columns(message)?;
            }
            self.print(message)?;
            self.print(b"\n")?;
        }
        Ok(())
    }

    /// Prints the columns of an envelope, and returns its message.
    fn print_columns<'e>(&mut self, envelope: &'e [u8]) -> Result<&'e [u8], Failure> {
        let invalid = || Failure::invalid_response("the server sent a message without its envelope");
        for (name, is_shown) in [("time", self.columns.timestamps), ("offset", self.columns.offsets)] {
            if is_shown {
                let value = json_member(envelope, name).ok_or_else(invalid)?;
                let value: Option<&str> = serde_json::from_slice(value).map_err(|_| invalid())?;
                self.print(value.unwrap_or("-").as_bytes())?;
                self.print(b" ")?;
            }
        }
        json_member(envelope, "value").ok_or_else(invalid)
    }

    pub(super) fn flush(&mut self) -> Result<(), Failure> {
        self.io.stdout.flush().map_err(Failure::local)
    }

    /// Removes the progress line, if there is one.
    pub(super) fn clear_progress(&mut self) {
        if self.reported > 0 {
            self.io.progress("");
        }
    }
}
