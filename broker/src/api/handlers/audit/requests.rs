//! The objects of each audited request, and the details that are recorded about them.

use std::collections::BTreeMap;

use kuorum_metadata::acl::{CLUSTER_NAME, Operation, PatternFilter, Permission, ResourceType};
use kuorum_metadata::config_def::loggable_value;
use kuorum_protocol::error_code::ErrorCode;
use kuorum_protocol::{TopicId, messages as m};
use kuorum_security::ScramMechanism;
use kuorum_security::audit::quota_name;
use kuorum_transport::audit::{Lines, Status};
use serde_json::{Value, json};

use super::{Audited, Results, status};
use crate::api::context::Context;
use crate::api::handlers::resource_type;
use crate::coordinators::shares::state_messages::StateMessage;

/// Builds the [`Results`] of a response that lists partitions by topic.
macro_rules! by_partition {
    ($response:ident.$topics:ident, $name:ident) => {
        Results::new($response, |response| {
            response.$topics.iter().flat_map(|topic| {
                let partitions = topic.partitions.iter();
                partitions.map(move |it| ((&topic.$name, it.partition_index), it.error_code))
            })
        })
    };
}

impl Audited for m::create_topics::CreateTopicsRequest {
    fn is_dry_run(&self) -> bool {
        self.validate_only
    }

    fn describe(&self, _: &Context, response: Option<&Self::Response>, lines: &mut Lines<'_>) {
        let mut results = Results::new(response, |response| {
            response.topics.iter().map(|it| (&it.name, it.error_code))
        });
        for topic in &self.topics {
            lines.push("TOPIC", &topic.name, results.take(&&topic.name), || {
                let configs = topic.configs.iter().map(|it| (&it.name, &it.value));
                json!({
                    "partitions": topic.num_partitions,
                    "replication_factor": topic.replication_factor,
                    "configs": settings(configs),
                })
            });
        }
    }
}

impl Audited for m::delete_topics::DeleteTopicsRequest {
    fn describe(&self, cx: &Context, response: Option<&Self::Response>, lines: &mut Lines<'_>) {
        // Only the response has the name of a topic that was deleted by its id.
        let mut push = |name: Option<&str>, id: TopicId, code| {
            let name = name.map_or_else(|| topic_name(cx, id), str::to_owned);
            let id = (id != TopicId::ZERO).then(|| id.to_string());
            lines.push("TOPIC", &name, status(code), || json!({ "topic_id": id }));
        };
        if let Some(response) = response {
            for it in &response.responses {
                push(
                    it.name.as_deref(),
                    TopicId(it.topic_id),
                    Some(it.error_code),
                );
            }
            return;
        }
        for name in &self.topic_names {
            push(Some(name.as_str()), TopicId::ZERO, None);
        }
        for topic in &self.topics {
            push(topic.name.as_deref(), TopicId(topic.topic_id), None);
        }
    }
}

impl Audited for m::create_partitions::CreatePartitionsRequest {
    fn is_dry_run(&self) -> bool {
        self.validate_only
    }

    fn describe(&self, _: &Context, response: Option<&Self::Response>, lines: &mut Lines<'_>) {
        let mut results = Results::new(response, |response| {
            response.results.iter().map(|it| (&it.name, it.error_code))
        });
        for topic in &self.topics {
            let details = || json!({ "count": topic.count });
            lines.push("TOPIC", &topic.name, results.take(&&topic.name), details);
        }
    }
}

impl Audited for m::delete_records::DeleteRecordsRequest {
    fn describe(&self, _: &Context, response: Option<&Self::Response>, lines: &mut Lines<'_>) {
        let mut results = by_partition!(response.topics, name);
        for topic in &self.topics {
            for it in &topic.partitions {
                let partition = it.partition_index;
                let status = results.take(&(&topic.name, partition));
                let details = || json!({ "partition": partition, "before_offset": it.offset });
                lines.push("TOPIC", &topic.name, status, details);
            }
        }
    }
}

impl Audited for m::alter_partition_reassignments::AlterPartitionReassignmentsRequest {
    fn describe(&self, _: &Context, response: Option<&Self::Response>, lines: &mut Lines<'_>) {
        let mut results = by_partition!(response.responses, name);
        for topic in &self.topics {
            for it in &topic.partitions {
                let partition = it.partition_index;
                let status = results.take(&(&topic.name, partition));
                let details = || json!({ "partition": partition, "replicas": it.replicas });
                lines.push("TOPIC", &topic.name, status, details);
            }
        }
    }
}

impl Audited for m::alter_replica_log_dirs::AlterReplicaLogDirsRequest {
    fn describe(&self, _: &Context, response: Option<&Self::Response>, lines: &mut Lines<'_>) {
        let mut results = by_partition!(response.results, topic_name);
        for dir in &self.dirs {
            for topic in &dir.topics {
                for &partition in &topic.partitions {
                    let status = results.take(&(&topic.name, partition));
                    let details = || json!({ "partition": partition, "directory": dir.path });
                    lines.push("TOPIC", &topic.name, status, details);
                }
            }
        }
    }
}

impl Audited for m::elect_leaders::ElectLeadersRequest {
    fn describe(&self, _: &Context, response: Option<&Self::Response>, lines: &mut Lines<'_>) {
        let kind = if self.election_type == 0 {
            "preferred"
        } else {
            "unclean"
        };
        let details =
            |partition: Option<i32>| move || json!({ "type": kind, "partition": partition });
        let results = response.map_or(&[][..], |it| &it.replica_election_results[..]);
        for topic in results {
            for it in &topic.partition_result {
                let status = status(Some(it.error_code));
                lines.push(
                    "TOPIC",
                    &topic.topic,
                    status,
                    details(Some(it.partition_id)),
                );
            }
        }
        if !results.is_empty() {
            return;
        }
        let status = status(response.map(|it| it.error_code));
        let Some(topics) = &self.topic_partitions else {
            return lines.push("CLUSTER", CLUSTER_NAME, status, details(None));
        };
        for topic in topics {
            for &partition in &topic.partitions {
                lines.push("TOPIC", &topic.topic, status, details(Some(partition)));
            }
        }
    }
}

impl Audited for m::alter_configs::AlterConfigsRequest {
    fn is_dry_run(&self) -> bool {
        self.validate_only
    }

    fn describe(&self, _: &Context, response: Option<&Self::Response>, lines: &mut Lines<'_>) {
        let mut results = Results::new(response, |response| {
            response
                .responses
                .iter()
                .map(|it| ((it.resource_type, &it.resource_name), it.error_code))
        });
        for resource in &self.resources {
            let status = results.take(&(resource.resource_type, &resource.resource_name));
            let (kind, name) = config_resource(resource.resource_type, &resource.resource_name);
            lines.push(kind, name, status, || {
                let configs = resource.configs.iter().map(|it| (&it.name, &it.value));
                json!({ "configs": settings(configs) })
            });
        }
    }
}

impl Audited for m::incremental_alter_configs::IncrementalAlterConfigsRequest {
    fn is_dry_run(&self) -> bool {
        self.validate_only
    }

    fn describe(&self, _: &Context, response: Option<&Self::Response>, lines: &mut Lines<'_>) {
        let mut results = Results::new(response, |response| {
            response
                .responses
                .iter()
                .map(|it| ((it.resource_type, &it.resource_name), it.error_code))
        });
        for resource in &self.resources {
            let status = results.take(&(resource.resource_type, &resource.resource_name));
            let (kind, name) = config_resource(resource.resource_type, &resource.resource_name);
            lines.push(kind, name, status, || {
                let [set, unset, append, subtract] = [0, 1, 2, 3].map(|operation| {
                    let configs = resource.configs.iter();
                    let configs = configs.filter(|it| it.config_operation == operation);
                    settings(configs.map(|it| (&it.name, &it.value)))
                });
                let unset = Vec::from_iter(unset.into_keys());
                json!({ "set": set, "unset": unset, "append": append, "subtract": subtract })
            });
        }
    }
}

impl Audited for m::create_acls::CreateAclsRequest {
    fn describe(&self, _: &Context, response: Option<&Self::Response>, lines: &mut Lines<'_>) {
        for (index, acl) in self.creations.iter().enumerate() {
            let result = response.and_then(|it| it.results.get(index));
            let codes = [
                acl.resource_type,
                acl.resource_pattern_type,
                acl.operation,
                acl.permission_type,
            ];
            let details = || acl_details(codes, Some(&acl.principal), Some(&acl.host));
            lines.push(
                "ACL",
                &acl.resource_name,
                status(result.map(|it| it.error_code)),
                details,
            );
        }
    }
}

impl Audited for m::delete_acls::DeleteAclsRequest {
    fn describe(&self, _: &Context, response: Option<&Self::Response>, lines: &mut Lines<'_>) {
        for (index, filter) in self.filters.iter().enumerate() {
            let result = response.and_then(|it| it.filter_results.get(index));
            let deleted = result.map_or(&[][..], |it| &it.matching_acls[..]);
            for acl in deleted {
                let codes = [
                    acl.resource_type,
                    acl.pattern_type,
                    acl.operation,
                    acl.permission_type,
                ];
                let details = || acl_details(codes, Some(&acl.principal), Some(&acl.host));
                lines.push(
                    "ACL",
                    &acl.resource_name,
                    status(Some(acl.error_code)),
                    details,
                );
            }
            if deleted.is_empty() {
                let codes = [
                    filter.resource_type_filter,
                    filter.pattern_type_filter,
                    filter.operation,
                    filter.permission_type,
                ];
                let (principal, host) = (&filter.principal_filter, &filter.host_filter);
                let details = || acl_details(codes, principal.as_ref(), host.as_ref());
                let name = filter.resource_name_filter.as_deref().unwrap_or_default();
                lines.push(
                    "ACL_FILTER",
                    name,
                    status(result.map(|it| it.error_code)),
                    details,
                );
            }
        }
    }
}

impl Audited for m::alter_user_scram_credentials::AlterUserScramCredentialsRequest {
    fn describe(&self, _: &Context, response: Option<&Self::Response>, lines: &mut Lines<'_>) {
        let mut results = Results::new(response, |response| {
            response.results.iter().map(|it| (&it.user, it.error_code))
        });
        let deletions = self
            .deletions
            .iter()
            .map(|it| ("delete", &it.name, it.mechanism));
        let upsertions = self
            .upsertions
            .iter()
            .map(|it| ("set", &it.name, it.mechanism));
        for (action, user, mechanism) in deletions.chain(upsertions) {
            let mechanism = ScramMechanism::from_id(mechanism).map(ScramMechanism::name);
            let details = || json!({ "action": action, "mechanism": mechanism });
            lines.push("USER", user, results.take(&user), details);
        }
    }
}

impl Audited for m::alter_client_quotas::AlterClientQuotasRequest {
    fn is_dry_run(&self) -> bool {
        self.validate_only
    }

    fn describe(&self, _: &Context, response: Option<&Self::Response>, lines: &mut Lines<'_>) {
        for (index, entry) in self.entries.iter().enumerate() {
            let result = response.and_then(|it| it.entries.get(index));
            let parts = entry.entity.iter();
            let name =
                quota_name(parts.map(|it| (it.entity_type.as_str(), it.entity_name.as_deref())));
            lines.push(
                "QUOTA",
                &name,
                status(result.map(|it| it.error_code)),
                || {
                    let ops = |remove: bool| entry.ops.iter().filter(move |op| op.remove == remove);
                    let set = BTreeMap::from_iter(ops(false).map(|op| (&op.key, op.value)));
                    json!({ "set": set, "unset": Vec::from_iter(ops(true).map(|op| &op.key)) })
                },
            );
        }
    }
}

impl Audited for m::update_features::UpdateFeaturesRequest {
    fn is_dry_run(&self) -> bool {
        self.validate_only
    }

    fn describe(&self, _: &Context, response: Option<&Self::Response>, lines: &mut Lines<'_>) {
        // Features change together or not at all.
        let status = status(response.map(|it| it.error_code));
        for update in &self.feature_updates {
            let details = || json!({ "level": update.max_version_level });
            lines.push("FEATURE", &update.feature, status, details);
        }
    }
}

impl Audited for m::unregister_broker::UnregisterBrokerRequest {
    fn describe(&self, _: &Context, response: Option<&Self::Response>, lines: &mut Lines<'_>) {
        let status = status(response.map(|it| it.error_code));
        lines.push(
            "BROKER",
            &self.broker_id.to_string(),
            status,
            Value::default,
        );
    }
}

impl Audited for m::add_raft_voter::AddRaftVoterRequest {
    fn describe(&self, _: &Context, response: Option<&Self::Response>, lines: &mut Lines<'_>) {
        let status = status(response.map(|it| it.error_code));
        lines.push("CONTROLLER", &self.voter_id.to_string(), status, || {
            let addresses = self
                .listeners
                .iter()
                .map(|it| format!("{}:{}", it.host, it.port));
            json!({ "address": Vec::from_iter(addresses) })
        });
    }
}

impl Audited for m::remove_raft_voter::RemoveRaftVoterRequest {
    fn describe(&self, _: &Context, response: Option<&Self::Response>, lines: &mut Lines<'_>) {
        let status = status(response.map(|it| it.error_code));
        lines.push(
            "CONTROLLER",
            &self.voter_id.to_string(),
            status,
            Value::default,
        );
    }
}

impl Audited for m::delete_groups::DeleteGroupsRequest {
    fn describe(&self, _: &Context, response: Option<&Self::Response>, lines: &mut Lines<'_>) {
        let mut results = Results::new(response, |response| {
            response
                .results
                .iter()
                .map(|it| (&it.group_id, it.error_code))
        });
        for group in &self.groups_names {
            lines.push("GROUP", group, results.take(&group), Value::default);
        }
    }
}

impl Audited for m::offset_delete::OffsetDeleteRequest {
    fn describe(&self, _: &Context, response: Option<&Self::Response>, lines: &mut Lines<'_>) {
        let mut results = by_partition!(response.topics, name);
        for topic in &self.topics {
            for it in &topic.partitions {
                let partition = it.partition_index;
                let status = results.take(&(&topic.name, partition));
                let details = || json!({ "topic": topic.name, "partition": partition });
                lines.push("GROUP", &self.group_id, status, details);
            }
        }
    }
}

impl Audited for m::alter_share_group_offsets::AlterShareGroupOffsetsRequest {
    fn describe(&self, _: &Context, response: Option<&Self::Response>, lines: &mut Lines<'_>) {
        let mut results = by_partition!(response.responses, topic_name);
        for topic in &self.topics {
            for it in &topic.partitions {
                let (name, index, offset) =
                    (&topic.topic_name, it.partition_index, it.start_offset);
                let details = || json!({ "topic": name, "partition": index, "new_offset": offset });
                lines.push(
                    "GROUP",
                    &self.group_id,
                    results.take(&(name, index)),
                    details,
                );
            }
        }
    }
}

impl Audited for m::delete_share_group_offsets::DeleteShareGroupOffsetsRequest {
    fn describe(&self, _: &Context, response: Option<&Self::Response>, lines: &mut Lines<'_>) {
        let mut results = Results::new(response, |response| {
            response
                .responses
                .iter()
                .map(|it| (&it.topic_name, it.error_code))
        });
        for name in self.topics.iter().map(|it| &it.topic_name) {
            let details = || json!({ "topic": name });
            lines.push("GROUP", &self.group_id, results.take(&name), details);
        }
    }
}

impl Audited for m::offset_commit::OffsetCommitRequest {
    fn is_administrative(&self, cx: &Context) -> bool {
        self.generation_id_or_member_epoch < 0 && is_admin_client(cx)
    }

    fn describe(&self, cx: &Context, response: Option<&Self::Response>, lines: &mut Lines<'_>) {
        let topics = response.iter().flat_map(|it| &it.topics);
        let mut codes = topics.flat_map(|it| &it.partitions).map(|it| it.error_code);
        for topic in &self.topics {
            let name = match topic.topic_id.is_nil() {
                true => topic.name.clone(),
                false => topic_name(cx, TopicId(topic.topic_id)),
            };
            for it in &topic.partitions {
                let (index, offset) = (it.partition_index, it.committed_offset);
                let details = || json!({ "topic": name, "partition": index, "new_offset": offset });
                lines.push("GROUP", &self.group_id, status(codes.next()), details);
            }
        }
    }
}

impl Audited for m::leave_group::LeaveGroupRequest {
    fn is_administrative(&self, cx: &Context) -> bool {
        // A member that leaves by itself knows its id.
        is_admin_client(cx) || self.members.iter().any(|it| it.member_id.is_empty())
    }

    fn describe(&self, _: &Context, response: Option<&Self::Response>, lines: &mut Lines<'_>) {
        let mut results = Results::new(response, |response| {
            response
                .members
                .iter()
                .map(|it| ((&it.member_id, &it.group_instance_id), it.error_code))
        });
        for member in &self.members {
            let (id, instance) = (&member.member_id, &member.group_instance_id);
            let details = || json!({ "member_id": id, "instance_id": instance });
            lines.push(
                "GROUP",
                &self.group_id,
                results.take(&(id, instance)),
                details,
            );
        }
    }
}

impl Audited for m::init_producer_id::InitProducerIdRequest {
    fn is_administrative(&self, cx: &Context) -> bool {
        self.transactional_id.is_some() && is_admin_client(cx)
    }

    fn describe(&self, _: &Context, response: Option<&Self::Response>, lines: &mut Lines<'_>) {
        let status = match response.map(|it| it.error_code) {
            // The coordinator gives this answer while it aborts the open transaction.
            Some(code) if code == ErrorCode::ConcurrentTransactions.code() => Status::Accepted,
            code => status(code),
        };
        let id = self.transactional_id.as_deref().unwrap_or_default();
        lines.push("TRANSACTIONAL_ID", id, status, Value::default);
    }
}

impl Audited for m::write_txn_markers::WriteTxnMarkersRequest {
    fn is_administrative(&self, cx: &Context) -> bool {
        !cx.is_node || is_admin_client(cx)
    }

    fn describe(&self, _: &Context, response: Option<&Self::Response>, lines: &mut Lines<'_>) {
        let mut results = Results::new(response, |response| {
            let topics = response.markers.iter().flat_map(|it| &it.topics);
            topics.flat_map(|topic| {
                let partitions = topic.partitions.iter();
                partitions.map(move |it| ((&topic.name, it.partition_index), it.error_code))
            })
        });
        for marker in &self.markers {
            let (id, commit) = (marker.producer_id, marker.transaction_result);
            for topic in &marker.topics {
                for &index in &topic.partition_indexes {
                    let status = results.take(&(&topic.name, index));
                    let details =
                        || json!({ "partition": index, "producer_id": id, "commit": commit });
                    lines.push("TOPIC", &topic.name, status, details);
                }
            }
        }
    }
}

/// Only brokers have a reason to use these APIs, and even a read can fence a partition's leader.
impl<Q: StateMessage> Audited for Q {
    fn is_administrative(&self, cx: &Context) -> bool {
        !cx.is_node
    }

    fn describe(&self, cx: &Context, response: Option<&Self::Response>, lines: &mut Lines<'_>) {
        let mut outcomes = response.cloned().into_iter().flat_map(Q::unpack_response);
        for (key, _) in self.unpack() {
            let code = outcomes
                .next()
                .map(|it| it.err().map_or(0, |error| error.code()));
            let details =
                || json!({ "topic": topic_name(cx, key.topic_id), "partition": key.partition });
            lines.push("GROUP", &key.group, status(code), details);
        }
    }
}

/// Whether the client id is that of an admin client, such as `adminclient-1` of Kafka's tools.
/// Nothing else tells a reset of offsets from the commit of a consumer that assigns its own
/// partitions, or the fencing of a producer from its start.
fn is_admin_client(cx: &Context) -> bool {
    cx.client_id
        .as_deref()
        .is_some_and(|id| id.contains("adminclient"))
}

fn topic_name(cx: &Context, id: TopicId) -> String {
    let image = cx.metadata.image();
    image
        .topic_by_id(id)
        .map_or_else(|| id.to_string(), |topic| topic.name.clone())
}

fn config_resource(kind: i8, name: &str) -> (&'static str, &str) {
    match kind {
        resource_type::TOPIC => ("TOPIC", name),
        resource_type::GROUP => ("GROUP", name),
        resource_type::BROKER if name.is_empty() => ("CLUSTER", CLUSTER_NAME),
        resource_type::BROKER => ("BROKER", name),
        resource_type::BROKER_LOGGER => ("BROKER_LOGGER", name),
        _ => ("UNKNOWN", name),
    }
}

fn settings<'a>(
    configs: impl Iterator<Item = (&'a String, &'a Option<String>)>,
) -> BTreeMap<&'a String, &'a str> {
    configs
        .map(|(key, value)| {
            (
                key,
                loggable_value(key, value.as_deref().unwrap_or_default()),
            )
        })
        .collect()
}

/// Leaves out what a filter does not restrict.
fn acl_details(
    [resource, pattern, operation, permission]: [i8; 4],
    principal: Option<&String>,
    host: Option<&String>,
) -> Value {
    json!({
        "resource_type": ResourceType::from_code(resource).ok(),
        "pattern_type": PatternFilter::from_code(pattern).ok(),
        "operation": Operation::from_code(operation).ok(),
        "permission": Permission::from_code(permission).ok(),
        "principal": principal,
        "host": host,
    })
}
