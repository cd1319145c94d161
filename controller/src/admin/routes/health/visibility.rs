//! Which names a caller may see in the health report.

use kuorum_admin_api::Health;
use kuorum_metadata::acl::Operation::{Describe, Read};
use kuorum_metadata::acl::{Resource, ResourceType};

use super::finding::{Finding, Subject, report};
use crate::admin::auth::access::Access;

/// Builds the report that the caller may see.
pub(super) fn report_for(access: &Access, findings: Vec<Finding>) -> Health {
    let hides_topics = access.filters(Describe, ResourceType::Topic);
    let mut health = report(findings, |subject| match subject {
        Subject::Cluster => true,
        Subject::Topic(name) => access.may_describe_topic(name),
        Subject::AnyTopic => !hides_topics,
        Subject::Group(name) => access.allows(Describe, Resource::group(name)),
        // A partition's producers need READ, as in Kafka's DescribeProducers.
        Subject::Transaction { topic, id } => {
            let may_describe = |id| access.allows(Describe, Resource::transactional_id(id));
            access.may_describe_topic(topic)
                && access.allows(Read, Resource::topic(topic))
                && id.as_deref().is_none_or(may_describe)
        }
    });
    health.filtered = hides_topics
        || access.filters(Describe, ResourceType::Group)
        || access.filters(Describe, ResourceType::TransactionalId);
    health
}
