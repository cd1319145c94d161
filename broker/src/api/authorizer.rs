//! Authorization. There are no ACLs yet, so everything is allowed, but each row of the API table
//! already declares the permission it needs.
//!
//! Invariant: a decision depends only on its arguments and performs no lookups.

/// An operation that a principal wants to perform.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    Read,
    Write,
    Create,
    Delete,
    Alter,
    Describe,
    ClusterAction,
    DescribeConfigs,
    AlterConfigs,
    IdempotentWrite,
}

/// The resource that an operation applies to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Resource<'a> {
    Cluster,
    Topic(&'a str),
    Group(&'a str),
    TransactionalId(&'a str),
}

/// The resource type declared by a row of the API table. The request names the actual resources.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ResourceKind {
    /// No permission is needed, so that any client can negotiate the connection.
    Nothing,
    /// The cluster itself; checked before the handler is called.
    Cluster,
    /// Each topic the request names; checked by the handler, topic by topic.
    Topics,
    /// Each config resource the request names; checked by the handler.
    Configs,
    /// Each group or transactional id the request names; checked by the handler.
    Coordinated,
}

/// The permission that a request needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Needs {
    pub operation: Operation,
    pub resource: ResourceKind,
}

impl Needs {
    /// Requires no permission.
    pub const NOTHING: Self = Self {
        operation: Operation::Describe,
        resource: ResourceKind::Nothing,
    };

    /// Requires `operation` on the cluster.
    pub const fn cluster(operation: Operation) -> Self {
        Self {
            operation,
            resource: ResourceKind::Cluster,
        }
    }

    /// Requires `operation` on each topic in the request.
    pub const fn topics(operation: Operation) -> Self {
        Self {
            operation,
            resource: ResourceKind::Topics,
        }
    }

    /// Requires `operation` on each config resource in the request.
    pub const fn configs(operation: Operation) -> Self {
        Self {
            operation,
            resource: ResourceKind::Configs,
        }
    }

    /// Requires `operation` on each group or transactional id in the request.
    pub const fn coordinated(operation: Operation) -> Self {
        Self {
            operation,
            resource: ResourceKind::Coordinated,
        }
    }
}

/// Allows everything.
#[derive(Clone, Copy, Debug, Default)]
pub struct Authorizer;

impl Authorizer {
    /// Whether `principal` may do `operation` to `resource`.
    pub fn allows(&self, _principal: &str, _operation: Operation, _resource: Resource<'_>) -> bool {
        true
    }
}
