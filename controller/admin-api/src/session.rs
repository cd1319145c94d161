//! The caller's identity, and browser sessions.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::Password;

/// Who the caller is.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Session {
    /// Such as `User:alice`; `User:ANONYMOUS` on an open listener.
    pub principal: String,
    /// `Basic`, `Bearer`, `SSL` for a certificate, or `none`.
    pub mechanism: String,
    /// Whether the principal is in `super.users`.
    pub super_user: bool,
    /// How this controller applies ACLs: `off`, `audit` or `enforce`.
    pub authorizer: String,
    /// With a session cookie: the value that changes must send in `x-kuorum-csrf`.
    pub csrf_token: Option<String>,
    /// Whether this controller refuses all changes, because of `admin.read.only`.
    #[serde(default)]
    pub read_only: bool,
}

/// A request to start a session. Give `username` and `password`, or `token`, or nothing to use the
/// request's `Authorization` header or client certificate.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct CreateSession {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub username: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub password: Option<Password>,
    /// A JSON Web Token.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub token: Option<Password>,
}
