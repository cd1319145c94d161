//! Decides whether a topic may be created automatically although a mirror selects its name.
//!
//! Invariant: such a topic is created only if the source has just answered that it does not have
//! it.

use std::collections::HashMap;
use std::time::Duration;

use kuorum_client::Cluster;
use kuorum_metadata::MetadataImage;
use kuorum_metadata::mirror::MirrorLink;
use kuorum_protocol::error_code::ErrorCode;
use kuorum_protocol::messages::metadata::{MetadataRequest, MetadataRequestTopic};
use kuorum_transport::{Clock, Instant};
use tokio::sync::Mutex;
use tracing::warn;

const SOURCE_TIMEOUT: Duration = Duration::from_secs(3);
/// How long to wait after a refusal before asking a source again, since clients retry quickly.
const PAUSE: Duration = Duration::from_millis(500);

/// Besides a denial, this is the only error in metadata that producers report at once.
const REFUSED: ErrorCode = ErrorCode::InvalidTopicException;
const TRY_AGAIN: ErrorCode = ErrorCode::UnknownTopicOrPartition;

#[derive(Debug, Default)]
pub struct MirroredNames {
    /// Locked while a source is asked, so that a broker has one connection for this at most.
    refused_at: Mutex<Option<Instant>>,
}

impl MirroredNames {
    /// Returns the error for each of `names` that must not be created.
    pub(crate) async fn refusals(
        &self,
        image: &MetadataImage,
        names: &[&str],
        clock: &Clock,
    ) -> Vec<(String, ErrorCode)> {
        let mut refusals = Vec::new();
        for link in image.mirrors() {
            let mut names = names.to_vec();
            names.retain(|name| link.selects(name));
            if names.is_empty() {
                continue;
            }
            let errors = match image.has_moved_clients(link) {
                true => Box::pin(self.check(link, &names, clock)).await,
                false => vec![ErrorCode::PolicyViolation; names.len()],
            };
            refusals.extend(names.into_iter().map(str::to_owned).zip(errors));
        }
        refusals.retain(|(_, error)| *error != ErrorCode::None);
        refusals
    }

    async fn check(&self, link: &MirrorLink, names: &[&str], clock: &Clock) -> Vec<ErrorCode> {
        let deadline = Instant::now() + SOURCE_TIMEOUT;
        let turn = async {
            let refused_at = self.refused_at.lock().await;
            if let Some(at) = *refused_at {
                tokio::time::sleep_until(at + PAUSE).await;
            }
            refused_at
        };
        let Ok(mut refused_at) = tokio::time::timeout_at(deadline, turn).await else {
            return vec![TRY_AGAIN; names.len()];
        };
        let answers = ask(link, names, clock).await;
        let mut errors = Vec::new();
        let mut refusal = None;
        for at in 0..names.len() {
            let answer = answers.as_ref().map_err(String::clone);
            let verdict = answer.and_then(|it| judge(it[at], link.paused));
            errors.push(verdict.unwrap_or_else(|cause| {
                refusal = Some((at, cause));
                REFUSED
            }));
        }
        if let Some((at, cause)) = refusal {
            warn!(
                topic = names[at],
                mirror = link.name,
                cause,
                "a topic is not created automatically, because a mirror may need its name; \
                 create it with `kuorum topics create`"
            );
        }
        *refused_at = errors
            .iter()
            .any(|it| *it != ErrorCode::None)
            .then(Instant::now);
        errors
    }
}

/// Turns the source's error for a name into ours, or into the cause of a refusal.
fn judge(at_source: ErrorCode, is_paused: bool) -> Result<ErrorCode, String> {
    match at_source {
        ErrorCode::UnknownTopicOrPartition => Ok(ErrorCode::None),
        // The mirror creates the topic within seconds, and then tells producers that it follows.
        ErrorCode::None | ErrorCode::LeaderNotAvailable if !is_paused => Ok(TRY_AGAIN),
        ErrorCode::None => Err("the source has the topic, and the mirror is paused".to_owned()),
        error => Err(format!("the source answered {}", error.name())),
    }
}

/// Returns the source's error for each name.
async fn ask(link: &MirrorLink, names: &[&str], clock: &Clock) -> Result<Vec<ErrorCode>, String> {
    let properties = link.properties.0.iter();
    let cluster = Cluster::with_inline_properties(
        &link.addresses,
        properties.map(|(name, value)| (name.as_str(), value.expose().as_str())),
        &format!("kuorum-mirror-{}", link.name),
        clock.clone(),
    );
    let cluster = cluster.map_err(|error| error.to_string())?;
    let deadline = Instant::now() + SOURCE_TIMEOUT;
    let view = cluster.refresh(cluster.view().version, deadline).await;
    let view = view.map_err(|error| error.to_string())?;
    if view.cluster_id.as_ref() != Some(&link.source_cluster_id) {
        return Err("the source's addresses lead to another cluster".to_owned());
    }
    let chosen = clock.random_below(view.brokers.len().max(1) as u64) as usize;
    let broker = *view
        .brokers
        .keys()
        .nth(chosen)
        .ok_or("the source has no broker")?;
    let request = MetadataRequest {
        topics: Some(Vec::from_iter(names.iter().map(|&name| {
            MetadataRequestTopic {
                name: Some(name.to_owned()),
                ..MetadataRequestTopic::default()
            }
        }))),
        allow_auto_topic_creation: false,
        ..MetadataRequest::default()
    };
    let call = async {
        cluster
            .link(broker, deadline)
            .await?
            .call(&request, deadline)
            .await
    };
    let topics = call.await.map_err(|error| error.to_string())?.topics;
    let errors: HashMap<_, _> = (topics.into_iter())
        .filter_map(|it| Some((it.name?, ErrorCode::from(it.error_code))))
        .collect();
    let error = |name: &&str| {
        errors
            .get(*name)
            .copied()
            .unwrap_or(ErrorCode::UnknownServerError)
    };
    Ok(names.iter().map(error).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_is_free_only_if_the_source_says_that_it_lacks_it() {
        for (at_source, is_paused, expected) in [
            (
                ErrorCode::UnknownTopicOrPartition,
                false,
                Some(ErrorCode::None),
            ),
            (
                ErrorCode::UnknownTopicOrPartition,
                true,
                Some(ErrorCode::None),
            ),
            (ErrorCode::None, false, Some(TRY_AGAIN)),
            (ErrorCode::LeaderNotAvailable, false, Some(TRY_AGAIN)),
            (ErrorCode::None, true, None),
            (ErrorCode::TopicAuthorizationFailed, false, None),
        ] {
            assert_eq!(judge(at_source, is_paused).ok(), expected, "{at_source:?}");
        }
    }
}
