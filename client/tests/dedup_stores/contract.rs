//! The contract that every deduplication store must satisfy.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use kuorum_client::{DedupError, DedupStore, Done, EventId, Source, TopicId, TopicPartition};
use kuorum_transport::Clock;

/// Tells a child process which store to use, and where to crash.
pub const CRASH: &str = "KUORUM_TEST_CRASH";
const RETENTION: Duration = Duration::from_secs(3600);
const MINUTE: i64 = 60_000;

/// The store's transaction type, which effects write to.
type Through<B> = <<B as Bed>::Store as DedupStore>::Transaction;

/// A database for one test, with a table of words.
pub trait Bed: Sized {
    const KIND: &'static str;
    type Store: DedupStore;

    async fn new(place: &Path, test_name: &str) -> Self;
    async fn open(&self, clock: Clock, retention: Duration) -> Result<Self::Store, DedupError>;
    /// The effect under test, which inserts a word.
    async fn write(transaction: &mut Through<Self>, word: &str) -> Result<(), DedupError>;
    /// Returns how often a word was inserted.
    async fn count(&self, store: &Self::Store, word: &str) -> i64;
    /// Marks the store with a future format version.
    async fn make_newer(&self);
}

pub async fn keeps_the_contract<B: Bed>(place: &Path) {
    an_effect_happens_once(&B::new(place, "once").await).await;
    a_failed_effect_leaves_nothing(&B::new(place, "failed").await).await;
    a_batch_counts_as_one(&B::new(place, "batch").await).await;
    positions_are_kept_with_effects(&B::new(place, "positions").await).await;
    topic_ids_are_no_positions(&B::new(place, "topics").await).await;
    ids_are_kept_for_as_long_as_said(&B::new(place, "retention").await).await;
    a_crash_leaves_nothing_half_done::<B>(place).await;
    a_newer_store_is_refused(&B::new(place, "newer").await).await;
}

async fn open<B: Bed>(bed: &B) -> B::Store {
    bed.open(Clock::seeded(1), RETENTION).await.unwrap()
}

fn id(text: &str) -> EventId {
    EventId::new(text).unwrap()
}

fn payments() -> TopicPartition {
    TopicPartition::new("payments", 0)
}

fn at(offset: i64) -> Source {
    let partition = payments();
    Source::InOrder { partition, offset }
}

/// Processes an event whose id is `word`. Its effect inserts that word into the table.
async fn once<B: Bed>(store: &B::Store, word: &str, source: Source) -> Result<Done, DedupError> {
    let effect = async |transaction: &mut Through<B>| B::write(transaction, word).await;
    store.once(&id(word), source, effect).await
}

async fn an_effect_happens_once<B: Bed>(bed: &B) {
    let store = open(bed).await;
    let (one, two) = tokio::join!(
        once::<B>(&store, "a", Source::Group),
        once::<B>(&store, "a", Source::Group)
    );
    let done = [one.unwrap(), two.unwrap()];
    assert!(
        done.contains(&Done::Now) && done.contains(&Done::Before),
        "{done:?}"
    );
    let again = once::<B>(&store, "a", Source::Group).await;
    assert_eq!(again.unwrap(), Done::Before);
    assert_eq!(bed.count(&store, "a").await, 1);
}

async fn topic_ids_are_no_positions<B: Bed>(bed: &B) {
    let store = open(bed).await;
    assert_eq!(store.topic_id("payments").await.unwrap(), None);
    for id in [u128::MAX - 1, 7].map(|id| TopicId(uuid::Uuid::from_u128(id))) {
        store.save_topic_id("payments", id).await.unwrap();
        assert_eq!(store.topic_id("payments").await.unwrap(), Some(id));
    }
    assert_eq!(store.topic_id("stock").await.unwrap(), None);
    assert!(store.positions().await.unwrap().is_empty());
}

async fn a_failed_effect_leaves_nothing<B: Bed>(bed: &B) {
    let store = open(bed).await;
    for panics in [false, true] {
        let effect = async |transaction: &mut Through<B>| {
            B::write(transaction, "a").await?;
            assert!(!panics, "an effect may panic");
            Err(std::io::Error::other("no").into())
        };
        let outcome = store.once::<DedupError>(&id("a"), at(5), effect).await;
        match outcome.unwrap_err() {
            DedupError::Panicked(words) => assert!(panics && words == "an effect may panic"),
            error => assert!(!panics, "{error}"),
        }
        assert_eq!(bed.count(&store, "a").await, 0);
        assert!(store.positions().await.unwrap().is_empty());
    }
    assert_eq!(once::<B>(&store, "a", at(5)).await.unwrap(), Done::Now);
    assert_eq!(bed.count(&store, "a").await, 1);
}

async fn a_batch_counts_as_one<B: Bed>(bed: &B) {
    let store = open(bed).await;
    once::<B>(&store, "a", Source::Group).await.unwrap();
    let words = ["a", "b", "b", "it's \"c\" \\ ü"];
    let events = words.map(|word| (id(word), Source::Group));
    for fails in [true, false] {
        let effect = async |transaction: &mut Through<B>, new: Vec<usize>| {
            assert_eq!(new, [1, 3]);
            for at in new {
                B::write(transaction, words[at]).await?;
            }
            match fails {
                true => Err(DedupError::Effect("the last one".into())),
                false => Ok(()),
            }
        };
        let outcome = store.once_all(&events, effect).await;
        let expected = [Done::Before, Done::Now, Done::Before, Done::Now];
        match outcome {
            Ok(done) => assert!(!fails && done == expected, "{done:?}"),
            Err(error) => assert!(fails, "{error}"),
        }
        for (word, expected) in [
            ("a", 1),
            ("b", i64::from(!fails)),
            (words[3], i64::from(!fails)),
        ] {
            assert_eq!(bed.count(&store, word).await, expected, "{word}");
        }
    }
}

async fn positions_are_kept_with_effects<B: Bed>(bed: &B) {
    let store = open(bed).await;
    once::<B>(&store, "a", at(5)).await.unwrap();
    once::<B>(&store, "a", at(8)).await.unwrap();
    assert_eq!(store.positions().await.unwrap(), [(payments(), 9)].into());
    let behind = once::<B>(&store, "b", at(7)).await.unwrap_err();
    assert!(
        matches!(
            behind,
            DedupError::Behind {
                offset: 7,
                position: 9,
                ..
            }
        ),
        "{behind}"
    );
    store.forget_position(&payments()).await.unwrap();
    assert!(store.positions().await.unwrap().is_empty());
    assert_eq!(once::<B>(&store, "b", at(7)).await.unwrap(), Done::Now);
}

async fn ids_are_kept_for_as_long_as_said<B: Bed>(bed: &B) {
    let clock = Clock::seeded(1);
    let store = bed.open(clock.clone(), RETENTION).await.unwrap();
    let events: Vec<_> = (0..40)
        .map(|n| (id(&n.to_string()), Source::Group))
        .collect();
    let all = async || {
        let nothing = async |_: &mut Through<B>, _| Ok::<_, DedupError>(());
        let done = store.once_all(&events, nothing).await.unwrap();
        done.iter().filter(|done| **done == Done::Before).count()
    };
    assert_eq!(all().await, 0);
    clock.move_wall(59 * MINUTE);
    assert_eq!(all().await, 40, "none is younger than the retention");
    clock.move_wall(2 * MINUTE);
    once::<B>(&store, "another", Source::Group).await.unwrap();
    assert_eq!(all().await, 30, "some go with each transaction");
}

async fn a_crash_leaves_nothing_half_done<B: Bed>(place: &Path) {
    let order = format!("{}={}", B::KIND, place.display());
    let mut child = Command::new(std::env::current_exe().unwrap());
    child.args(["--exact", "a_process_dies_in_an_effect", "--nocapture"]);
    let output = child.env(CRASH, order).output().unwrap();
    let said = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(DIED), "{said}");

    let bed = B::new(place, "crash").await;
    let store = open(&bed).await;
    assert_eq!(store.positions().await.unwrap(), [(payments(), 6)].into());
    assert_eq!(bed.count(&store, "b").await, 0);
    assert_eq!(once::<B>(&store, "a", at(5)).await.unwrap(), Done::Before);
    assert_eq!(once::<B>(&store, "b", at(6)).await.unwrap(), Done::Now);
    assert_eq!(bed.count(&store, "a").await, 1);
}

const DIED: i32 = 86;

/// Applies one effect, and exits the process in the middle of the next.
pub async fn crash<B: Bed>(place: &Path) {
    let bed = B::new(place, "crash").await;
    let store = open(&bed).await;
    once::<B>(&store, "a", at(5)).await.unwrap();
    let effect = async |transaction: &mut Through<B>| {
        B::write(transaction, "b").await?;
        std::process::exit(DIED)
    };
    let outcome = store.once::<DedupError>(&id("b"), at(6), effect).await;
    panic!("the process goes on: {outcome:?}");
}

async fn a_newer_store_is_refused<B: Bed>(bed: &B) {
    drop(open(bed).await);
    bed.make_newer().await;
    let refused = bed.open(Clock::seeded(1), RETENTION).await.err().unwrap();
    assert!(
        matches!(refused, DedupError::Newer { found: 2, known: 1 }),
        "{refused}"
    );
    assert!(refused.to_string().contains("update this program"));
}

/// Measures events per second, in batches of 100 with one effect per event.
pub async fn speed<B: Bed>(place: &Path) -> f64 {
    const BATCHES: usize = 500;
    let bed = B::new(place, "speed").await;
    let store = open(&bed).await;
    let begin = std::time::Instant::now();
    for batch in 0..BATCHES {
        let event = |n: usize| {
            (
                id(&format!("event-{batch}-{n}")),
                at((batch * 100 + n) as i64),
            )
        };
        let events: Vec<_> = (0..100).map(event).collect();
        let effect = async |transaction: &mut Through<B>, new: Vec<usize>| {
            for at in new {
                B::write(transaction, events[at].0.as_str()).await?;
            }
            Ok::<_, DedupError>(())
        };
        store.once_all(&events, effect).await.unwrap();
    }
    (BATCHES * 100) as f64 / begin.elapsed().as_secs_f64()
}
