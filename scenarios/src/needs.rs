//! What some work depends on. The [rule of liveness](crate::liveness) tells whether faults have left that intact.

/// How long an interrupted fork, deletion of a bucket or operation can hold up other work, in nanoseconds.
pub(crate) const CLEANUP: u64 = 5_000_000_000;

#[derive(Clone, Copy, Debug)]
pub(crate) enum Nodes {
    /// The node with this id, but not its links to other nodes.
    Local(u32),
    One(u32),
    /// All but those that stay down.
    Running,
    Every,
}

/// The groups that must have a quorum and a leader.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Groups {
    None,
    One(usize),
    /// Also for so many nanoseconds before.
    All(u64),
}

/// What some work depends on.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Needs {
    pub(crate) nodes: Nodes,
    pub(crate) groups: Groups,
    /// Whether it may read a corrupt record, and then needs a node with a copy.
    pub(crate) repairs: bool,
    pub(crate) object_store: bool,
    pub(crate) clocks: bool,
    /// Whether it may wait for an admin operation or a procedure.
    pub(crate) no_operation: bool,
    /// Whether an election may interrupt it, even one that is due to balancing.
    pub(crate) no_election: bool,
    /// Whether a corrupt record may prevent it.
    pub(crate) no_corruption: bool,
}

impl Needs {
    /// Any sequence of requests to the running nodes.
    pub(crate) const SERVICE: Self = Self {
        nodes: Nodes::Running,
        no_operation: true,
        ..Self::node(0)
    };

    /// Work that all members take part in.
    pub(crate) const EVERY_NODE: Self = Self {
        nodes: Nodes::Every,
        ..Self::SERVICE
    };

    /// Work that any fault or election may interrupt.
    pub(crate) const UNDISTURBED: Self = Self {
        nodes: Nodes::Every,
        ..Self::node(0).without_elections()
    };

    /// Any single request to the node with this id.
    pub(crate) const fn node(id: u32) -> Self {
        Self {
            nodes: Nodes::One(id),
            groups: Groups::All(CLEANUP),
            repairs: true,
            object_store: true,
            clocks: true,
            no_operation: false,
            no_election: false,
            no_corruption: false,
        }
    }

    pub(crate) const fn without_elections(mut self) -> Self {
        self.no_election = true;
        self
    }

    pub(crate) const fn without_operations(mut self) -> Self {
        self.no_operation = true;
        self
    }

    pub(crate) const fn without_corruption(mut self) -> Self {
        self.no_corruption = true;
        self
    }
}
