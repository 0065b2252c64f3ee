//! A server as the source of a transfer.

use http::Request;
use serde_json::Value;

use super::{
    BucketInfo, Item, Limits, Selection, Source, Transfer, server_stream::ServerStream,
    subscriptions::SubscriptionReader,
};
use crate::cli::{
    client,
    failure::Failure,
    remote::{LINEARIZABLE, Listed, Lister, Remote, found},
    target,
};

pub(super) struct ServerSource<'a> {
    remote: &'a Remote,
    selection: &'a Selection,
    lister: Lister,
    subscriptions: SubscriptionReader,
}

impl<'a> ServerSource<'a> {
    pub(super) async fn open(remote: &'a Remote, transfer: &'a Transfer) -> Result<Self, Failure> {
        let selection = &transfer.selection;
        if *selection == Selection::All {
            require_full_access(remote).await?;
        }
        Ok(Self {
            remote,
            selection,
            lister: Lister::new(remote, selection)?,
            subscriptions: SubscriptionReader::new(remote, transfer.subscriptions)?,
        })
    }
}

/// The list of buckets silently omits those that the access token may not read.
async fn require_full_access(remote: &Remote) -> Result<(), Failure> {
    let url = target::stream(&remote.server.url, "/cluster/permissions")?;
    let Some(response) = found(remote.call(|| Request::get(&url)).await)? else {
        return Ok(());
    };
    let own: Value = client::parse(response.body())?;
    if own["permissions"]
        .as_array()
        .is_some_and(|permissions| permissions.contains(&"read".into()))
    {
        return Ok(());
    }
    let message = "HOLDFAST_TOKEN does not permit reading all streams: use another access token, or select a prefix";
    Err(remote.server.attribute(Failure::refused("forbidden", message)))
}

/// The default retention of a bucket, if it exists.
pub(super) async fn bucket_retention(remote: &Remote, bucket: &str) -> Result<Option<Limits>, Failure> {
    let url = target::with_query(
        &target::existing_bucket(&remote.server.url, bucket, "")?,
        &[LINEARIZABLE],
    )?;
    let response = found(remote.call(|| Request::get(&url)).await)?;
    Ok(response.map(|response| Limits::of(response.headers())))
}

impl<'a> Source for ServerSource<'a> {
    type Stream = ServerStream<'a>;

    async fn next(&mut self) -> Result<Option<Item<Self::Stream>>, Failure> {
        let remote = self.remote;
        if let Some(item) = self.subscriptions.next_definition(remote).await? {
            return Ok(Some(Item::Subscription(item)));
        }
        let explain = |failure: Failure| match failure.code() {
            "no_list" => failure.with_hint("name its streams with --names"),
            _ => failure,
        };
        while let Some(listed) = self.lister.next(remote).await.map_err(explain)? {
            match listed {
                Listed::Stream(name) => {
                    let url = match self.selection {
                        Selection::Names(names) => target::stream(&remote.server.url, &names[&name])?,
                        _ => remote.stream_url(&name)?,
                    };
                    return Ok(Some(Item::Stream(name, ServerStream::new(remote, url))));
                }
                Listed::Bucket(name) => {
                    if self.selection.map_bucket(&name, self.selection).is_some()
                        && let Some(retention) = bucket_retention(remote, &name).await?
                    {
                        return Ok(Some(Item::Bucket(BucketInfo { name, retention })));
                    }
                }
            }
        }
        Ok(self.subscriptions.next_positions(remote).await?.map(Item::Subscription))
    }
}
