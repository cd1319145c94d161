//! Finds the lost pods that Kubernetes will not replace, and builds their replacements. In an
//! `OrderedReady` `StatefulSet`, Kubernetes stops at the first pod that is not ready, and does not
//! replace any pod with a higher ordinal (ADR 51).
//!
//! Invariant: a pod is deleted only if it has terminated permanently. Updates are left to
//! Kubernetes.

use std::ops::Range;

use serde_json::{Value, json};

/// What to do for the pod with this ordinal.
#[derive(Debug, PartialEq, Eq)]
pub enum Repair {
    Create(u64),
    /// Delete a pod that has terminated, for example after an eviction. Its API object still
    /// exists, so no replacement with the same name can be created until it is deleted.
    Delete {
        ordinal: u64,
        uid: String,
    },
}

/// A `StatefulSet`, as the API server returns it.
#[derive(Debug)]
pub struct StatefulSet(pub Value);

impl StatefulSet {
    /// Whether the pods should be checked. That is the case if some pod is missing or not ready,
    /// and this `StatefulSet` object is up to date, so that a replacement pod can be built from it.
    pub fn needs_check(&self) -> bool {
        let (metadata, status) = (&self.0["metadata"], &self.0["status"]);
        // Wait until Kubernetes has processed the latest change to the spec. Until then,
        // `updateRevision` still names the previous pod template.
        status["observedGeneration"] == metadata["generation"]
            && !is_being_deleted(&self.0)
            && [&status["replicas"], &status["readyReplicas"]] != [&self.0["spec"]["replicas"]; 2]
    }

    pub fn ordinals(&self) -> Range<u64> {
        let spec = &self.0["spec"];
        let start = spec["ordinals"]["start"].as_u64().unwrap_or(0);
        start..start + spec["replicas"].as_u64().unwrap_or(0)
    }

    pub fn pod_name(&self, ordinal: u64) -> String {
        format!("{}-{ordinal}", name(&self.0))
    }

    /// Returns the repairs that the pods need. `pods` has an entry for each of [`Self::ordinals`].
    pub fn repairs(&self, pods: &[Option<Value>]) -> Vec<Repair> {
        self.ordinals()
            .zip(pods)
            .skip_while(|(_, pod)| pod.as_ref().is_some_and(is_ready))
            .skip(1)
            .filter_map(|(ordinal, pod)| match pod {
                None => Some(Repair::Create(ordinal)),
                Some(pod) if has_ended(pod) && !is_being_deleted(pod) => {
                    let uid = pod["metadata"]["uid"].as_str()?.to_owned();
                    Some(Repair::Delete { ordinal, uid })
                }
                Some(_) => None,
            })
            .collect()
    }

    /// Returns the name of the revision that a new pod with `ordinal` gets. An operator can exclude
    /// the lowest ordinals from an update with `rollingUpdate.partition`.
    pub fn revision_of(&self, ordinal: u64) -> Option<&str> {
        let partition = &self.0["spec"]["updateStrategy"]["rollingUpdate"]["partition"];
        match ordinal < self.ordinals().start + partition.as_u64().unwrap_or(0) {
            true => self.0["status"]["currentRevision"].as_str(),
            false => self.0["status"]["updateRevision"].as_str(),
        }
    }

    /// Builds a pod from a `ControllerRevision`, so that Kubernetes treats the pod as one that it
    /// created.
    pub fn pod(&self, ordinal: u64, revision: &Value) -> Value {
        let template = &revision["data"]["spec"]["template"];
        let pod_name = self.pod_name(ordinal);
        let mut metadata = template["metadata"].clone();
        metadata["name"] = json!(pod_name);
        metadata["labels"]["controller-revision-hash"] = json!(name(revision));
        metadata["labels"]["statefulset.kubernetes.io/pod-name"] = json!(pod_name);
        metadata["labels"]["apps.kubernetes.io/pod-index"] = json!(ordinal.to_string());
        metadata["ownerReferences"] = json!([{
            "apiVersion": "apps/v1",
            "kind": "StatefulSet",
            "name": name(&self.0),
            "uid": self.0["metadata"]["uid"],
            "controller": true,
        }]);
        let claimed = self.claim_templates().map(|claim| {
            let source = json!({ "claimName": self.claim_name(claim, ordinal) });
            json!({ "name": name(claim), "persistentVolumeClaim": source })
        });
        let others = items(&template["spec"]["volumes"]).cloned();
        let mut spec = template["spec"].clone();
        spec["volumes"] = claimed.chain(others).collect();
        spec["hostname"] = json!(pod_name);
        spec["subdomain"] = self.0["spec"]["serviceName"].clone();
        json!({ "metadata": metadata, "spec": spec })
    }

    /// Builds the volume claims of a pod.
    pub fn claims(&self, ordinal: u64) -> Vec<Value> {
        let claims = self.claim_templates().map(|template| {
            let mut metadata = template["metadata"].clone();
            metadata["name"] = json!(self.claim_name(template, ordinal));
            let selector = self.0["spec"]["selector"]["matchLabels"].as_object();
            for (label, value) in selector.into_iter().flatten() {
                metadata["labels"][label] = value.clone();
            }
            json!({ "metadata": metadata, "spec": template["spec"] })
        });
        claims.collect()
    }

    fn claim_templates(&self) -> impl Iterator<Item = &Value> {
        items(&self.0["spec"]["volumeClaimTemplates"])
    }

    fn claim_name(&self, template: &Value, ordinal: u64) -> String {
        format!("{}-{}", name(template), self.pod_name(ordinal))
    }
}

pub(super) fn name(object: &Value) -> &str {
    object["metadata"]["name"].as_str().unwrap_or_default()
}

pub(super) fn is_being_deleted(object: &Value) -> bool {
    !object["metadata"]["deletionTimestamp"].is_null()
}

fn is_ready(pod: &Value) -> bool {
    let mut conditions = items(&pod["status"]["conditions"]);
    !is_being_deleted(pod)
        && conditions.any(|condition| condition["type"] == "Ready" && condition["status"] == "True")
}

fn has_ended(pod: &Value) -> bool {
    matches!(
        pod["status"]["phase"].as_str(),
        Some("Failed" | "Succeeded")
    )
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}
