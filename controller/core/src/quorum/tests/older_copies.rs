//! One controller starts with files that are damaged, missing or older copies.

use std::collections::BTreeMap;
use std::time::Duration;

use kuorum_metadata::{MetadataRecord, RecordBatch};
use kuorum_protocol::TopicId;
use kuorum_storage::{Dir, SimDir, write_atomically};
use uuid::Uuid;

use super::fresh;
use super::members::Members;
use crate::quorum::{ControllerId, QuorumConfig};

const ALL: [ControllerId; 3] = [1, 2, 3];
const LOG: &str = "__cluster_metadata-0";
const SECOND: Duration = Duration::from_secs(1);

/// The contents of each file, by whether it is in the log's directory and by its name.
type Files = BTreeMap<(bool, String), Vec<u8>>;

fn read(disk: &SimDir) -> Files {
    let mut files = Files::new();
    for (in_log, dir) in [(false, disk.clone()), (true, disk.subdirectory(LOG))] {
        for entry in dir.list().unwrap().into_iter().filter(|it| !it.is_dir) {
            let bytes = dir.read_file(&entry.name).unwrap().unwrap();
            files.insert((in_log, entry.name), bytes);
        }
    }
    files
}

fn disk_with(files: &Files) -> SimDir {
    let disk = fresh(1);
    let log = disk.subdirectory(LOG);
    log.create().unwrap();
    for ((in_log, name), bytes) in files {
        write_atomically(if *in_log { &log } else { &disk }, name, bytes).unwrap();
    }
    disk
}

/// Commits one topic for each number, and gives the followers time to apply them.
async fn create(members: &Members, among: &[ControllerId], numbers: std::ops::Range<u128>) {
    let quorum = members.quorum(members.active(among).await);
    for number in numbers {
        let batch = RecordBatch {
            controller_epoch: quorum.image().controller_epoch(),
            decided_at: members.clock.now().wall,
            records: vec![MetadataRecord::Topic {
                name: format!("t{number}"),
                topic_id: TopicId(Uuid::from_u128(number + 1)),
            }],
        };
        assert!(!quorum.propose(batch).await.unwrap().skipped);
    }
    members.clock.sleep(2 * SECOND).await;
}

/// Checks that the `running` members commit, and agree on that and on the `topics` from before.
async fn assert_agree(members: &Members, running: &[ControllerId], topics: u128, what: &str) {
    members.clock.sleep(6 * SECOND).await;
    create(members, running, topics..topics + 1).await;
    let digest = members.quorum(running[0]).image().digest();
    for id in running {
        let image = members.quorum(*id).image();
        assert_eq!(image.topic_count() as u128, topics + 1, "{what}: {id}");
        assert_eq!(image.digest(), digest, "{what}: {id}");
    }
}

/// Returns a quorum with 16 topics, one of its members, and that member's files as of 8 topics.
async fn with_history(of_leader: bool) -> (Members, ControllerId, Files) {
    let config = QuorumConfig {
        snapshot_entries: 5,
        kept_entries: 0,
        ..QuorumConfig::default()
    };
    let members = Members::bootstrap(1, &config, &[]).await;
    create(&members, &ALL, 0..8).await;
    let leader = members.active(&ALL).await;
    let id = if of_leader { leader } else { leader % 3 + 1 };
    let older = read(&members.disk(id));
    create(&members, &ALL, 8..16).await;
    (members, id, older)
}

#[tokio::test(start_paused = true)]
async fn a_restarted_member_knows_that_its_snapshot_is_old() {
    let mut members = Members::bootstrap(1, &QuorumConfig::default(), &[]).await;
    let id = members.active(&ALL).await % 3 + 1;
    create(&members, &ALL, 0..2).await;
    let raft = members.quorum(id).inner.raft.clone();
    raft.trigger().snapshot().await.unwrap();
    members.clock.sleep(SECOND).await;
    create(&members, &ALL, 2..3).await;

    members.network.cut_off(id);
    members.restart(id).await;
    let quorum = members.quorum(id);
    let state = || (quorum.image().topic_count(), quorum.has_replayed());
    assert_eq!(state(), (2, false));
    members.network.mend();
    members.clock.sleep(6 * SECOND).await;
    assert_eq!(state(), (3, true));
}

#[tokio::test(start_paused = true)]
async fn a_member_with_one_bad_file_refuses_to_start_or_agrees() {
    let (mut members, id, older) = with_history(true).await;
    let names: Vec<_> = read(&members.disk(id)).into_keys().collect();
    assert!(names.contains(&(false, "snapshot".to_owned())), "{names:?}");
    let mut topics = 16;
    for name in names {
        for fault in ["flipped", "cut short", "deleted", "older"] {
            members.stop(id).await;
            let sound = read(&members.disk(id));
            let mut files = sound.clone();
            let mut bytes = files.remove(&name).unwrap_or_default();
            let damaged = match fault {
                "flipped" => {
                    bytes
                        .iter_mut()
                        .rev()
                        .skip(3)
                        .take(1)
                        .for_each(|it| *it ^= 1);
                    Some(bytes)
                }
                "cut short" => Some(bytes[..bytes.len() / 2].to_vec()),
                "older" => older.get(&name).cloned(),
                _ => None,
            };
            files.extend(damaged.map(|bytes| (name.clone(), bytes)));
            if members.start_on(id, disk_with(&files)).await.is_err() {
                members.start_on(id, disk_with(&sound)).await.unwrap();
            }
            assert_agree(&members, &ALL, topics, &format!("{name:?} {fault}")).await;
            topics += 1;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_member_with_an_older_or_empty_directory_catches_up() {
    for (of_leader, is_empty) in [(false, false), (false, true), (true, false), (true, true)] {
        let what = format!("leader: {of_leader}, empty: {is_empty}");
        let (mut members, id, older) = with_history(of_leader).await;
        let leader = members.quorum(members.active(&ALL).await);
        let files = if is_empty { Files::new() } else { older };
        members.stop(id).await;
        members.start_on(id, disk_with(&files)).await.unwrap();
        assert_agree(&members, &ALL, 16, &what).await;
        assert!(of_leader || leader.info().reverted == [id], "{what}");
    }
}

/// The restored member and a lagging one are a majority, and only the third has the last entries.
#[tokio::test(start_paused = true)]
async fn an_older_copy_and_a_lagging_member_do_not_outvote_the_longest_log() {
    for seed in 0..5 {
        let mut members = Members::bootstrap(seed, &QuorumConfig::default(), &[]).await;
        create(&members, &ALL, 0..1).await;
        let restored = members.active(&ALL).await;
        let (lagging, complete) = (restored % 3 + 1, (restored + 1) % 3 + 1);
        let older = read(&members.disk(restored));
        members.stop(lagging).await;
        create(&members, &[restored], 1..3).await;
        members.stop(complete).await;
        members.stop(restored).await;
        members.start_on(restored, disk_with(&older)).await.unwrap();
        members.clock.sleep(5 * SECOND).await;
        members.restart(lagging).await;
        members.clock.sleep(3 * SECOND / 2).await;
        members.restart(complete).await;
        assert_agree(&members, &ALL, 3, &format!("seed {seed}")).await;
    }
}

/// Two controllers start on older copies of their disks and commit new entries. The third
/// controller has the newest copy, and starts last.
#[tokio::test(start_paused = true)]
async fn a_newer_copy_never_joins_its_history_to_the_majoritys() {
    let mut stopped = 0;
    for (seed, elections) in (0..12).zip([0, 1, 3].into_iter().cycle()) {
        let mut members = Members::bootstrap(seed, &QuorumConfig::default(), &[]).await;
        create(&members, &ALL, 0..2).await;
        let older = [1, 2].map(|id| read(&members.disk(id)));
        for _ in 0..elections {
            members.restart(members.active(&ALL).await).await;
        }
        create(&members, &ALL, 100..103).await;
        for id in ALL {
            members.stop(id).await;
        }
        for (id, files) in [1, 2].into_iter().zip(&older) {
            members.start_on(id, disk_with(files)).await.unwrap();
        }
        create(&members, &[1, 2], 2..8).await;
        members.restart(3).await;
        members.clock.sleep(6 * SECOND).await;
        let running: &[_] = match members.quorum(3).is_superseded() {
            true => &[1, 2],
            false => &ALL,
        };
        if running != ALL {
            stopped += 1;
            members.stop(3).await;
            let refused = members.start_on(3, members.disk(3)).await.unwrap_err();
            assert!(
                refused.to_string().contains("quorum replace 3"),
                "{refused}"
            );
        }
        assert_agree(&members, running, 8, &format!("seed {seed}")).await;
    }
    assert!((1..12).contains(&stopped), "{stopped} of 12 were stopped");
}

#[tokio::test(start_paused = true)]
async fn a_lone_founder_is_not_stopped_by_its_own_requests() {
    let voters = [(1, "controller-1:9093".to_owned())];
    let config = QuorumConfig {
        addresses: vec![(Some(1), voters[0].1.clone())],
        ..QuorumConfig::default()
    };
    for delay_ms in [1, 10, 50, 100] {
        let mut members = Members::new(1, &config);
        members.network.delay(delay_ms * SECOND / 1000);
        members.start_empty(1).await;
        // At startup, the controller sends an identity request to itself. Bootstrap the quorum
        // while that request is in flight.
        members.clock.sleep(SECOND / 200).await;
        members.quorum(1).bootstrap(voters.clone().into()).await;
        members.clock.sleep(5 * SECOND).await;
        assert!(!members.quorum(1).is_superseded(), "{delay_ms} ms");
        members.active(&[1]).await;
    }
}

#[tokio::test(start_paused = true)]
async fn only_a_lone_founder_is_stopped_by_another_quorum() {
    let mut members = Members::bootstrap(1, &QuorumConfig::default(), &[]).await;
    for (is_recovered, cluster, age, stops) in [
        (false, "members", 1, true),
        (false, "members", 601, true),
        (false, "another", 1, true),
        (false, "another", 601, false),
        (true, "members", 1, false),
    ] {
        let address = "controller-4:9093".to_owned();
        members.start_empty(4).await;
        members
            .quorum(4)
            .bootstrap([(4, address.clone())].into())
            .await;
        members.active(&[4]).await;
        if is_recovered {
            let (lost, disk) = (members.quorum(4), fresh(4));
            let image = lost.image();
            crate::quorum::restore::write(&disk, lost.identity(), address, &image)
                .await
                .unwrap();
            members.stop(4).await;
            members.start_on(4, disk).await.unwrap();
        }
        tokio::time::advance(age * SECOND).await;
        for (id, stops) in [(1, false), (4, stops)] {
            let quorum = members.quorum(id);
            quorum.addressed_as_voter("controller-2", cluster).await;
            assert_eq!(quorum.is_superseded(), stops, "{id}, {cluster}, {age} s");
        }
        members.stop(4).await;
        assert_eq!(members.start_on(4, members.disk(4)).await.is_err(), stops);
    }
}

#[tokio::test(start_paused = true)]
async fn a_running_member_reports_damaged_files_and_rewrites_what_it_can() {
    let (members, id, older) = with_history(false).await;
    let (disk, damaged) = (members.disk(id), || members.quorum(id).info().damaged_files);
    members.clock.sleep(20 * SECOND).await;
    assert_eq!(damaged(), [""; 0]);
    write_atomically(&disk, "vote", b"KUORUM").unwrap();
    write_atomically(&disk, "snapshot", &older[&(false, "snapshot".to_owned())]).unwrap();
    disk.remove("purged").unwrap();
    disk.remove_all(LOG).unwrap();
    disk.subdirectory(LOG).create().unwrap();
    members.clock.sleep(10 * SECOND).await;
    assert_eq!(damaged(), ["vote", "purged", "snapshot", LOG]);
    members.clock.sleep(10 * SECOND).await;
    assert!(damaged().iter().all(|name| name == LOG), "{:?}", damaged());
}
