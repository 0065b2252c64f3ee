//! Requests of operators: the status of a subscription, and changes that keep its cursors.

use net::rt::Instant;
use node_dataplane::expect_outcome;
use node_model::stream::{
    StreamName,
    subscription::{
        Action, BATCH_MAX, Changes, ControlAction, Operation, PoolAction, Queue, Subscription, SubscriptionId,
        SubscriptionOutcome,
    },
};

use super::{
    Status, Subscriptions,
    error::SubscriptionError,
    queries::{ExplicitStreams, StatusAfter},
};

impl Subscriptions {
    /// The wakes and the backlog of a subscription, with the deferred links that follow `after`. It reads only its own group.
    ///
    /// # Errors
    /// See [`SubscriptionError`].
    pub async fn status(
        &self,
        id: &SubscriptionId,
        after: Option<(u64, StreamName)>,
        deadline: Instant,
    ) -> Result<Status, SubscriptionError> {
        self.router.read_subscription(id, StatusAfter(after), deadline).await
    }

    /// A subscription that an operator wants to change.
    ///
    /// # Errors
    /// See [`SubscriptionError`].
    pub async fn changeable(&self, id: &SubscriptionId, deadline: Instant) -> Result<Subscription, SubscriptionError> {
        self.router.subscription(id, deadline).await
    }

    /// The streams that a subscription links explicitly.
    ///
    /// # Errors
    /// See [`SubscriptionError`].
    pub async fn explicit_streams(
        &self,
        row: &Subscription,
        deadline: Instant,
    ) -> Result<Vec<StreamName>, SubscriptionError> {
        let mut streams = Vec::new();
        while streams.len() < row.explicit_links as usize {
            let query = ExplicitStreams(streams.last().cloned());
            let page = self.router.read_subscription(&row.id, query, deadline).await?;
            if page.is_empty() {
                break;
            }
            streams.extend(page);
        }
        Ok(streams)
    }

    /// Changes a subscription, or one of its cursors or wakes. It is proposed once: a repetition might undo a later change.
    ///
    /// # Errors
    /// See [`SubscriptionError`].
    pub async fn operate(
        &self,
        row: &Subscription,
        operation: Operation,
        deadline: Instant,
    ) -> Result<SubscriptionOutcome, SubscriptionError> {
        if let Operation::Change(Changes { url: Some(url), .. }) = &operation
            && row.config.is_webhook()
        {
            self.sender.check_url(url)?;
        }
        let incarnation = row.incarnation;
        self.router
            .act_once(
                &row.id,
                Action::Pool(PoolAction::Operate { incarnation, operation }),
                deadline,
            )
            .await
    }

    /// Stops or resumes the issuing of wakes. Like [`Self::operate`], it is proposed once.
    ///
    /// # Errors
    /// See [`SubscriptionError`].
    pub async fn pause(&self, row: &Subscription, is_paused: bool, deadline: Instant) -> Result<(), SubscriptionError> {
        let incarnation = row.incarnation;
        let pause = Action::Control(ControlAction::Pause { incarnation, is_paused });
        self.router.act_once(&row.id, pause, deadline).await.map(drop)
    }

    /// Ends the backoff of a subscription, and makes these failing streams ready, or else all deferred ones. Returns how many.
    ///
    /// # Errors
    /// See [`SubscriptionError`].
    pub async fn retry(
        &self,
        row: &Subscription,
        streams: Option<Vec<StreamName>>,
        deadline: Instant,
    ) -> Result<u64, SubscriptionError> {
        if let Some(streams) = streams {
            return self.retry_streams(row, streams, deadline).await;
        }
        // Streams that fail again meanwhile must not prolong the request.
        let deferred = row.pool.as_ref().map_or(0, |pool| pool.queue(Queue::Deferred).len);
        let mut retried = 0;
        let mut after = None;
        for page in 0..=deferred / BATCH_MAX as u64 {
            let step = async {
                let status = self.status(&row.id, after.take(), deadline).await?;
                let streams = status.deferred.into_iter().map(|link| link.stream).collect();
                Ok((self.retry_streams(row, streams, deadline).await?, status.next))
            };
            let (count, next) = step.await.map_err(|error: SubscriptionError| match page {
                0 => error,
                _ => {
                    SubscriptionError::unknown(format_args!("only {retried} streams are known to be retried ({error})"))
                }
            })?;
            retried += count;
            after = next;
            if after.is_none() {
                break;
            }
        }
        Ok(retried)
    }

    async fn retry_streams(
        &self,
        row: &Subscription,
        streams: Vec<StreamName>,
        deadline: Instant,
    ) -> Result<u64, SubscriptionError> {
        let outcome = self.operate(row, Operation::Retry(streams), deadline).await?;
        Ok(expect_outcome!(outcome, SubscriptionOutcome::Retried { streams } => streams)?)
    }
}
