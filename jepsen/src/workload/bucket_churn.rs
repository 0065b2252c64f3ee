//! Creation and deletion of buckets while other clients create, delete and list streams in them, on both routes.
//!
//! Few buckets with few streams: so a bucket is often empty when it is deleted, and a create often races the deletion.

use std::sync::Arc;

use rand::RngExt;

use super::ClientTask;
use crate::history::{BucketOp, Ending, Refusal};

/// Number of buckets.
const BUCKETS: u32 = 2;

/// Number of streams in each.
const STREAMS: u32 = 5;

pub(super) async fn run(mut task: ClientTask) {
    while task.next_turn().await {
        let bucket: Arc<str> = format!("{}{}", task.state.family("race-"), task.rng.random_range(0..BUCKETS)).into();
        match task.rng.random_range(0..20) {
            0..7 => task.create_in(&bucket).await,
            7..13 => {
                let stream = task.random_in(&bucket);
                task.client.delete(task.node, &stream).await;
            }
            13..16 => task.empty_and_drop(&bucket).await,
            16 => {
                task.client.bucket(task.node, &bucket, BucketOp::Make).await;
            }
            17 => {
                task.client.bucket(task.node, &bucket, BucketOp::Count).await;
            }
            _ => {
                let list = task.random_page();
                task.client.bucket(task.node, &bucket, list).await;
            }
        }
    }
}

impl ClientTask {
    fn random_in(&mut self, bucket: &str) -> Arc<str> {
        format!("{bucket}/s{}", self.rng.random_range(0..STREAMS)).into()
    }

    fn random_page(&mut self) -> BucketOp {
        let prefix = if self.one_in(4) { "s1" } else { "s" };
        let after = match self.rng.random_range(0..STREAMS * 2) {
            number if number < STREAMS => format!("s{number}"),
            _ => String::new(),
        };
        BucketOp::List {
            prefix: prefix.to_owned(),
            after,
            limit: self.rng.random_range(1..=STREAMS as usize + 1),
        }
    }

    /// Deletes all streams, and then the bucket. Other clients may have created more meanwhile.
    async fn empty_and_drop(&mut self, bucket: &Arc<str>) {
        for number in 0..STREAMS {
            let stream: Arc<str> = format!("{bucket}/s{number}").into();
            match self.client.delete(self.node, &stream).await {
                Ending::Done(_) | Ending::Refused(Refusal::NotFound) => {}
                _ => return,
            }
        }
        self.client.bucket(self.node, bucket, BucketOp::Drop).await;
        if self.one_in(2) {
            self.create_in(bucket).await;
        }
    }

    /// Creates a stream on either route.
    async fn create_in(&mut self, bucket: &str) {
        let stream = self.random_in(bucket);
        let mut create = self.new_create(&stream);
        create.in_bucket = self.one_in(2);
        self.client.create(self.node, &stream, create).await;
    }
}
