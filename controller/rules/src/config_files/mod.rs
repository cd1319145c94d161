//! Derives the cluster-wide settings from the config files of all nodes.
//!
//! Invariant: once a cluster has a topic, the value in force changes only if every node's file is
//! known and all agree, or to keep records that some file would keep. A new active controller knows
//! no other node's file, so an election changes nothing.

mod setting;
mod votes;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::LazyLock;

use kuorum_metadata::config_def::File;
use kuorum_metadata::image::{BrokerImage, INTEGRITY_LEVEL, KUORUM_VERSION, MetadataImage};
use kuorum_metadata::record::{ConfigResource, MetadataRecord};
use kuorum_metadata::rpc::RegisterRequest;
use kuorum_protocol::{BrokerId, IncarnationId};

use self::setting::{Setting, Value};
use self::votes::Votes;

/// The quorum setting that stores [`Unconfirmed`] as JSON, from `kuorum.version` 4.
const UNCONFIRMED: &str = "config.files.unconfirmed";

static SETTINGS: LazyLock<Vec<Setting>> = LazyLock::new(Setting::all);

/// The keys and values in brokers' files that were not in force when those files were first read.
/// An older release ignored them, so nobody may have meant them to apply.
type Unconfirmed = BTreeSet<(String, String)>;

/// The owner of a config file. A combined node is both a controller and a broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Node {
    Controller(u64),
    Broker(BrokerId),
}

/// The config files that the active controller has seen since it became active.
#[derive(Clone, Debug)]
pub struct ConfigFiles {
    controllers: BTreeMap<u64, Option<File>>,
    brokers: BTreeMap<BrokerId, (IncarnationId, File)>,
    /// `None` until every broker's file has been read. All their values are unconfirmed until then.
    unconfirmed: Option<Unconfirmed>,
}

/// A setting whose value in force is not what every file says.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mismatch {
    /// The value in force, as `key=value`.
    pub in_force: String,
    /// The nodes that have a say, by their `key=value`, or `None` if their files lack the key.
    pub files: BTreeMap<Option<String>, Vec<Node>>,
    /// The nodes whose files are unknown.
    pub unknown: Vec<Node>,
    /// The `key=value` that the files agree on, if it waits for the operator.
    pub unconfirmed: Option<String>,
}

/// How a value comes into force when the files disagree.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    /// The first controller becomes active. The majority of the known files decides.
    Founding,
    /// A broker joins a cluster without topics. Unknown files count as the value in force.
    Forming,
    /// The value in force stays.
    Running,
}

impl ConfigFiles {
    /// Starts with a quorum of one controller.
    pub fn new(controller: u64, file: File) -> Self {
        Self {
            controllers: BTreeMap::from([(controller, Some(file))]),
            brokers: BTreeMap::new(),
            unconfirmed: None,
        }
    }

    /// Sets the voters and their files. A voter that reports none keeps its last known file.
    pub fn set_controllers(&mut self, mut voters: BTreeMap<u64, Option<File>>) {
        for (id, file) in voters.iter_mut().filter(|(_, file)| file.is_none()) {
            *file = self.controllers.remove(id).flatten();
        }
        self.controllers = voters;
    }

    /// Notes the file that a broker's process started with.
    pub fn set_broker(&mut self, id: BrokerId, incarnation: IncarnationId, file: File) {
        self.brokers.insert(id, (incarnation, file));
    }

    /// Returns the file of a broker's registered process, if it is known.
    pub fn of_broker(&self, broker: &BrokerImage) -> Option<&File> {
        let (incarnation, file) = self.brokers.get(&broker.id)?;
        (*incarnation == broker.incarnation_id).then_some(file)
    }

    /// Prepends the changes that a broker's file causes to the `records` of its registration. A
    /// broker touches no log before it sees its registration, so its file counts from the start.
    pub fn register(
        &mut self,
        image: &MetadataImage,
        request: &RegisterRequest,
        records: &mut Vec<MetadataRecord>,
    ) {
        let Some(file) = &request.file else { return };
        self.set_broker(request.broker_id, request.incarnation_id, file.clone());
        let stage = match image.topic_count() == 0 && image.broker(request.broker_id).is_none() {
            true => Stage::Forming,
            false => Stage::Running,
        };
        let mut after = image.clone();
        let registration = &records[records.len().saturating_sub(1)..];
        after.apply_records(image.offset(), registration);
        records.splice(..0, self.decide(&after, stage));
    }

    /// Returns the records that bring the values in force up to date with the known files.
    #[must_use]
    pub fn changes(&mut self, image: &MetadataImage) -> Vec<MetadataRecord> {
        self.decide(image, Stage::Running)
    }

    /// Returns the first values of a new cluster.
    pub(super) fn found(&mut self, image: &MetadataImage) -> Vec<MetadataRecord> {
        self.decide(image, Stage::Founding)
    }

    /// Returns the settings on which the files disagree with each other or with the value in force.
    pub fn mismatches(&self, image: &MetadataImage) -> Vec<Mismatch> {
        let files = self.files(image);
        let mismatch = |setting: &Setting| {
            let votes = Votes::count(setting, &files);
            let current = recorded(image, &ConfigResource::ControllerFile, setting);
            let agreed = votes.unanimous(setting);
            // If no known file sets the key, the value in force may come from the unknown ones.
            let is_settled = agreed
                .as_ref()
                .is_some_and(|it| it.normal == current.normal);
            if is_settled || votes.cast.is_empty() {
                return None;
            }
            let mut files: BTreeMap<_, Vec<Node>> = BTreeMap::new();
            for (node, value) in &votes.cast {
                let line = (!value.lines.is_empty()).then(|| setting.line(value));
                files.entry(line).or_default().push(*node);
            }
            let waits =
                |it: &Value| votes.unknown.is_empty() && self.waits(image, setting, &votes, it);
            Some(Mismatch {
                in_force: setting.line(&at_runtime(image, setting).unwrap_or(current)),
                files,
                unconfirmed: agreed.filter(waits).map(|it| setting.line(&it)),
                unknown: votes.unknown,
            })
        };
        SETTINGS.iter().filter_map(mismatch).collect()
    }

    #[cfg_attr(feature = "mutations", without(
        ActiveFileWins => {
            let active = self.controllers.iter().filter(|it| Some(*it.0) == image.controller_id());
            active.map(|(id, file)| (Node::Controller(*id), file.as_ref())).collect()
        }
    ))]
    fn files(&self, image: &MetadataImage) -> Vec<(Node, Option<&File>)> {
        let controllers = self.controllers.iter();
        let controllers = controllers.map(|(id, file)| (Node::Controller(*id), file.as_ref()));
        let brokers = image
            .brokers()
            .map(|it| (Node::Broker(it.id), self.of_broker(it)));
        controllers.chain(brokers).collect()
    }

    fn decide(&mut self, image: &MetadataImage, stage: Stage) -> Vec<MetadataRecord> {
        self.brokers.retain(|id, _| image.broker(*id).is_some());
        let mut records = Vec::from_iter(self.update_unconfirmed(image, stage));
        let files = self.files(image);
        for setting in SETTINGS.iter().filter(|it| image.allows_setting(it.name())) {
            let votes = Votes::count(setting, &files);
            let current = recorded(image, &ConfigResource::ControllerFile, setting);
            let chosen = match stage {
                Stage::Founding => votes.majority(setting, None),
                Stage::Forming => votes.majority(setting, Some(&current)),
                Stage::Running => votes
                    .unanimous(setting)
                    .filter(|_| votes.unknown.is_empty()),
            };
            let chosen = chosen.filter(|value| !self.waits(image, setting, &votes, value));
            let chosen = chosen.unwrap_or_else(|| current.clone());
            let mut next = votes
                .values()
                .fold(chosen, |kept, it| setting.keeping(kept, it));
            if setting.is_of_brokers() && !votes.cast.is_empty() {
                // Record even the default: without a record, each broker follows its own file.
                next = setting.stated(next.normal);
            }
            let keys = setting.keys.iter().map(|key| key.name);
            let changed = keys.filter(|key| next.lines.get(*key) != current.lines.get(*key));
            records.extend(changed.map(|key| MetadataRecord::Config {
                resource: ConfigResource::ControllerFile,
                name: key.to_owned(),
                value: next.lines.get(key).cloned(),
            }));
        }
        records
    }

    /// Whether `value` must wait until the operator also sets it at runtime or for the controllers.
    fn waits(
        &self,
        image: &MetadataImage,
        setting: &Setting,
        votes: &Votes,
        value: &Value,
    ) -> bool {
        let current = recorded(image, &ConfigResource::ControllerFile, setting);
        let entry = (setting.name().to_owned(), value.normal.clone());
        let was_ignored = !setting.is_of_brokers()
            && !votes.cast.is_empty()
            && votes.cast.iter().all(|(node, _)| node.is_broker())
            && self
                .unconfirmed
                .as_ref()
                .is_none_or(|it| it.contains(&entry));
        was_ignored
            && !setting.is_harmless(&current, value, image.brokers().count())
            && at_runtime(image, setting).is_none_or(|it| it.normal != value.normal)
    }

    /// Drops the unconfirmed values that are now in force or in no file. Returns the record that
    /// stores the rest, if they have changed and the feature level allows it.
    fn update_unconfirmed(
        &mut self,
        image: &MetadataImage,
        stage: Stage,
    ) -> Option<MetadataRecord> {
        let stored = image.quorum_setting(UNCONFIRMED);
        let stored: Option<Unconfirmed> = stored.and_then(|it| serde_json::from_str(it).ok());
        let before = self.unconfirmed.take().or_else(|| stored.clone());
        let files: Option<Vec<&File>> = image.brokers().map(|it| self.of_broker(it)).collect();
        self.unconfirmed = match files {
            // During a recovery, the metadata may lack brokers and topics that exist.
            _ if image.recovery().is_some() => before,
            _ if stage != Stage::Running => Some(Unconfirmed::new()),
            None => before,
            Some(files) => {
                let mut found = not_in_force(image, &files);
                found.retain(|entry| before.as_ref().is_none_or(|it| it.contains(entry)));
                Some(found)
            }
        };
        if image.feature(KUORUM_VERSION) < INTEGRITY_LEVEL || self.unconfirmed == stored {
            return None;
        }
        let json = serde_json::to_string(self.unconfirmed.as_ref()?).ok()?;
        Some(MetadataRecord::quorum_setting(UNCONFIRMED, json))
    }
}

/// Returns the values that `files` state and that are not in force.
fn not_in_force(image: &MetadataImage, files: &[&File]) -> Unconfirmed {
    let mut found = Unconfirmed::new();
    for setting in SETTINGS.iter().filter(|it| !it.is_of_brokers()) {
        let current = recorded(image, &ConfigResource::ControllerFile, setting);
        let values = files.iter().map(|file| setting.read(|key| file.get(key)));
        let other = values.filter(|it| !it.lines.is_empty() && it.normal != current.normal);
        found.extend(other.map(|it| (setting.name().to_owned(), it.normal)));
    }
    found
}

fn recorded(image: &MetadataImage, resource: &ConfigResource, setting: &Setting) -> Value {
    let values = image.configs_of(resource);
    setting.read(|key| values?.get(key))
}

/// Returns the cluster's dynamic default, which overrides every file.
fn at_runtime(image: &MetadataImage, setting: &Setting) -> Option<Value> {
    Some(recorded(image, &ConfigResource::ClusterDefault, setting))
        .filter(|it| !it.lines.is_empty())
}

impl Node {
    fn is_broker(self) -> bool {
        matches!(self, Self::Broker(_))
    }

    fn id(self) -> u64 {
        match self {
            Self::Controller(id) => id,
            Self::Broker(id) => id.0.unsigned_abs().into(),
        }
    }
}

impl fmt::Display for Node {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Controller(id) => write!(f, "controller {id}"),
            Self::Broker(id) => write!(f, "broker {id}"),
        }
    }
}
