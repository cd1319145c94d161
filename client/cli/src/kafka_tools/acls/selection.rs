//! The options of `kafka-acls` that name resources, principals and operations.
//!
//! Invariant: if the user names a principal, every resource gets at least one ACL entry. This
//! matters because `--remove` treats an empty list of entries as "remove all ACLs of the resource".

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use clap::{ArgGroup, Args};
use kuorum_metadata::acl::{
    CLUSTER_NAME, Operation, PatternFilter, Permission, ResourceType, WILDCARD,
};

use crate::failure::Failure;

pub(super) type Rules = BTreeMap<Pattern, BTreeSet<Entry>>;

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Pattern {
    pub resource_type: ResourceType,
    pub name: String,
    pub pattern_type: PatternFilter,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Entry {
    pub principal: String,
    pub host: String,
    pub operation: Operation,
    pub permission: Permission,
}

#[derive(Debug, Args)]
#[command(group(ArgGroup::new("role").multiple(true).conflicts_with_all(["operation", "deny_principal"])))]
pub(super) struct Selection {
    /// A topic, or * for all
    #[arg(long)]
    topic: Vec<String>,
    /// A group, or * for all
    #[arg(long)]
    group: Vec<String>,
    /// A transactional id, or * for all
    #[arg(long)]
    transactional_id: Vec<String>,
    /// The cluster. Scripts often add a name, which means nothing to Kafka either
    #[arg(long, num_args = 0..=1, default_missing_value = CLUSTER_NAME, value_name = "NAME")]
    cluster: Option<String>,
    /// literal or prefixed; to list or remove, also any or match
    #[arg(long, default_value = "literal", value_name = "TYPE")]
    resource_pattern_type: PatternFilter,
    /// A principal to allow, such as User:alice
    #[arg(long, value_parser = principal)]
    allow_principal: Vec<String>,
    /// A principal to deny
    #[arg(long, value_parser = principal)]
    deny_principal: Vec<String>,
    /// An address of the allowed principals
    #[arg(long, default_value = WILDCARD, requires = "allow_principal")]
    allow_host: Vec<String>,
    /// An address of the denied principals
    #[arg(long, default_value = WILDCARD, requires = "deny_principal")]
    deny_host: Vec<String>,
    /// An operation, such as Read or DescribeConfigs
    #[arg(long, default_value = "All")]
    operation: Vec<Operation>,
    /// Write, Describe and Create on the topics; Write and Describe on the transactional ids
    #[arg(long, group = "role", requires = "topic")]
    producer: bool,
    /// Read and Describe on the topics; Read on the groups
    #[arg(long, group = "role", requires_all = ["topic", "group"])]
    consumer: bool,
    /// With --producer, also allow idempotent writes on the cluster
    #[arg(long, requires = "producer")]
    idempotent: bool,
}

impl Selection {
    pub(super) fn patterns(&self) -> Vec<Pattern> {
        let mut patterns = Vec::new();
        for (resource_type, names) in [
            (ResourceType::Topic, &self.topic),
            (ResourceType::Group, &self.group),
            (ResourceType::TransactionalId, &self.transactional_id),
        ] {
            patterns.extend(names.iter().map(|name| Pattern {
                resource_type,
                name: name.trim().to_owned(),
                pattern_type: self.resource_pattern_type,
            }));
        }
        // Kafka ignores `--cluster` unless the pattern type is literal. Do the same, so that a
        // script never grants more permissions on Kuorum than it would on Kafka.
        let is_literal = self.resource_pattern_type == PatternFilter::Literal;
        if self.idempotent || (self.cluster.is_some() && is_literal) {
            patterns.push(Pattern {
                resource_type: ResourceType::Cluster,
                name: CLUSTER_NAME.to_owned(),
                pattern_type: PatternFilter::Literal,
            });
        }
        patterns
    }

    /// Returns the ACLs to add or to remove.
    pub(super) fn rules(&self, is_adding: bool) -> Result<Rules, Failure> {
        let mut rules = Rules::new();
        for pattern in self.patterns() {
            let operations = self.operations(pattern.resource_type)?;
            if !operations.is_empty() {
                rules.insert(pattern, self.entries(&operations));
            }
        }
        let is_filter = matches!(
            self.resource_pattern_type,
            PatternFilter::Any | PatternFilter::Match
        );
        let problem = if rules.is_empty() {
            "name a resource with --topic, --group, --transactional-id or a literal --cluster"
        } else if is_adding && is_filter {
            "--add needs the --resource-pattern-type literal or prefixed"
        } else if is_adding && rules.values().any(BTreeSet::is_empty) {
            "--add needs --allow-principal or --deny-principal"
        } else {
            return Ok(rules);
        };
        Err(Failure::usage(problem))
    }

    fn operations(&self, kind: ResourceType) -> Result<Vec<Operation>, Failure> {
        use Operation::{All, Create, Describe, IdempotentWrite, Read, Write};
        if !self.producer && !self.consumer {
            let is_foreign = |operation: &&Operation| {
                **operation != All && !kind.operations().contains(operation)
            };
            return match self.operation.iter().find(is_foreign) {
                Some(operation) => Err(Failure::usage(format!(
                    "a {kind} has no operation {operation}"
                ))),
                None => Ok(self.operation.clone()),
            };
        }
        let (producer, consumer): (&[Operation], &[Operation]) = match kind {
            ResourceType::Topic => (&[Write, Describe, Create], &[Read, Describe]),
            ResourceType::Group => (&[], &[Read]),
            _ if !self.producer => {
                return Err(Failure::usage(format!("--consumer takes no {kind}")));
            }
            ResourceType::TransactionalId => (&[Write, Describe], &[]),
            _ if self.idempotent => (&[IdempotentWrite], &[]),
            _ => (&[], &[]),
        };
        let producer = producer.iter().filter(|_| self.producer);
        let consumer = consumer.iter().filter(|_| self.consumer);
        Ok(producer.chain(consumer).copied().collect())
    }

    fn entries(&self, operations: &[Operation]) -> BTreeSet<Entry> {
        let mut entries = BTreeSet::new();
        for (permission, principals, hosts) in [
            (Permission::Allow, &self.allow_principal, &self.allow_host),
            (Permission::Deny, &self.deny_principal, &self.deny_host),
        ] {
            for principal in principals {
                for host in hosts {
                    entries.extend(operations.iter().map(|&operation| Entry {
                        principal: principal.clone(),
                        host: host.trim().to_owned(),
                        operation,
                        permission,
                    }));
                }
            }
        }
        entries
    }
}

pub(super) fn principal(text: &str) -> Result<String, &'static str> {
    match text.contains(':') {
        true => Ok(text.trim().to_owned()),
        false => Err("write it as User:NAME"),
    }
}

impl fmt::Display for Pattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "ResourcePattern(resourceType={}, name={}, patternType={})",
            self.resource_type, self.name, self.pattern_type
        )
    }
}

impl fmt::Display for Entry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "(principal={}, host={}, operation={}, permissionType={})",
            self.principal, self.host, self.operation, self.permission
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kafka_tools::connection::native;

    /// Parses `line` as the options of `kafka-acls --add`. Returns the operations that the command
    /// would grant, written as `resource=operation,operation` for each resource.
    fn added(line: &str) -> Result<String, Failure> {
        let selection: Selection = native(line.split(' ').map(str::to_owned).collect())?;
        let rules = selection
            .rules(true)?
            .into_iter()
            .map(|(pattern, entries)| {
                let operations = Vec::from_iter(entries.iter().map(|entry| entry.operation.name()));
                format!("{}={}", pattern.name, operations.join(","))
            });
        Ok(Vec::from_iter(rules).join(" "))
    }

    #[test]
    fn options_grant_what_they_grant_in_kafka() {
        for (line, expected) in [
            ("--topic t --cluster", "t=ALL kafka-cluster=ALL"),
            ("--cluster x --operation Alter", "kafka-cluster=ALTER"),
            (
                "--topic t --cluster --resource-pattern-type PREFIXED",
                "t=ALL",
            ),
            ("--consumer --topic t --group g", "t=READ,DESCRIBE g=READ"),
            (
                "--producer --topic t --group g --cluster",
                "t=WRITE,CREATE,DESCRIBE",
            ),
            (
                "--producer --topic t --transactional-id x --idempotent",
                "t=WRITE,CREATE,DESCRIBE kafka-cluster=IDEMPOTENT_WRITE x=WRITE,DESCRIBE",
            ),
        ] {
            let granted = added(&format!("{line} --allow-principal User:a"));
            assert_eq!(granted.expect(line), expected, "{line}");
        }
    }

    #[test]
    fn incomplete_or_contradictory_options_are_refused() {
        for (line, words) in [
            ("--allow-principal User:a", "name a resource"),
            ("--topic t", "needs --allow-principal"),
            ("--topic t --allow-principal a", "User:NAME"),
            ("--topic t --deny-host 10.0.0.1", "--deny-principal"),
            ("--topic t --resource-pattern-type any", "literal or"),
            ("--group g --operation Write", "no operation WRITE"),
            ("--topic t --producer --operation Read", "--operation"),
            ("--topic t --consumer", "--group"),
        ] {
            let message = added(line).expect_err(line).message;
            assert!(message.contains(words), "{line}: {message}");
        }
    }
}
