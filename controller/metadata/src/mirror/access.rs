//! What a mirror records about the ACLs and quotas that it copies.

use imbl::OrdSet;
use serde::{Deserialize, Serialize};

use crate::acl::AclBinding;
use crate::quota::{QuotaEntity, QuotaKey};

/// All facts of one mirror. They are deleted with it, and its copies are then the cluster's own.
pub type AccessFacts = OrdSet<AccessFact>;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum AccessFact {
    /// Each ACL that the mirror has copied has a fact. A mirror from before `kuorum.version` 4
    /// lacks this one until its next pass.
    Tracked,
    /// The mirror owns this ACL. Creating or deleting the ACL ends that.
    Copied(AclBinding),
    /// Like `Copied`, for a wildcard or prefix that version 0.3.0 may have copied unchanged.
    CopiedTooWide(AclBinding),
    /// The source has this rule, which applies to more names than its copies do.
    Narrowed(AclBinding),
    /// A change at the source took away what this Allow of Write would grant.
    LostWrite(AclBinding),
    /// A fail-back has taken over the ACLs that name this topic.
    TakenOver(String),
    /// When a fail-back took over a topic, one of the cluster's wildcards or prefixes had the
    /// effect of this ACL on it.
    Inherited(AclBinding),
    /// The mirror owns this quota. Setting or removing the quota ends that.
    Quota(QuotaEntity, QuotaKey),
}

impl AccessFact {
    /// The facts that mark `acl` as a mirror's. Any one of them is enough.
    pub fn owning(acl: &AclBinding) -> [Self; 2] {
        [Self::Copied(acl.clone()), Self::CopiedTooWide(acl.clone())]
    }

    pub fn copied(&self) -> Option<&AclBinding> {
        match self {
            Self::Copied(acl) => Some(acl),
            _ => None,
        }
    }

    pub fn narrowed(&self) -> Option<&AclBinding> {
        match self {
            Self::Narrowed(acl) => Some(acl),
            _ => None,
        }
    }

    pub fn lost_write(&self) -> Option<&AclBinding> {
        match self {
            Self::LostWrite(acl) => Some(acl),
            _ => None,
        }
    }
}
