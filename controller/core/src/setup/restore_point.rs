//! Chooses and reads the restore point for `recover --from-archive`.
//!
//! Invariant: the archive is only read, and if several quorums have written points to it, the
//! operator chooses. The newest point may be that of a cluster that was started empty by mistake.

use std::collections::BTreeSet;

use anyhow::{Result, anyhow, bail};
use kuorum_archive::{PointId, PointRef, Store};
use kuorum_metadata::MetadataImage;
use kuorum_metadata::config_def::File;
use kuorum_metadata::record::ConfigResource;
use kuorum_protocol::Timestamp;
use kuorum_rules::recovery;

use crate::point_contents;
use crate::quorum::Identity;

/// How many points of each quorum an error lists.
const LISTED_POINTS: usize = 3;

/// Returns the restored cluster's metadata and the point's time.
pub(super) async fn read(
    store: &Store,
    url: &str,
    wanted: Option<&str>,
    file: &File,
    now: Timestamp,
) -> Result<(MetadataImage, Timestamp)> {
    let store = store.reading(url);
    let mut quorums = Vec::new();
    for prefix in store.prefixes().await? {
        let points = store.points(&prefix).await?;
        quorums.extend((!points.is_empty()).then_some((prefix, points)));
    }
    let wanted = wanted.map(str::parse).transpose();
    let wanted: Option<PointId> = wanted.map_err(|why: String| anyhow!(why))?;
    let found = Vec::from_iter(quorums.iter().filter_map(|(prefix, points)| {
        let point = points
            .iter()
            .rfind(|it| wanted.is_none_or(|id| it.id == id));
        Some((prefix, point?))
    }));
    let problem = match (&found[..], wanted) {
        _ if quorums.is_empty() => {
            bail!("it holds no restore point. Give the archive.url of the cluster to restore")
        }
        ([(prefix, listed)], _) => match point_contents::read(&store, listed).await {
            Ok((point, source)) => {
                let locations = store.locations(prefix, &source.image).await?;
                for (prefix, url) in &locations {
                    store.add_source(prefix, url);
                }
                let topics = point_contents::survey(&store, &point.topics, source.taken_at).await?;
                let image = recovery::point::metadata(&source, &topics, &locations, file, now);
                return Ok((image, source.taken_at));
            }
            Err(error) if error.is_loss() => error.to_string(),
            Err(error) => return Err(error.into()),
        },
        ([], Some(id)) => format!("it has no restore point {id}"),
        _ => "several quorums have written restore points there".to_owned(),
    };
    let list = describe(&store, &quorums).await;
    bail!("{problem}. Choose a point with --point ID. The newest are:{list}")
}

async fn describe(store: &Store, quorums: &[(String, Vec<PointRef>)]) -> String {
    let mut text = String::new();
    for (prefix, points) in quorums {
        text += &format!("\n  in {prefix}/points/");
        for point in points.iter().rev().take(LISTED_POINTS) {
            let contents = match store.point_summary(point).await {
                Ok(it) => format!("{} topic(s), {} bytes", it.topics.len(), it.bytes),
                Err(error) => error.to_string(),
            };
            text += &format!("\n    {}: {contents}", point.id);
        }
    }
    text
}

/// Tells the operator what the new quorum holds, and what to do next.
pub(super) fn report(me: &Identity, image: &MetadataImage) -> String {
    let missing = image.topic_restores().flat_map(|it| &it.missing);
    let missing = BTreeSet::from_iter(missing.map(|it| format!("warning: {it}\n")));
    // The original's files may be lost with its machines.
    let defaults = image
        .configs_of(&ConfigResource::ControllerFile)
        .into_iter()
        .flatten();
    let mut defaults = String::from_iter(defaults.map(|(key, value)| format!("  {key}={value}\n")));
    if !defaults.is_empty() {
        defaults.insert_str(
            0,
            "To keep the original's defaults, every new node's file needs:\n",
        );
    }
    format!(
        "controller {} is the only voter of a new quorum of cluster {}, with the {} topic(s) and \
         {} user(s) of restore point {}. The archive has not been changed.\n\
         {defaults}{}Start this controller and the empty brokers, and then run `kuorum cluster recover`.",
        me.controller_id,
        me.cluster_id,
        image.topic_count(),
        image.scram_users().count(),
        image.restored_point().unwrap_or_default(),
        String::from_iter(missing),
    )
}
