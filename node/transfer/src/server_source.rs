//! A server as the source of a transfer.

use async_trait::async_trait;
use node_model::stream::StreamName;

use crate::{
    Failure, Item, Protection, Remote, Selection, Source, Transfer,
    client::{remote::own_permissions, target},
    server_destination::{HISTORY, SOURCE_LACKS_HISTORY},
    server_stream::ServerStream,
    subscriptions::{Scope, SubscriptionReader},
    survey::{Survey, Surveyor},
    turn::Turn,
};

/// The selected streams of a server.
pub struct ServerSource<'a> {
    remote: &'a Remote,
    transfer: &'a Transfer,
    pub(crate) subscriptions: SubscriptionReader<'a>,
    /// It is made after the positions were read, so that the result of every acknowledged job is listed.
    pub(crate) survey: Option<Survey>,
    /// Whether the destination is the same cluster, and so has the same revocations.
    pub(crate) is_destination: bool,
    turn: Turn,
}

impl<'a> ServerSource<'a> {
    /// The source of an export.
    pub async fn open(remote: &'a Remote, transfer: &'a Transfer) -> Result<Self, Failure> {
        Self::with_scope(remote, transfer, Scope::All).await
    }

    pub(crate) async fn with_scope(remote: &'a Remote, transfer: &'a Transfer, scope: Scope) -> Result<Self, Failure> {
        if transfer.selection == Selection::All {
            require_full_access(remote).await?;
        }
        Ok(Self {
            remote,
            transfer,
            subscriptions: SubscriptionReader::new(remote, transfer, scope),
            survey: None,
            is_destination: false,
            turn: Turn::default(),
        })
    }

    /// A selected stream, which is not yet opened.
    pub(crate) fn stream(&self, name: &StreamName) -> Result<ServerStream<'a>, Failure> {
        let url = match &self.transfer.selection {
            Selection::Names(names) => target::stream(self.remote.url(), &names[name])?,
            _ => self.remote.stream_url(name)?,
        };
        Ok(ServerStream::source(self.remote, url, self.turn.another()))
    }
}

/// The list of buckets silently omits those that the access token may not read.
async fn require_full_access(remote: &Remote) -> Result<(), Failure> {
    let own = own_permissions(remote).await?;
    if own.is_none_or(|own| own.iter().any(|permission| permission == "read")) {
        return Ok(());
    }
    let message = "HOLDFAST_TOKEN does not permit reading all streams: use another access token, or select a prefix";
    Err(remote.server.attribute(Failure::refused("forbidden", message)))
}

#[async_trait(?Send)]
impl<'a> Source for ServerSource<'a> {
    type Stream = ServerStream<'a>;

    async fn next(&mut self) -> Result<Option<Item<Self::Stream>>, Failure> {
        let survey = match &mut self.survey {
            Some(survey) => survey,
            none => {
                if let Some(item) = self.subscriptions.next().await? {
                    return Ok(Some(Item::Subscription(item)));
                }
                let surveyor = Surveyor {
                    transfer: self.transfer,
                    from: self.remote,
                    to: None,
                    is_mirror: false,
                };
                none.insert(surveyor.survey().await?)
            }
        };
        if self.remote.capabilities().await?.is_none() {
            let reason = format!("{SOURCE_LACKS_HISTORY}. Reading from this source also renews TTLs");
            self.transfer.report.omit(HISTORY, &reason);
        }
        let Some(name) = survey.pending.next() else {
            return Ok(survey.buckets.pop_front().map(Item::Bucket));
        };
        let stream = self.stream(&name)?;
        Ok(Some(Item::Stream(name, stream)))
    }

    async fn protection(&self) -> Result<Protection, Failure> {
        if self.is_destination {
            return Ok(Protection::unchanged());
        }
        // Named streams may be on any server of the protocol, which is sent no further request.
        if matches!(self.transfer.selection, Selection::Names(_)) && self.remote.capabilities().await?.is_none() {
            return Ok(Protection::presumed(self.remote));
        }
        let told = Protection::of_server(self.remote).await?;
        Ok(told.unwrap_or_else(|| Protection::presumed(self.remote)))
    }
}
