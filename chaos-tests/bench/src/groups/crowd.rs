//! Runs hundreds of [`Member`]s in one process and timestamps their events. Each has its own
//! connection, because a broker serves a connection's requests in order and a join blocks.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use kuorum_chaos_tests::brokers::{self, Brokers};
use kuorum_chaos_tests::member_wire;
use kuorum_checks::history::Membership;
use kuorum_checks::member::{Member, MemberResponse, Subscription};
use kuorum_protocol::messages::consumer_group_heartbeat::{
    ConsumerGroupHeartbeatRequest, TopicPartitions,
};
use kuorum_protocol::{ErrorCode, Monotonic};
use kuorum_transport::Connection;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use uuid::Uuid;

/// A client asks again after so long, as `retry.backoff.ms` has it.
const RETRY: Duration = Duration::from_millis(100);
/// Nothing that is measured takes so long.
const GIVEN_UP: Duration = Duration::from_secs(90);

const CONSUMER_GROUP_HEARTBEAT: i16 = 1;
const LEAVES: i32 = -1;

/// Which protocol the members speak.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GroupProtocol {
    Classic,
    /// KIP-848: the coordinator assigns.
    Consumer,
}

/// What all members are told.
#[derive(Clone, Copy, Debug, Default)]
struct Orders {
    /// There are records up to here, which they read and commit.
    log_end: i64,
    leave: bool,
}

/// What happened to a member.
#[derive(Debug)]
pub struct Seen {
    pub at: Instant,
    pub group: Arc<str>,
    pub what: Membership,
}

/// Members of one or many groups.
#[derive(Debug)]
pub struct Crowd {
    tasks: JoinSet<()>,
    orders: watch::Sender<Orders>,
    seen: mpsc::UnboundedReceiver<Seen>,
    groups: usize,
    members: usize,
    partitions: usize,
    owners: HashMap<Arc<str>, Owners>,
}

/// What each member of a group has: its generation, and how many partitions.
type Owners = HashMap<Arc<str>, (i32, usize)>;

impl Crowd {
    /// So many members of each group join at once.
    pub fn join(
        brokers: &Arc<Brokers>,
        speaks: GroupProtocol,
        groups: impl IntoIterator<Item = Subscription>,
        members: usize,
    ) -> Self {
        let (orders, heard) = watch::channel(Orders::default());
        let (tell, seen) = mpsc::unbounded_channel();
        let mut tasks = JoinSet::new();
        let (mut count, mut partitions) = (0, 0);
        for of in groups {
            count += 1;
            partitions = of.partitions as usize;
            for number in 0..members {
                let one = Carried {
                    name: format!("{}/{number}", of.group).into(),
                    of: of.clone(),
                    brokers: Arc::clone(brokers),
                    orders: heard.clone(),
                    tell: tell.clone(),
                };
                match speaks {
                    GroupProtocol::Classic => tasks.spawn(one.speak_classic()),
                    GroupProtocol::Consumer => tasks.spawn(one.speak_consumer()),
                };
            }
        }
        Self {
            tasks,
            orders,
            seen,
            groups: count,
            members,
            partitions,
            owners: HashMap::new(),
        }
    }

    /// There are records up to `log_end` in every partition. They are read, and committed.
    pub fn written(&self, log_end: i64) {
        self.orders.send_modify(|orders| orders.log_end = log_end);
    }

    /// What happens next.
    pub async fn next(&mut self) -> Result<Seen> {
        let seen = tokio::time::timeout(GIVEN_UP, self.seen.recv()).await;
        seen.context("nothing happens any more")?
            .context("all members have ended")
    }

    /// What has happened until now.
    pub fn so_far(&mut self) -> Vec<Seen> {
        std::iter::from_fn(|| self.seen.try_recv().ok()).collect()
    }

    /// Waits until the members of each group have all partitions, all in the same generation.
    /// Returns since when.
    pub async fn settled(&mut self) -> Result<Instant> {
        let mut settled = HashSet::new();
        loop {
            let seen = self.next().await.with_context(|| {
                format!("{} of {} groups have settled", settled.len(), self.groups)
            })?;
            let owners = self.owners.entry(Arc::clone(&seen.group)).or_default();
            match seen.what {
                Membership::Owns {
                    member,
                    generation,
                    partitions,
                } => owners.insert(member, (generation, partitions.len())),
                Membership::Joins { member } | Membership::Left { member } => {
                    owners.remove(&member)
                }
                _ => continue,
            };
            let generations: HashSet<i32> = owners.values().map(|one| one.0).collect();
            let owned: usize = owners.values().map(|one| one.1).sum();
            let are_all = owners.len() == self.members && owned == self.partitions;
            if are_all && generations.len() == 1 {
                settled.insert(seen.group);
            } else {
                settled.remove(&seen.group);
            }
            if settled.len() == self.groups {
                return Ok(seen.at);
            }
        }
    }

    /// All say goodbye.
    pub async fn leave(mut self) -> Result<()> {
        self.orders.send_modify(|orders| orders.leave = true);
        while let Some(ended) = self.tasks.join_next().await {
            ended?;
        }
        Ok(())
    }
}

/// A member on its way.
struct Carried {
    name: Arc<str>,
    of: Subscription,
    brokers: Arc<Brokers>,
    orders: watch::Receiver<Orders>,
    tell: mpsc::UnboundedSender<Seen>,
}

impl Carried {
    fn tell(&self, what: Membership) {
        // Nobody may look any more.
        let _ = self.tell.send(Seen {
            at: Instant::now(),
            group: Arc::clone(&self.of.group),
            what,
        });
    }

    async fn reach(&self) -> (i32, Connection) {
        loop {
            match self.brokers.reach(&self.of.group, &self.name).await {
                Ok(reached) => return reached,
                Err(_) => tokio::time::sleep(RETRY).await,
            }
        }
    }

    async fn speak_classic(mut self) {
        let began = Instant::now();
        let mut member = Member::new(&self.name, self.of.clone());
        let mut link: Option<(i32, Connection)> = None;
        while !member.has_left() {
            let orders = *self.orders.borrow_and_update();
            if orders.leave {
                member.leave();
            }
            let behind: Vec<i32> = member
                .reads()
                .into_iter()
                .flatten()
                .filter(|(_, at)| **at < orders.log_end)
                .map(|(partition, _)| *partition)
                .collect();
            for partition in behind {
                member.has_read(partition, orders.log_end);
            }
            let ask = match member.next(Monotonic(began.elapsed())) {
                Ok(ask) => ask,
                Err(until) => {
                    let rest = until.0.saturating_sub(began.elapsed());
                    // Who told them is gone only when they are to end, too.
                    let _ = tokio::time::timeout(rest, self.orders.changed()).await;
                    continue;
                }
            };
            let (broker, connection) = match link.take() {
                Some(open) => open,
                None => self.reach().await,
            };
            let answer = member_wire::ask(&connection, &self.of, &ask, brokers::TIMEOUT).await;
            let is_reached = answer.is_ok();
            let told = answer.unwrap_or(MemberResponse::Outcome(Err(ErrorCode::NetworkException)));
            if member.hear(&ask, told, broker, 0.0) || !is_reached {
                tokio::time::sleep(RETRY).await;
            } else {
                link = Some((broker, connection));
            }
            for what in std::mem::take(&mut member.happened) {
                self.tell(what);
            }
        }
    }

    /// A heartbeat is all that a member of KIP-848 ever says. It is sent at once when the member
    /// has taken or given back partitions.
    async fn speak_consumer(mut self) {
        let member_id = Uuid::new_v4().to_string();
        let mut link: Option<(i32, Connection)> = None;
        let mut epoch = 0;
        let mut owned: Vec<TopicPartitions> = Vec::new();
        let mut has_changed = true;
        loop {
            let leaves = self.orders.borrow_and_update().leave;
            let joins = epoch == 0;
            let request = ConsumerGroupHeartbeatRequest {
                group_id: self.of.group.to_string(),
                member_id: member_id.clone(),
                member_epoch: if leaves { LEAVES } else { epoch },
                rebalance_timeout_ms: match joins {
                    true => self.of.rebalance_timeout.as_millis() as i32,
                    false => -1,
                },
                subscribed_topic_names: joins.then(|| vec![self.of.topic.to_string()]),
                topic_partitions: has_changed.then(|| owned.clone()),
                ..ConsumerGroupHeartbeatRequest::default()
            };
            let (broker, connection) = match link.take() {
                Some(open) => open,
                None => self.reach().await,
            };
            let answer = connection
                .call(CONSUMER_GROUP_HEARTBEAT, &request, brokers::soon())
                .await;
            let Ok(answer) = answer else {
                tokio::time::sleep(RETRY).await;
                continue;
            };
            match ErrorCode::from(answer.error_code) {
                _ if leaves => return,
                ErrorCode::None => {}
                ErrorCode::UnknownMemberId | ErrorCode::FencedMemberEpoch => {
                    (epoch, has_changed) = (0, true);
                    owned.clear();
                    self.tell(Membership::Joins {
                        member: Arc::clone(&self.name),
                    });
                    link = Some((broker, connection));
                    continue;
                }
                _ => {
                    tokio::time::sleep(RETRY).await;
                    continue;
                }
            }
            link = Some((broker, connection));
            let assigned = answer.assignment.map(|all| all.topic_partitions);
            let news = assigned.filter(|assigned| *assigned != owned);
            has_changed = news.is_some();
            owned = news.unwrap_or(owned);
            if has_changed || epoch != answer.member_epoch {
                epoch = answer.member_epoch;
                let partitions = owned.iter().flat_map(|topic| topic.partitions.clone());
                self.tell(Membership::Owns {
                    member: Arc::clone(&self.name),
                    generation: epoch,
                    partitions: partitions.collect(),
                });
            }
            if !has_changed {
                let rest = Duration::from_millis(answer.heartbeat_interval_ms.max(1) as u64);
                let _ = tokio::time::timeout(rest, self.orders.changed()).await;
            }
        }
    }
}
