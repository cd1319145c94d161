//! `POST /mirrors/{name}/follow`.

use std::time::Duration;

use axum::Extension;
use axum::extract::State;
use kuorum_admin_api::{FollowGroups, MirrorDetail};
use kuorum_controller_core::mirrors::SyncReport;
use kuorum_protocol::error_code::ErrorCode;
use kuorum_rules::mirrors::MirrorCommand;
use tokio::time::timeout;

use super::{change, check_confirmed, detail, validate};
use crate::Admin;
use crate::auth::access::Access;
use crate::http::context::Json;
use crate::http::extract::{Body, Path};
use crate::http::problem::{ApiError, ProblemCode};
use crate::routes::groups;

/// Long enough for three rounds.
const COPY_TIMEOUT: Duration = Duration::from_secs(18);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Makes groups follow the source again, as after a rehearsal, and waits until they have its offsets.
/// What they committed here is given up, so they must have no members. The request may be repeated.
#[utoipa::path(post, operation_id = "followMirrorGroups", tag = "mirrors", path = "/api/v1/mirrors/{name}/follow",
    params(("name" = String, Path)), request_body = FollowGroups,
    responses((status = 200, body = MirrorDetail), (status = 409)))]
pub(crate) async fn follow(
    State(admin): State<Admin>,
    Extension(access): Extension<Access>,
    Path(name): Path<String>,
    Body(body): Body<FollowGroups>,
) -> Result<Json<MirrorDetail>, ApiError> {
    let command = MirrorCommand::SwitchGroups {
        name: name.clone(),
        kind: None,
        groups: body.groups.clone(),
    };
    validate(&admin, &command)?;
    check_confirmed(&name, body.confirm.as_deref())?;
    let image = admin.quorum.image();
    for group in &body.groups {
        let switch = image
            .mirror(&name)
            .and_then(|it| image.group_switch(it, group));
        match groups::describe(&admin, group).await {
            Ok(found) if found.group.members > 0 => {
                let why = format!("group {group:?} has members in this cluster: stop them first");
                return Err(ApiError::new(ProblemCode::MirrorConflict, why));
            }
            Ok(_) => {}
            Err(error) if error.code == ErrorCode::GroupIdNotFound.code() && switch.is_some() => {}
            Err(error) => return Err(error.into()),
        }
    }
    change(&admin, &access, &command).await?;
    let since = admin.clock.now().wall;
    let is_copied = |pass: SyncReport| {
        let troubled = pass.group_problems.iter().flat_map(|it| &it.names);
        let is_left_out = troubled
            .chain(&pass.moved_groups)
            .any(|it| body.groups.contains(it));
        pass.offsets_as_of > Some(since) && !is_left_out
    };
    let copied = async {
        while !admin.mirrors.report(&name).is_some_and(is_copied) {
            admin.clock.sleep(POLL_INTERVAL).await;
        }
    };
    if timeout(COPY_TIMEOUT, copied).await.is_err() {
        let why = format!(
            "the groups follow again, but do not have the source's offsets yet: see `kuorum mirrors \
             status {name}`"
        );
        return Err(ApiError::new(ProblemCode::MirrorConflict, why));
    }
    detail(&admin, &access, &name).await
}
