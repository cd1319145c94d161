//! Health checks for the controller quorum as a whole.

use kuorum_metadata::health::HealthCode;

use super::finding::{Finding, Item};
use crate::http::relay::not_bootstrapped;

/// Reports problems with the controller quorum.
pub(super) fn findings(
    is_active: bool,
    bootstrapped: bool,
    voters: usize,
    silent: Vec<Item>,
) -> Vec<Finding> {
    let mut reasons = Vec::new();
    if !is_active {
        let (cause, cure) = match bootstrapped {
            true => (
                match voters - silent.len() > voters / 2 {
                    true => "no controller is active: an election is under way".to_owned(),
                    false => format!(
                        "no controller is active: {} of {voters} controllers do not respond",
                        silent.len()
                    ),
                },
                match voters - silent.len() > voters / 2 {
                    true => "wait: it takes a second or two; if it lasts, the controllers' logs say why",
                    false => "start controllers until a majority is up; until then no leader is elected, no broker is fenced and no topic is created. If the controllers' disks are lost, see docs/recovery.md",
                }
                .to_owned(),
            ),
            false if voters == 0 => (
                not_bootstrapped(voters),
                "run that against a voter. The first controller of a new cluster must be formatted \
                 with --standalone instead"
                    .to_owned(),
            ),
            false => (
                format!(
                    "{}; {} of {voters} do not respond",
                    not_bootstrapped(voters),
                    silent.len()
                ),
                format!("start all {voters} controllers; from then on a majority is enough"),
            ),
        };
        let items = silent.clone();
        reasons.push(
            Finding::new(HealthCode::NoActiveController, items)
                .meaning(cause)
                .remedy(cure)
                .counted(1),
        );
    }
    let unreachable = Finding::new(HealthCode::ControllersUnreachable, silent);
    reasons.push(match bootstrapped {
        true => unreachable,
        false => unreachable.meaning("a controller is stopped, paused or cut off").remedy(
            "start it again, or restore its network; a new cluster needs all of them to bootstrap",
        ),
    });
    reasons
}
