//! SASL, delegation tokens and SCRAM credentials (APIs 17, 36, 38 to 41, 50 and 51), answered as by
//! a Kafka broker whose listeners are all PLAINTEXT. Tools infer a broker's version from the APIs
//! that it advertises, and take one without these for Kafka 0.9.

use std::collections::BTreeMap;

use kuorum_protocol::error_code::ErrorCode;
use kuorum_protocol::messages::alter_user_scram_credentials::{
    AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse,
    AlterUserScramCredentialsResult,
};
use kuorum_protocol::messages::create_delegation_token::{
    CreateDelegationTokenRequest, CreateDelegationTokenResponse,
};
use kuorum_protocol::messages::describe_delegation_token::{
    DescribeDelegationTokenRequest, DescribeDelegationTokenResponse,
};
use kuorum_protocol::messages::describe_user_scram_credentials::{
    DescribeUserScramCredentialsRequest, DescribeUserScramCredentialsResponse,
    DescribeUserScramCredentialsResult,
};
use kuorum_protocol::messages::expire_delegation_token::{
    ExpireDelegationTokenRequest, ExpireDelegationTokenResponse,
};
use kuorum_protocol::messages::renew_delegation_token::{
    RenewDelegationTokenRequest, RenewDelegationTokenResponse,
};
use kuorum_protocol::messages::sasl_authenticate::{
    SaslAuthenticateRequest, SaslAuthenticateResponse,
};
use kuorum_protocol::messages::sasl_handshake::{SaslHandshakeRequest, SaslHandshakeResponse};

use crate::api::context::Context;

/// Tokens are only for clients that have authenticated.
const NOT_ALLOWED: ErrorCode = ErrorCode::DelegationTokenRequestNotAllowed;

/// An error and its message.
type Refusal = (ErrorCode, &'static str);

const NO_CREDENTIAL: Refusal = (ErrorCode::ResourceNotFound, "the user has no credential");
const NAMED_TWICE: Refusal = (ErrorCode::DuplicateResource, "the user is named twice");
const NO_SCRAM: Refusal = (
    ErrorCode::UnsupportedSaslMechanism,
    "SCRAM is not supported: all listeners are PLAINTEXT",
);

/// Returns ILLEGAL_SASL_STATE and no mechanisms.
pub async fn sasl_handshake(
    _cx: &Context,
    _request: SaslHandshakeRequest,
    _version: i16,
) -> SaslHandshakeResponse {
    SaslHandshakeResponse {
        error_code: ErrorCode::IllegalSaslState.code(),
        mechanisms: Vec::new(),
    }
}

/// Returns ILLEGAL_SASL_STATE.
pub async fn sasl_authenticate(
    _cx: &Context,
    _request: SaslAuthenticateRequest,
    _version: i16,
) -> SaslAuthenticateResponse {
    SaslAuthenticateResponse {
        error_code: ErrorCode::IllegalSaslState.code(),
        error_message: Some(
            "this listener does not authenticate: set security.protocol=PLAINTEXT".to_owned(),
        ),
        ..Default::default()
    }
}

/// Returns DELEGATION_TOKEN_REQUEST_NOT_ALLOWED, with the owner and requester filled in.
pub async fn create_token(
    cx: &Context,
    request: CreateDelegationTokenRequest,
    _version: i16,
) -> CreateDelegationTokenResponse {
    let (kind, name) = (cx.principal.kind(), cx.principal.name());
    let (principal_type, principal_name) = match request.owner_principal_name {
        Some(owner) if !owner.is_empty() => {
            (request.owner_principal_type.unwrap_or_default(), owner)
        }
        _ => (kind.to_owned(), name.to_owned()),
    };
    CreateDelegationTokenResponse {
        error_code: NOT_ALLOWED.code(),
        principal_type,
        principal_name,
        token_requester_principal_type: kind.to_owned(),
        token_requester_principal_name: name.to_owned(),
        issue_timestamp_ms: -1,
        expiry_timestamp_ms: -1,
        max_timestamp_ms: -1,
        ..Default::default()
    }
}

/// Returns DELEGATION_TOKEN_REQUEST_NOT_ALLOWED.
pub async fn renew_token(
    _cx: &Context,
    _request: RenewDelegationTokenRequest,
    _version: i16,
) -> RenewDelegationTokenResponse {
    RenewDelegationTokenResponse {
        error_code: NOT_ALLOWED.code(),
        expiry_timestamp_ms: -1,
        ..Default::default()
    }
}

/// Returns DELEGATION_TOKEN_REQUEST_NOT_ALLOWED.
pub async fn expire_token(
    _cx: &Context,
    _request: ExpireDelegationTokenRequest,
    _version: i16,
) -> ExpireDelegationTokenResponse {
    ExpireDelegationTokenResponse {
        error_code: NOT_ALLOWED.code(),
        expiry_timestamp_ms: -1,
        ..Default::default()
    }
}

/// Returns DELEGATION_TOKEN_REQUEST_NOT_ALLOWED.
pub async fn describe_tokens(
    _cx: &Context,
    _request: DescribeDelegationTokenRequest,
    _version: i16,
) -> DescribeDelegationTokenResponse {
    DescribeDelegationTokenResponse {
        error_code: NOT_ALLOWED.code(),
        ..Default::default()
    }
}

/// Lists no users, and finds none of those that are named.
pub async fn describe_credentials(
    _cx: &Context,
    request: DescribeUserScramCredentialsRequest,
    _version: i16,
) -> DescribeUserScramCredentialsResponse {
    let mut users = BTreeMap::new();
    for user in request.users.unwrap_or_default() {
        users
            .entry(user.name)
            .and_modify(|refusal| *refusal = NAMED_TWICE)
            .or_insert(NO_CREDENTIAL);
    }
    let result = |(user, (error, message)): (String, Refusal)| DescribeUserScramCredentialsResult {
        user,
        error_code: error.code(),
        error_message: Some(message.to_owned()),
        credential_infos: Vec::new(),
    };
    DescribeUserScramCredentialsResponse {
        error_message: Some(String::new()),
        results: users.into_iter().map(result).collect(),
        ..Default::default()
    }
}

/// Returns one error per user, since a stored credential would never be checked.
pub async fn alter_credentials(
    _cx: &Context,
    request: AlterUserScramCredentialsRequest,
    _version: i16,
) -> AlterUserScramCredentialsResponse {
    let mut users = BTreeMap::new();
    for deletion in request.deletions {
        users.insert(deletion.name, NO_CREDENTIAL);
    }
    for upsertion in request.upsertions {
        users.insert(upsertion.name, NO_SCRAM);
    }
    let result = |(user, (error, message)): (String, Refusal)| AlterUserScramCredentialsResult {
        user,
        error_code: error.code(),
        error_message: Some(message.to_owned()),
    };
    AlterUserScramCredentialsResponse {
        results: users.into_iter().map(result).collect(),
        ..Default::default()
    }
}
