//! `kafka-acls`: adds, lists and removes ACLs.

mod selection;

use std::collections::{BTreeMap, BTreeSet};

use clap::{ArgGroup, Args};
use kuorum_metadata::Refusal;
use kuorum_metadata::acl::{Operation, PatternFilter, Permission, ResourceType};
use kuorum_protocol::messages::create_acls::{AclCreation, CreateAclsRequest};
use kuorum_protocol::messages::delete_acls::{DeleteAclsFilter, DeleteAclsRequest};
use kuorum_protocol::messages::describe_acls::{
    AclDescription, DescribeAclsRequest, DescribeAclsResource,
};

use self::selection::{Entry, Pattern, Rules, Selection, principal};
use super::connection::Connection;
use crate::failure::Failure;
use crate::kafka_admin::{KafkaAdmin, check};
use crate::output::{confirm_with, print_raw};

/// The protocol code for "any" in a field of an ACL filter.
const ANY: i8 = 1;

#[derive(Debug, Args)]
#[command(infer_long_args = true, group(ArgGroup::new("action").required(true)))]
pub(crate) struct Acls {
    #[command(flatten)]
    connection: Connection,
    /// Add ACLs
    #[arg(long, group = "action")]
    add: bool,
    /// Remove ACLs; without a principal, all ACLs of the resources
    #[arg(long, group = "action")]
    remove: bool,
    /// List ACLs
    #[arg(long, group = "action")]
    #[arg(conflicts_with_all = ["allow_principal", "deny_principal", "operation", "role"])]
    list: bool,
    /// List only this principal's ACLs
    #[arg(long, value_parser = principal, conflicts_with_all = ["add", "remove"])]
    principal: Vec<String>,
    /// Remove without asking
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    selection: Selection,
}

impl Acls {
    pub(super) async fn run(self) -> Result<(), Failure> {
        let result = self.execute().await;
        if let Err(Failure { message, .. }) = &result {
            print_raw(&format!("Error while executing ACL command: {message}"))?;
        }
        result
    }

    async fn execute(&self) -> Result<(), Failure> {
        let admin = self.connection.admin()?;
        if self.list {
            return self.print(&admin).await;
        }
        for (pattern, entries) in &self.selection.rules(self.add)? {
            match self.remove {
                true => remove(&admin, pattern, entries, self.force).await?,
                false => add(&admin, pattern, entries).await?,
            }
        }
        Ok(())
    }

    async fn print(&self, admin: &KafkaAdmin) -> Result<(), Failure> {
        let patterns = self.selection.patterns();
        let mut rules = match patterns.is_empty() {
            true => describe(admin, None).await?,
            false => BTreeMap::new(),
        };
        for pattern in &patterns {
            rules.extend(describe(admin, Some(pattern)).await?);
        }
        if self.principal.is_empty() {
            return print_rules(&rules, |_| true);
        }
        for principal in &self.principal {
            print_raw(&format!("ACLs for principal `{principal}`"))?;
            print_rules(&rules, |entry| entry.principal == *principal)?;
        }
        Ok(())
    }
}

async fn add(
    admin: &KafkaAdmin,
    pattern: &Pattern,
    entries: &BTreeSet<Entry>,
) -> Result<(), Failure> {
    let existing = describe(admin, Some(pattern)).await?.remove(pattern);
    let existing = existing.unwrap_or_default();
    for entry in entries.intersection(&existing) {
        print_raw(&format!(
            "Acl (pattern={pattern}, entry={entry}) already exists."
        ))?;
    }
    let new = entries - &existing;
    if new.is_empty() {
        return Ok(());
    }
    let listed = lines(new.iter());
    print_raw(&format!(
        "Adding ACLs for resource `{pattern}`: \n {listed}"
    ))?;
    let creations = Vec::from_iter(new.into_iter().map(|entry| AclCreation {
        resource_type: pattern.resource_type.code(),
        resource_name: pattern.name.clone(),
        resource_pattern_type: pattern.pattern_type.code(),
        principal: entry.principal,
        host: entry.host,
        operation: entry.operation.code(),
        permission_type: entry.permission.code(),
    }));
    for result in admin.send(&CreateAclsRequest { creations }).await?.results {
        check("ACLs".into(), result.error_code, result.error_message)?;
    }
    Ok(())
}

async fn remove(
    admin: &KafkaAdmin,
    pattern: &Pattern,
    entries: &BTreeSet<Entry>,
    is_forced: bool,
) -> Result<(), Failure> {
    let filter = |entry: Option<&Entry>| DeleteAclsFilter {
        resource_type_filter: pattern.resource_type.code(),
        resource_name_filter: Some(pattern.name.clone()),
        pattern_type_filter: pattern.pattern_type.code(),
        principal_filter: entry.map(|entry| entry.principal.clone()),
        host_filter: entry.map(|entry| entry.host.clone()),
        operation: entry.map_or(ANY, |entry| entry.operation.code()),
        permission_type: entry.map_or(ANY, |entry| entry.permission.code()),
    };
    let (which, filters) = match entries.is_empty() {
        true => ("All", vec![filter(None)]),
        false => ("The given", entries.iter().map(Some).map(filter).collect()),
    };
    if !is_forced {
        confirm_with(
            &format!("{which} ACLs of `{pattern}` will be removed."),
            "--force",
        )?;
    }
    let response = admin.send(&DeleteAclsRequest { filters }).await?;
    for result in response.filter_results {
        check("ACLs".into(), result.error_code, result.error_message)?;
        for acl in result.matching_acls {
            check("ACLs".into(), acl.error_code, acl.error_message)?;
        }
    }
    Ok(())
}

/// Returns the ACLs of the resources that match `filter`, or of all resources.
async fn describe(admin: &KafkaAdmin, filter: Option<&Pattern>) -> Result<Rules, Failure> {
    let request = DescribeAclsRequest {
        resource_type_filter: filter.map_or(ANY, |filter| filter.resource_type.code()),
        resource_name_filter: filter.map(|filter| filter.name.clone()),
        pattern_type_filter: filter.map_or(ANY, |filter| filter.pattern_type.code()),
        principal_filter: None,
        host_filter: None,
        operation: ANY,
        permission_type: ANY,
    };
    let response = admin.ask(&request).await?;
    check("ACLs".into(), response.error_code, response.error_message)?;
    let rules: Result<Rules, Refusal> = response.resources.into_iter().map(decode).collect();
    rules.map_err(|refusal| Failure::refused(refusal.message))
}

fn decode(resource: DescribeAclsResource) -> Result<(Pattern, BTreeSet<Entry>), Refusal> {
    let pattern = Pattern {
        resource_type: ResourceType::from_code(resource.resource_type)?,
        name: resource.resource_name,
        pattern_type: PatternFilter::from_code(resource.pattern_type)?,
    };
    let entry = |acl: AclDescription| {
        Ok(Entry {
            principal: acl.principal,
            host: acl.host,
            operation: Operation::from_code(acl.operation)?,
            permission: Permission::from_code(acl.permission_type)?,
        })
    };
    let entries: Result<BTreeSet<Entry>, Refusal> = resource.acls.into_iter().map(entry).collect();
    Ok((pattern, entries?))
}

fn print_rules(rules: &Rules, is_wanted: impl Fn(&Entry) -> bool) -> Result<(), Failure> {
    for (pattern, entries) in rules {
        let listed = lines(entries.iter().filter(|entry| is_wanted(entry)));
        if !listed.is_empty() {
            print_raw(&format!("Current ACLs for resource `{pattern}`:\n{listed}"))?;
        }
    }
    Ok(())
}

fn lines<'a>(entries: impl Iterator<Item = &'a Entry>) -> String {
    entries.map(|entry| format!("\t{entry}\n")).collect()
}
