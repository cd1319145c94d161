//! Reads a source's ACLs, and the names of its users, quotas and delegation tokens.

use kuorum_metadata::acl::AclBinding;
use kuorum_protocol::ErrorCode;
use kuorum_protocol::messages::describe_acls::DescribeAclsRequest;
use kuorum_protocol::messages::describe_client_quotas::{DescribeClientQuotasRequest, EntityData};
use kuorum_protocol::messages::describe_delegation_token::DescribeDelegationTokenRequest;
use kuorum_protocol::messages::describe_user_scram_credentials::DescribeUserScramCredentialsRequest;

use super::{Source, SourceError};

/// The value that matches everything in a field of an ACL filter.
const ANY: i8 = 1;

impl Source {
    /// Returns all ACLs, or `None` if the source has no authorizer.
    pub(crate) async fn acls(&self) -> Result<Option<Vec<AclBinding>>, SourceError> {
        let request = DescribeAclsRequest {
            resource_type_filter: ANY,
            resource_name_filter: None,
            pattern_type_filter: ANY,
            principal_filter: None,
            host_filter: None,
            operation: ANY,
            permission_type: ANY,
        };
        let response = self.ask_any(&request).await?;
        if response.error_code == ErrorCode::SecurityDisabled.code() {
            return Ok(None);
        }
        let action = || "describe ACLs (DESCRIBE on the cluster)".to_owned();
        SourceError::check(response.error_code, action)?;
        let mut acls = Vec::new();
        for resource in &response.resources {
            for acl in &resource.acls {
                let binding = AclBinding::from_wire(
                    resource.resource_type,
                    &resource.resource_name,
                    resource.pattern_type,
                    &acl.principal,
                    &acl.host,
                    acl.operation,
                    acl.permission_type,
                );
                // Leaving out a DENY would grant more than the source does, so one ACL that this
                // cluster cannot hold fails them all.
                acls.push(binding.map_err(|refusal| {
                    let (principal, name) = (&acl.principal, &resource.resource_name);
                    let why = refusal.message;
                    SourceError::Failed(format!("the ACL of {principal} on {name}: {why}"))
                })?);
            }
        }
        Ok(Some(acls))
    }

    pub(crate) async fn scram_users(&self) -> Result<Vec<String>, SourceError> {
        // An empty list and null both mean all users. With null, Kafka fails to build its refusal for a
        // login that lacks the right, and never answers.
        let users = Some(Vec::new());
        let request = DescribeUserScramCredentialsRequest { users };
        let response = self.ask_any(&request).await?;
        let action = || "describe users (DESCRIBE on the cluster)".to_owned();
        SourceError::check(response.error_code, action)?;
        Ok(response.results.into_iter().map(|it| it.user).collect())
    }

    /// Returns the entities that have quotas, as in `user=alice,client-id=<default>`.
    pub(crate) async fn quota_entities(&self) -> Result<Vec<String>, SourceError> {
        let request = DescribeClientQuotasRequest::default();
        let response = self.ask_any(&request).await?;
        let action = || "describe quotas (DESCRIBE_CONFIGS on the cluster)".to_owned();
        SourceError::check(response.error_code, action)?;
        let part = |part: &EntityData| {
            let name = part.entity_name.as_deref().unwrap_or("<default>");
            format!("{}={name}", part.entity_type)
        };
        let entries = response.entries.into_iter().flatten();
        let names = entries.map(|it| it.entity.iter().map(part).collect::<Vec<_>>().join(","));
        Ok(names.collect())
    }

    /// Returns the owners of the delegation tokens that the login may describe, or `None` if the
    /// source has delegation tokens turned off.
    pub(crate) async fn token_owners(&self) -> Result<Option<Vec<String>>, SourceError> {
        let request = DescribeDelegationTokenRequest { owners: None };
        let response = self.ask_any(&request).await?;
        if response.error_code == ErrorCode::DelegationTokenAuthDisabled.code() {
            return Ok(None);
        }
        let action = || "describe delegation tokens".to_owned();
        SourceError::check(response.error_code, action)?;
        let owners = response.tokens.into_iter().map(|it| it.principal_name);
        Ok(Some(owners.collect()))
    }
}
