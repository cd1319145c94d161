//! Settings on which the nodes' config files disagree, or that wait for the operator.
//!
//! These are notes, because files disagree during every roll that changes a default.

use kuorum_metadata::MetadataImage;
use kuorum_metadata::health::HealthCode;
use kuorum_rules::config_files::{Mismatch, Node};

use super::Context;
use super::finding::{Finding, Item, SAMPLE};

pub(super) fn check(cx: &Context<'_>) -> Vec<Finding> {
    findings(cx.image, cx.admin.active.file_mismatches())
}

pub(super) fn findings(image: &MetadataImage, mismatches: Vec<Mismatch>) -> Vec<Finding> {
    // Neither correcting the files nor confirming helps if the feature level forbids the setting.
    let (mismatches, too_new): (Vec<_>, Vec<_>) = mismatches.into_iter().partition(|it| {
        let name = it.in_force.split('=').next();
        name.is_none_or(|name| image.allows_setting(name))
    });
    let disputed = mismatches.iter().filter(|it| it.unconfirmed.is_none());
    let waiting = mismatches
        .iter()
        .filter_map(|it| Some(item(it).command(it.unconfirmed.as_ref()?)));
    vec![
        Finding::new(
            HealthCode::RackSettingsNeedUpgrade,
            too_new.iter().map(item),
        ),
        Finding::new(HealthCode::ConfigFilesDisagree, disputed.map(item)),
        Finding::new(HealthCode::ConfigAwaitsConfirmation, waiting)
            .remedy(
                "remove those lines and restart the brokers, or confirm each: kuorum configs \
             --entity-type brokers --entity-default --alter --add-config ",
            )
            .advise(|sample| {
                sample
                    .first()
                    .map_or("KEY=VALUE", |it| &it.command)
                    .to_owned()
            }),
    ]
}

fn item(mismatch: &Mismatch) -> Item {
    let mut parts = Vec::new();
    for (line, nodes) in &mismatch.files {
        parts.push(format!(
            "{} on {}",
            line.as_deref().unwrap_or("not set"),
            names(nodes)
        ));
    }
    if !mismatch.unknown.is_empty() {
        parts.push(format!("unknown on {}", names(&mismatch.unknown)));
    }
    Item::cluster(format!(
        "{} is in force ({})",
        mismatch.in_force,
        parts.join("; ")
    ))
}

fn names(nodes: &[Node]) -> String {
    let shown: Vec<String> = nodes.iter().take(SAMPLE).map(Node::to_string).collect();
    match nodes.len() - shown.len() {
        0 => shown.join(", "),
        more => format!("{} and {more} more", shown.join(", ")),
    }
}
