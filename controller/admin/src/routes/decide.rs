//! Runs a handler's command on the active controller, and returns that command's type of reply.

use kuorum_metadata::acl::{AclBinding, AclFilter};
use kuorum_metadata::command::{self, Command, CommandReply, Outcome, QuotaClient};
use kuorum_metadata::record::Annotation;
use kuorum_protocol::BrokerId;
use kuorum_protocol::error_code::ErrorCode;

use crate::Admin;
use crate::auth::access::Access;
use crate::http::problem::ApiError;

/// The content of a [`Command`], paired with the content of its [`CommandReply`].
pub(super) trait Request {
    type Reply;

    fn into_command(self) -> Command;

    fn reply(reply: CommandReply) -> Option<Self::Reply>;
}

/// A row is `Variant(request) -> reply;`. A struct variant lists its fields after the request.
macro_rules! requests {
    (@command $it:ident $variant:ident) => { Command::$variant($it) };
    (@command $it:ident $variant:ident $($field:ident)+) => {
        Command::$variant { $($field: $it.$field),+ }
    };
    ($($variant:ident($request:ty $(, $field:ident)*) -> $reply:ty;)+) => {$(
        impl Request for $request {
            type Reply = $reply;

            fn into_command(self) -> Command {
                requests!(@command self $variant $($field)*)
            }

            fn reply(reply: CommandReply) -> Option<$reply> {
                match reply {
                    CommandReply::$variant(reply) => Some(reply),
                    _ => None,
                }
            }
        }
    )+};
}

requests! {
    CreateTopics(command::CreateTopics) -> Vec<command::CreateTopicResult>;
    DeleteTopics(command::DeleteTopics) -> Vec<command::DeleteTopicResult>;
    CreatePartitions(command::CreatePartitions) -> Vec<command::CreatePartitionsResult>;
    AlterConfigs(command::AlterConfigs) -> Vec<command::AlterConfigsResult>;
    ElectLeaders(command::ElectLeaders) -> Vec<command::ElectLeadersResult>;
    Reassign(command::Reassign) -> Vec<command::ReassignResult>;
    UnregisterBroker(UnregisterBroker, broker_id) -> Outcome;
    DrainBroker(DrainBroker, broker_id, draining) -> Outcome;
    UpdateFeatures(command::UpdateFeatures) -> Outcome;
    CreateAcls(Vec<AclBinding>) -> Vec<Outcome>;
    DeleteAcls(Vec<AclFilter>) -> Vec<command::DeleteAclsResult>;
    AlterScramCredentials(Vec<command::ScramChange>) -> Vec<command::ScramResult>;
    AlterQuotas(command::AlterQuotas) -> Vec<Outcome>;
    Annotate(Annotation) -> Outcome;
}

pub(super) struct UnregisterBroker {
    pub broker_id: BrokerId,
}

pub(super) struct DrainBroker {
    pub broker_id: BrokerId,
    pub draining: bool,
}

impl Admin {
    /// Executes a command on this controller, which must be the active one.
    pub(super) async fn decide<R: Request>(&self, request: R) -> Result<R::Reply, ApiError> {
        let command = request.into_command();
        let access = Access::current();
        let actor = access.as_ref().map(Access::actor);
        let client = access.map(|access| QuotaClient {
            user: access.caller.identity.principal.name().to_owned(),
            client_id: String::new(),
            strict: true,
        });
        let decided = self
            .active
            .metered_command(command, None, actor, client.as_ref());
        R::reply(decided.await?.0.reply).ok_or_else(mismatched)
    }

    /// Executes a command that names one resource, and returns the result for it.
    pub(super) async fn decide_one<T>(
        &self,
        request: impl Request<Reply = Vec<T>>,
    ) -> Result<T, ApiError> {
        self.decide(request).await?.pop().ok_or_else(mismatched)
    }
}

/// Returns the internal error for when the controller's decision logic answers a
/// command with the wrong kind of reply. That can only be a bug.
fn mismatched() -> ApiError {
    ApiError::kafka(
        ErrorCode::UnknownServerError,
        "internal error: the reply does not match the command",
    )
}
