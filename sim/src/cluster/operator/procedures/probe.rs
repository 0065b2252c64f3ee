//! Streams that the operator writes to in order to observe a group. No client uses them.

use std::time::Duration;

use bytes::Bytes;
use net::rt::Instant;
use node::Node;
use node::ids::GroupId;
use node::service::WriteError;
use node::stream::{Append, Command, Create, Lifetime, Op, Outcome, Retention, StreamName, StreamPosition, group_of};

use crate::cluster::Cluster;

/// How long one attempt to write to an available group may take.
pub(super) const WRITE_TIMEOUT: Duration = Duration::from_secs(1);

/// How long a linearizable read of an available group may take.
const READ_TIMEOUT: Duration = Duration::from_secs(2);

const CONTENT_TYPE: &str = "text/plain";

/// Why a probe was not acknowledged.
#[derive(Debug, thiserror::Error)]
pub(super) enum ProbeError {
    #[error(transparent)]
    Failed(#[from] WriteError),
    #[error("unexpected outcome: {0}")]
    Unexpected(String),
}

/// One such stream.
#[derive(Clone)]
pub(super) struct Probe(StreamName);

impl Probe {
    /// A stream of this group whose name begins with `prefix`.
    pub(super) fn new(cluster: &Cluster, prefix: &str, group: u32) -> Self {
        let mut names = (0_u32..).filter_map(|number| StreamName::flat(&format!("{prefix}-{number}")).ok());
        let name = names.find(|name| group_of(name, cluster.shape().groups) == GroupId(group));
        Self(name.expect("names are spread over all groups"))
    }

    /// Whether a linearizable read finds the stream.
    pub(super) async fn can_read(self, node: Node) -> bool {
        node.current_row(&self.0, false, Instant::now() + READ_TIMEOUT)
            .await
            .is_ok()
    }

    /// Creates the stream unless it exists, and appends `len` bytes. `timeout` applies to each of the two commands.
    pub(super) async fn write(self, node: Node, len: usize, timeout: Duration) -> Result<StreamPosition, ProbeError> {
        let create = Op::Create(Create {
            content_type: CONTENT_TYPE.into(),
            closed: false,
            if_match: None,
            lifetime: Lifetime::default(),
            retention: Retention::default(),
            retention_default: Retention::default(),
            registry_index: 0,
        });
        let append = Op::Append(Append {
            content_type: Some(CONTENT_TYPE.into()),
            close: false,
            producer: None,
            seq: None,
            if_match: None,
        });
        let submit = |op, len| {
            let command = Command::new(self.0.clone(), op, Bytes::from(vec![b'.'; len]));
            node.write(command, Instant::now() + timeout)
        };
        submit(create, 0).await?;
        match submit(append, len).await? {
            Outcome::Appended { position, .. } => Ok(position),
            other => Err(ProbeError::Unexpected(format!("{other:?}"))),
        }
    }
}
