//! Reads the ACLs and quotas of a mirror's source cluster, and commits the changes that
//! `kuorum_rules::mirrors` derives from them.

use std::collections::BTreeSet;
use std::sync::Arc;

use kuorum_metadata::acl::{AclBinding, PatternType, ResourceType};
use kuorum_metadata::mirror::{AccessFacts, MirrorLink};
use kuorum_metadata::record::Actor;
use kuorum_metadata::rpc::RpcError;
use kuorum_metadata::{MetadataImage, Refusal};
use kuorum_rules::Decision;
use kuorum_rules::mirrors::acls::{self, AclChange, SourceAcls, Target};
use kuorum_rules::mirrors::{existing, quotas};
use parking_lot::Mutex;

use super::source::Listing;
use super::{MirrorProblem, Mirrors, Source, SourceError};

const NOT_COPIED: &str = "ACLS_NOT_COPIED";

#[derive(Debug, Default)]
pub(super) struct Copied {
    /// Locked while ACLs are read and committed, so that older ones never follow newer ones.
    pass: tokio::sync::Mutex<Option<Settled>>,
    /// The mirror's facts, which the metadata cannot hold below `kuorum.version` 4.
    facts: Mutex<AccessFacts>,
}

/// A pass that changed nothing, with its inputs.
#[derive(Debug)]
struct Settled {
    image: Arc<MetadataImage>,
    read: Arc<SourceAcls>,
    change: AclChange,
}

/// How the ACLs that follow a source differ from it.
#[derive(Debug, Default)]
pub struct AclDifferences {
    pub compared: usize,
    pub missing: Vec<AclBinding>,
    pub extra: Vec<AclBinding>,
}

impl Mirrors {
    /// Copies the ACLs, including those of the topics that are about to be created. If that fails,
    /// these topics are taken out of `listing`, because they could be read despite a Deny.
    pub(super) async fn follow_acls(
        &self,
        source: &Source,
        link: &MirrorLink,
        listing: &mut Listing,
    ) -> Vec<MirrorProblem> {
        let topics = listing.keys().cloned().collect();
        let change = match self.copy_acls(source, link, topics).await {
            Ok(Some(change)) => change,
            Ok(None) => {
                let message = "ACLs are not copied: the source has no authorizer";
                return vec![problem(NOT_COPIED, message.to_owned())];
            }
            Err(error) => {
                let image = self.quorum.image();
                listing.retain(|name, _| image.topic(name).is_some());
                let message = format!("ACLs are not copied, and new topics wait for them: {error}");
                return vec![problem(NOT_COPIED, message)];
            }
        };
        let texts = |acls: &BTreeSet<AclBinding>| acls.iter().map(ToString::to_string).collect();
        let too_wide = MirrorProblem::naming(
            "ACLS_TOO_WIDE",
            "an earlier version copied these ACLs without narrowing them to what is mirrored; \
             delete each, or at kuorum.version 4 create it again to make it this cluster's own",
            texts(&change.too_wide),
        );
        let overriding = MirrorProblem::naming(
            "ACLS_OVERRIDDEN",
            "these ACLs from before the fail-back contradict the source on mirrored topics; delete \
             them here, or create them there",
            texts(&change.overriding),
        );
        too_wide.into_iter().chain(overriding).collect()
    }

    /// Copies the ACLs once more before a promotion. Returns what prevented that.
    pub async fn copy_last_acls(
        &self,
        source: &Source,
        link: &MirrorLink,
    ) -> Option<MirrorProblem> {
        let copy = async {
            self.copy_acls(source, link, source.topic_names().await?)
                .await
        };
        let error = Box::pin(copy).await.err()?;
        Some(problem(
            NOT_COPIED,
            format!("the latest ACLs are not copied: {error}"),
        ))
    }

    /// Returns what a pass would change, without changing it.
    ///
    /// # Errors
    /// If the source's ACLs cannot be read.
    pub async fn compare_acls(
        &self,
        source: &Source,
        link: &MirrorLink,
    ) -> Result<AclDifferences, SourceError> {
        if !link.copy_acls || link.ended.is_some() {
            return Ok(AclDifferences::default());
        }
        let state = self.state(link);
        let _pass = state.acls.pass.lock().await;
        let topics = source.topic_names().await?;
        let Some(read) = self.read_acls(source, link, topics).await? else {
            return Ok(AclDifferences::default());
        };
        let change = self
            .plan_acls(self.quorum.image(), link, read)
            .await?
            .response;
        let extra = [change.deleted, change.too_wide, change.overriding];
        Ok(AclDifferences {
            compared: change.following,
            missing: change.created.into_iter().collect(),
            extra: extra.into_iter().flatten().collect(),
        })
    }

    pub fn acl_target<'a>(&self, image: &'a MetadataImage, link: &'a MirrorLink) -> Target<'a> {
        let remembered = self.state(link).acls.facts.lock().clone();
        Target::new(
            image,
            link,
            &remembered,
            self.allow_everyone_if_no_acl_found,
        )
    }

    /// Commits what `rule` decides on the latest metadata.
    pub async fn change_acls(
        &self,
        link: &MirrorLink,
        actor: Option<Actor>,
        rule: impl FnOnce(&Target<'_>) -> Result<Decision<AclChange>, Refusal>,
    ) -> Result<AclChange, RpcError> {
        let decided = self.active.decide_for_mirror(link, |image, link| {
            let target = self.acl_target(image, link);
            let decision = rule(&target)?;
            // The records may be committed even if this task is cancelled, and may also fail. So
            // until the outcome is known, the copies of both outcomes are remembered.
            if !target.stores_facts() {
                let facts = decision.response.facts.iter().cloned();
                self.state(link).acls.facts.lock().extend(facts);
            }
            Ok(decision.by(actor))
        });
        let change = decided.await?;
        *self.state(link).acls.facts.lock() = change.facts.clone();
        Ok(change)
    }

    /// Returns `None` if the source has no authorizer.
    async fn copy_acls(
        &self,
        source: &Source,
        link: &MirrorLink,
        topics: Vec<String>,
    ) -> Result<Option<AclChange>, SourceError> {
        let state = self.state(link);
        let mut settled = state.acls.pass.lock().await;
        let Some(read) = self.read_acls(source, link, topics).await? else {
            return Ok(None);
        };
        if let Some(last) = &*settled
            && last.read == read
            && self
                .acl_target(&self.quorum.image(), link)
                .has_same_inputs(&last.image)
        {
            return Ok(Some(last.change.clone()));
        }
        *settled = None;
        loop {
            // Planning can take a second, which must not hold up the controller's other decisions.
            let image = self.quorum.image();
            let planned = self
                .plan_acls(Arc::clone(&image), link, Arc::clone(&read))
                .await?;
            let is_settled = planned.is_unchanged();
            let changed =
                self.change_acls(link, None, |target| match target.has_same_inputs(&image) {
                    true => Ok(planned),
                    false => acls::follow(target, &read),
                });
            let change = changed
                .await
                .map_err(|it| SourceError::Failed(it.message))?;
            if !change.is_partial {
                *settled = is_settled.then(|| Settled {
                    image,
                    read,
                    change: change.clone(),
                });
                return Ok(Some(change));
            }
        }
    }

    async fn plan_acls(
        &self,
        image: Arc<MetadataImage>,
        link: &MirrorLink,
        read: Arc<SourceAcls>,
    ) -> Result<Decision<AclChange>, SourceError> {
        let (mirrors, name) = (self.clone(), link.name.clone());
        let plan = move || {
            let target = mirrors.acl_target(&image, existing(&image, &name)?);
            acls::follow(&target, &read)
        };
        match tokio::task::spawn_blocking(plan).await {
            Ok(planned) => planned.map_err(|refusal| SourceError::Failed(refusal.message)),
            Err(error) => Err(SourceError::Failed(error.to_string())),
        }
    }

    async fn read_acls(
        &self,
        source: &Source,
        link: &MirrorLink,
        topics: Vec<String>,
    ) -> Result<Option<Arc<SourceAcls>>, SourceError> {
        let groups = Box::pin(self.groups_with_acls(source, link)).await;
        Ok(source.acls().await?.map(|acls| {
            Arc::new(SourceAcls {
                acls: acls.iter().collect(),
                topics,
                groups,
            })
        }))
    }

    /// A failing source omits groups just when their copies are needed. So a group keeps its ACLs
    /// until neither cluster has it.
    async fn groups_with_acls(&self, source: &Source, link: &MirrorLink) -> BTreeSet<String> {
        if link.groups.0.is_empty() {
            return BTreeSet::new();
        }
        let image = self.quorum.image();
        let mut known: BTreeSet<String> = (self.acl_target(&image, link).copies())
            .filter(|it| {
                it.resource_type == ResourceType::Group && it.pattern_type == PatternType::Literal
            })
            .map(|it| it.resource_name.clone())
            .collect();
        // Go on without the list, so that revocations are still copied. The same error is reported
        // when offsets are copied.
        let Ok(listed) = source.list_groups().await else {
            return known;
        };
        let mut groups: BTreeSet<String> = listed.into_iter().map(|it| it.group_id).collect();
        if !known.is_subset(&groups) {
            let local = self.broker_client.all_groups(&image).await;
            known.retain(|name| !local.missing.is_empty() || local.items.contains_key(name));
        }
        groups.append(&mut known);
        groups
    }

    /// Copies the quotas. Returns what prevented that.
    pub(super) async fn follow_quotas(
        &self,
        source: &Source,
        link: &MirrorLink,
    ) -> Option<MirrorProblem> {
        const CODE: &str = "QUOTAS_NOT_COPIED";
        let failed = |why: String| Some(problem(CODE, format!("quotas are not copied: {why}")));
        let (read, invalid) = match source.quotas().await {
            Ok(read) => read,
            Err(error) => return failed(error.to_string()),
        };
        let decided =
            (self.active).decide_for_mirror(link, |image, link| quotas::follow(image, link, &read));
        match decided.await {
            Ok(()) => MirrorProblem::naming(CODE, "some quotas are not copied", invalid),
            Err(error) => failed(error.message),
        }
    }
}

fn problem(code: &'static str, message: String) -> MirrorProblem {
    MirrorProblem {
        code,
        message,
        names: Vec::new(),
    }
}
