//! Standard error: the node's log, and notices of the program itself.
//!
//! With `log.format = "json"` each notice is an object like a line of the log, with a stable `event`.

mod filter;
mod queue;

use std::{
    backtrace::{Backtrace, BacktraceStatus},
    fmt::Display,
    io::{self, IsTerminal, Write},
    panic::{self, PanicHookInfo},
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

use node::config::{Log, LogOutput};
use node_transfer::text::escape_bidi;
use queue::LineQueue;
use serde_json::{Value, json};
use tracing::Level;
use tracing_subscriber::fmt::{
    format::Writer,
    time::{FormatTime, SystemTime},
};

use crate::escaping::Escaping;
pub(crate) use filter::{FilterError, filter};

/// The most bytes queued for the reader of standard error: some ten thousand lines.
const QUEUE_BYTES_MAX: usize = 2 << 20;

/// How long the process waits at its end for a reader that takes nothing.
const STALL_TIMEOUT: Duration = Duration::from_secs(1);

static STDERR: LineQueue = LineQueue::new(QUEUE_BYTES_MAX, dropped_notice);

/// Whether each line is JSON.
static IS_JSON: AtomicBool = AtomicBool::new(false);

/// Lines dropped since the process began, because standard error was not read.
pub(crate) fn dropped() -> u64 {
    STDERR.dropped()
}

pub(crate) fn set_format(format: LogOutput) {
    IS_JSON.store(format == LogOutput::Json, Ordering::Relaxed);
}

pub(crate) fn is_json() -> bool {
    IS_JSON.load(Ordering::Relaxed)
}

/// A message of the program itself, outside the node's log.
pub(crate) struct Notice {
    pub(crate) level: Level,
    /// A stable name for tools.
    pub(crate) event: &'static str,
    pub(crate) message: String,
    /// More fields of the JSON line: an object.
    pub(crate) fields: Value,
}

impl Notice {
    pub(crate) fn new(level: Level, event: &'static str, message: impl Display) -> Self {
        Self {
            level,
            event,
            message: message.to_string(),
            fields: json!({}),
        }
    }

    /// Prints it, whatever the filter of the log.
    pub(crate) fn print(self) {
        let text = format!("holdfast: {}", self.message);
        self.print_as(text);
    }

    /// Prints it with another text, unless the format is JSON.
    pub(crate) fn print_as(self, text: String) {
        STDERR.write_to_stderr(self.line(text));
    }

    /// Prints it as a line of the log.
    fn log(self) {
        let text = self.log_text();
        self.print_as(text);
    }

    fn log_text(&self) -> String {
        let (level, event) = (self.level, self.event);
        format!("{} {level:>5} holdfast: {} event={event:?}", now(), self.message)
    }

    /// The line with its end: `text`, or the JSON object.
    fn line(self, mut text: String) -> Vec<u8> {
        if is_json() {
            let mut fields = json!({"message": self.message, "event": self.event});
            if let (Some(fields), Value::Object(more)) = (fields.as_object_mut(), self.fields) {
                fields.extend(more);
            }
            let level = self.level.as_str();
            text = json!({"timestamp": now(), "level": level, "fields": fields, "target": "holdfast"}).to_string();
        }
        text.push('\n');
        escape_bidi(&text).as_bytes().to_vec()
    }
}

/// The present time in the log's format.
fn now() -> String {
    let mut text = String::new();
    // Writing to a string cannot fail.
    let _ = SystemTime.format_time(&mut Writer::new(&mut text));
    text
}

fn dropped_notice(lines: u64) -> Vec<u8> {
    let message = format!("dropped {lines} log lines because standard error was blocked");
    let notice = Notice {
        fields: json!({"lines": lines, "since_start": dropped()}),
        ..Notice::new(Level::WARN, "log_lines_dropped", message)
    };
    let text = notice.log_text();
    notice.line(text)
}

/// Logs a panic, and waits until it is written: the process may be about to abort.
fn log_panic(panic: &PanicHookInfo<'_>) {
    let place = panic.location().map(ToString::to_string).unwrap_or_default();
    let reason = panic.payload_as_str().unwrap_or("unknown reason");
    let mut notice = Notice::new(Level::ERROR, "panicked", format!("panicked at {place}: {reason}"));
    // Captured if RUST_BACKTRACE is set.
    let backtrace = Backtrace::capture();
    if backtrace.status() == BacktraceStatus::Captured {
        notice.message = format!("{}\n{backtrace}", notice.message);
    }
    notice.log();
    flush();
}

/// Sends panics to the log.
pub(crate) fn install_panic_hook() {
    panic::set_hook(Box::new(log_panic));
}

/// Waits until all lines are written, unless the reader has stalled.
pub(crate) fn flush() {
    STDERR.flush(STALL_TIMEOUT);
}

/// Starts the log on standard error.
///
/// # Errors
/// If `log.filter` is invalid.
pub(crate) fn start(log: &Log) -> Result<(), FilterError> {
    let builder = tracing_subscriber::fmt()
        .with_env_filter(filter(log)?)
        // Its report of a failed write would go to standard error, and panic.
        .log_internal_errors(false)
        .with_writer(|| Escaping(LineWriter));
    match log.format {
        LogOutput::Text => builder.with_ansi(io::stderr().is_terminal()).init(),
        LogOutput::Json => builder.json().init(),
    }
    Ok(())
}

/// Writer of one line of the log.
struct LineWriter;

impl Write for LineWriter {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        STDERR.write_to_stderr(line.to_vec());
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
