//! Copies a source's ACLs.
//!
//! A mirror copies the ACLs that apply to its topics and to the groups that it selects, and those on
//! transactional ids for the same principals. It never copies an ACL on the cluster, which would let
//! the source's administrators manage this one.
//!
//! Invariant: an ACL is deleted here only if this controller saw it at the source and then saw it
//! removed there. Nothing records which ACLs were copied, so any other may be the operator's own.

use std::collections::BTreeSet;

use kuorum_metadata::acl::{
    AclBinding, AclFilter, PatternFilter, PatternType, Permission, ResourceType, WILDCARD,
    WILDCARD_PRINCIPAL,
};
use kuorum_metadata::command::{Command, CommandReply, Outcome};
use kuorum_metadata::mirror::{MirrorLink, Patterns};

use super::{Mirrors, Source};

const ACLS_PER_COMMAND: usize = 1_000;

/// The ACLs that the previous pass selected at the source.
pub(super) type Copied = BTreeSet<AclBinding>;

impl Mirrors {
    /// Creates the selected ACLs that are missing here, and deletes those that the source removed.
    pub(super) async fn copy_acls(&self, source: &Source, link: &MirrorLink) -> Result<(), String> {
        let Some(all) = source.acls().await.map_err(|error| error.to_string())? else {
            return Err("the source has no authorizer".to_owned());
        };
        let (image, state) = (self.quorum.image(), self.state(link));
        let (mut following, mut switched) = (BTreeSet::new(), BTreeSet::new());
        for (topic, mirrored) in image.topics_of_mirror(&link.name) {
            match mirrored.is_following() {
                true => following.insert(&*topic.name),
                false => switched.insert(&*topic.name),
            };
        }
        let selected = select(&all, &following, &link.groups);
        let mut missing: Vec<_> = selected
            .iter()
            .filter(|acl| !image.acls().contains(acl))
            .collect();
        // Creating the denials first and deleting them last never grants more than the source does.
        missing.sort_by_key(|acl| acl.permission == Permission::Allow);
        let mut removed = removed(&state.acls.lock(), &all, &switched);
        removed.sort_by_key(|acl| acl.permission == Permission::Deny);

        for chunk in missing.chunks(ACLS_PER_COMMAND) {
            let acls = chunk.iter().copied().cloned().collect();
            self.change_acls(Command::CreateAcls(acls)).await?;
        }
        for chunk in removed.chunks(ACLS_PER_COMMAND) {
            let filters = chunk.iter().map(exactly).collect();
            self.change_acls(Command::DeleteAcls(filters)).await?;
        }
        *state.acls.lock() = selected;
        Ok(())
    }

    async fn change_acls(&self, command: Command) -> Result<(), String> {
        let reply = self.active.command_once(command, None, None).await;
        let outcomes: Vec<Outcome> = match reply.map_err(|error| error.message)?.0 {
            CommandReply::CreateAcls(outcomes) => outcomes,
            CommandReply::DeleteAcls(results) => results.into_iter().map(|it| it.outcome).collect(),
            _ => return Err("the reply does not match the command".to_owned()),
        };
        let refused = outcomes.into_iter().find(|outcome| !outcome.is_ok());
        refused.map_or(Ok(()), |it| Err(it.message.unwrap_or_default()))
    }
}

/// Returns the ACLs that a mirror with these topics and group globs copies.
fn select(all: &[AclBinding], topics: &BTreeSet<&str>, groups: &Patterns) -> Copied {
    let is_selected = |acl: &&AclBinding| match acl.resource_type {
        ResourceType::Topic => applies_to_any(acl, topics),
        ResourceType::Group => applies_to_groups(acl, groups),
        _ => false,
    };
    let mut selected: Copied = all.iter().filter(is_selected).cloned().collect();
    let principals: BTreeSet<_> = selected.iter().map(|acl| acl.principal.clone()).collect();
    let is_known = |principal: &str| {
        principal == WILDCARD_PRINCIPAL
            || principals.contains(principal)
            || principals.contains(WILDCARD_PRINCIPAL)
    };
    let transactional = all.iter().filter(|acl| {
        acl.resource_type == ResourceType::TransactionalId && is_known(&acl.principal)
    });
    selected.extend(transactional.cloned());
    selected
}

fn applies_to_any(acl: &AclBinding, names: &BTreeSet<&str>) -> bool {
    let name = acl.resource_name.as_str();
    match acl.pattern_type {
        PatternType::Literal if name == WILDCARD => !names.is_empty(),
        PatternType::Literal => names.contains(name),
        PatternType::Prefixed => names
            .range(name..)
            .next()
            .is_some_and(|it| it.starts_with(name)),
    }
}

/// Groups come and go, so their ACLs are compared with the globs and not with existing names.
fn applies_to_groups(acl: &AclBinding, groups: &Patterns) -> bool {
    let name = acl.resource_name.as_str();
    let overlaps = |glob: String| groups.overlap(&Patterns(vec![glob])).is_some();
    match acl.pattern_type {
        PatternType::Literal if name == WILDCARD => overlaps(WILDCARD.to_owned()),
        PatternType::Literal => groups.matches(name),
        PatternType::Prefixed => overlaps(format!("{name}*")),
    }
}

/// Returns the copied ACLs that the source no longer has. Those that apply to a promoted topic stay,
/// because the source's operator removes them to keep clients out of the old topic.
fn removed(copied: &Copied, all: &[AclBinding], switched: &BTreeSet<&str>) -> Vec<AclBinding> {
    let all: BTreeSet<_> = all.iter().collect();
    let may_be_in_use = |acl: &AclBinding| match acl.resource_type {
        ResourceType::Topic => applies_to_any(acl, switched),
        _ => !switched.is_empty(),
    };
    let gone = copied.iter().filter(|acl| !all.contains(acl));
    gone.filter(|acl| !may_be_in_use(acl)).cloned().collect()
}

fn exactly(acl: &AclBinding) -> AclFilter {
    AclFilter {
        resource_type: Some(acl.resource_type),
        resource_name: Some(acl.resource_name.clone()),
        pattern_type: match acl.pattern_type {
            PatternType::Literal => PatternFilter::Literal,
            PatternType::Prefixed => PatternFilter::Prefixed,
        },
        principal: Some(acl.principal.clone()),
        host: Some(acl.host.clone()),
        operation: Some(acl.operation),
        permission: Some(acl.permission),
    }
}

#[cfg(test)]
mod tests {
    use kuorum_metadata::acl::Operation;

    use super::*;

    /// A name that ends with `+` is a prefix.
    fn acl(user: &str, resource_type: ResourceType, name: &str) -> AclBinding {
        AclBinding {
            principal: format!("User:{user}"),
            resource_type,
            pattern_type: match name.ends_with('+') {
                true => PatternType::Prefixed,
                false => PatternType::Literal,
            },
            resource_name: name.trim_end_matches('+').to_owned(),
            host: "*".to_owned(),
            operation: Operation::All,
            permission: Permission::Allow,
        }
    }

    #[test]
    fn only_acls_on_what_is_mirrored_are_copied() {
        let rows = [
            (acl("app", ResourceType::Topic, "orders"), true),
            (acl("app", ResourceType::Topic, "ord+"), true),
            (acl("app", ResourceType::Topic, "*"), true),
            (acl("other", ResourceType::Topic, "ord"), false),
            (acl("other", ResourceType::Topic, "orders-eu+"), false),
            (acl("app", ResourceType::Group, "billing-1"), true),
            (acl("app", ResourceType::Group, "bill+"), true),
            (acl("app", ResourceType::Group, "billing-eu+"), true),
            (acl("app", ResourceType::Group, "*"), true),
            (acl("other", ResourceType::Group, "audit+"), false),
            (acl("app", ResourceType::TransactionalId, "tx+"), true),
            (acl("other", ResourceType::TransactionalId, "tx+"), false),
            (acl("app", ResourceType::Cluster, "kafka-cluster"), false),
        ];
        let all = rows.clone().map(|(acl, _)| acl);
        let selected = select(
            &all,
            &["orders"].into(),
            &Patterns(vec!["billing-*".to_owned()]),
        );
        for (acl, expected) in rows {
            assert_eq!(selected.contains(&acl), expected, "{acl:?}");
        }
    }

    #[test]
    fn a_removal_follows_unless_a_promoted_topic_may_need_the_acl() {
        let [kept, orders, stock, group] = [
            acl("a", ResourceType::Topic, "orders"),
            acl("b", ResourceType::Topic, "orders"),
            acl("b", ResourceType::Topic, "stock"),
            acl("b", ResourceType::Group, "billing"),
        ];
        let copied = [&kept, &orders, &stock, &group].map(Clone::clone).into();
        let all = [kept];
        assert_eq!(
            removed(&copied, &all, &["orders"].into()),
            std::slice::from_ref(&stock)
        );
        assert_eq!(removed(&copied, &all, &[].into()), [orders, stock, group]);
    }
}
