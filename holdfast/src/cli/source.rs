//! Where a read starts, and the position from which it continues.

use clap::Args;
use http::{HeaderMap, Request, Uri, request::Builder};
use node_transfer::client::headers::with;

use super::{
    IoStreams,
    client::{Server, header, next_offset},
    failure::Failure,
    retry::Retry,
    target, units,
};

/// Selects the start of a read by count or by time.
#[derive(Args, Debug)]
pub(super) struct WindowArgs {
    /// Start at the last N records: messages of a JSON stream, appends of any other.
    #[arg(long, short = 'n', value_name = "N", conflicts_with = "offset")]
    #[arg(value_parser = units::between(1_u32, 100_000))]
    last: Option<u32>,
    /// Start at a time: a duration before now, such as 15m or 1h, an RFC 3339 timestamp, or a Unix time.
    #[arg(long, value_name = "TIME", conflicts_with = "offset", value_parser = since)]
    since: Option<String>,
}

/// Leaves an invalid timestamp to [`WindowArgs::add_to`]: its exit code is that of a rejected request.
fn since(text: &str) -> Result<String, units::UnitError> {
    units::past_time(text).or_else(|error| text.contains(':').then(|| text.to_owned()).ok_or(error))
}

impl WindowArgs {
    pub(super) fn is_set(&self) -> bool {
        self.last.is_some() || self.since.is_some()
    }

    /// Adds the query parameters.
    pub(super) fn add_to(&self, target: &Uri) -> Result<Uri, Failure> {
        let last = self.last.map(|last| last.to_string());
        let since = self.since.as_deref().map(units::past_time).transpose();
        let since = since.map_err(|error| Failure::refused("bad_query", format!("invalid --since: {error}")))?;
        let query = [("tail", last.as_deref()), ("since", since.as_deref())];
        let query: Vec<_> = query
            .into_iter()
            .filter_map(|(name, value)| Some((name, value?)))
            .collect();
        target::with_query(target, &query)
    }
}

/// A position in one incarnation of a stream.
pub(super) struct Position {
    target: Uri,
    pub(super) offset: String,
    /// `Stream-Incarnation`, once the server has sent it. Later requests then fail if the stream was recreated.
    incarnation: Option<String>,
}

impl Position {
    pub(super) fn at(target: Uri, offset: String) -> Self {
        Self {
            target,
            offset,
            incarnation: None,
        }
    }

    /// Requires this incarnation, if one is given.
    pub(super) fn in_incarnation(self, incarnation: Option<String>) -> Self {
        Self { incarnation, ..self }
    }

    /// The position that `window` selects, or else `offset`.
    pub(super) async fn locate(
        server: &Server,
        target: Uri,
        offset: String,
        window: &WindowArgs,
        io: &mut IoStreams,
    ) -> Result<Self, Failure> {
        let mut position = Self::at(target, offset);
        if !window.is_set() {
            return Ok(position);
        }
        let target = window.add_to(&position.target)?;
        let mut retry = Retry::new(server);
        let head = loop {
            match server.open(Request::get(&target), "").await {
                Ok(response) => break response.into_parts().0,
                Err(failure) => retry.after(failure, io).await?,
            }
        };
        // A server that does not know the parameters ignores them, and would return the whole stream.
        let start = header(&head.headers, "stream-offset").ok_or_else(|| Failure::unsupported("-n and --since"))?;
        start.clone_into(&mut position.offset);
        position.bind(&head.headers);
        Ok(position)
    }

    /// The stream's URL.
    pub(super) fn target(&self) -> &Uri {
        &self.target
    }

    /// A read from this position.
    pub(super) fn request(&self, live: Option<&str>) -> Result<Builder, Failure> {
        let mut query = vec![("offset", self.offset.as_str())];
        query.extend(live.map(|live| ("live", live)));
        let request = Request::get(target::with_query(&self.target, &query)?);
        Ok(with(request, "stream-incarnation", self.incarnation.as_ref()))
    }

    /// Binds later requests to the incarnation of this response.
    pub(super) fn bind(&mut self, headers: &HeaderMap) {
        if self.incarnation.is_none() {
            self.incarnation = header(headers, "stream-incarnation").map(str::to_owned);
        }
    }

    /// Moves to the end of this response.
    pub(super) fn advance(&mut self, headers: &HeaderMap) -> Result<(), Failure> {
        self.offset = next_offset(headers)?;
        self.bind(headers);
        Ok(())
    }
}
