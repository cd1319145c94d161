use std::collections::HashMap;
use std::io;

use parking_lot::Mutex;

use super::*;

type Done = Arc<Mutex<Vec<i64>>>;

/// Records of these keys, at offsets 0, 1, 2 …
fn log(keys: &str) -> Vec<ConsumerRecord> {
    let keys = (0..).zip(keys.chars());
    keys.map(|(offset, key)| ConsumerRecord::new("users", 0, offset, "").with_key(key.to_string()))
        .collect()
}

#[tokio::test(start_paused = true)]
async fn each_key_is_handled_in_order_and_keys_at_once() {
    let done = Done::default();
    let seen = Arc::clone(&done);
    // Earlier records take longer, so they would finish last if nothing kept them in order.
    let handler = move |record: ConsumerRecord| {
        let seen = Arc::clone(&seen);
        async move {
            tokio::time::sleep(Duration::from_millis(100 - record.offset as u64)).await;
            seen.lock().push(record.offset);
            Ok::<(), io::Error>(())
        }
    };
    let mut processor = OrderedProcessor::builder()
        .queue(7)
        .process(handler)
        .unwrap();
    let records = log(&"budi and joko move house".repeat(4));
    let keys: HashMap<i64, _> = records.iter().map(|r| (r.offset, r.key.clone())).collect();
    let begin = tokio::time::Instant::now();
    processor.handle_all(records).await.unwrap();
    let done = done.lock();
    assert_eq!(done.len(), keys.len());
    for key in keys.values() {
        let of_key: Vec<i64> = done.iter().copied().filter(|at| keys[at] == *key).collect();
        assert!(of_key.is_sorted(), "{key:?}: {of_key:?}");
    }
    assert!(
        begin.elapsed() < Duration::from_secs(4),
        "one after the other"
    );
}

/// Any failure of a handler affects only its record, and the error names the cause.
#[tokio::test(start_paused = true)]
async fn a_failure_is_named_and_affects_no_other_record() {
    async fn handle(how: &'static str) -> Result<(), io::Error> {
        match how {
            "error" => Err(io::Error::other("no account")),
            "panic" => panic!("{how} in the future"),
            _ => std::future::pending().await,
        }
    }
    for (how, expected) in [
        ("error", "no account"),
        ("panic", "the handler panicked: panic in the future"),
        ("early panic", "the handler panicked: before the future"),
        ("hang", "not handled within 5.0s"),
    ] {
        let done = Done::default();
        let seen = Arc::clone(&done);
        let handler = move |record: ConsumerRecord| {
            let seen = Arc::clone(&seen);
            assert!(
                record.offset != 0 || how != "early panic",
                "before the future"
            );
            async move {
                if record.offset == 0 {
                    return handle(how).await;
                }
                seen.lock().push(record.offset);
                Ok(())
            }
        };
        let mut processor = OrderedProcessor::builder()
            .handler_timeout(Duration::from_secs(5))
            .max_tries(2)
            .process(handler)
            .unwrap();
        let ended = processor.handle_all(log("aba")).await;
        let Err(ProcessError::GaveUp {
            offset,
            tries,
            error,
            ..
        }) = ended
        else {
            panic!("{how}: {ended:?}");
        };
        assert_eq!((offset, tries, &*error), (0, 2, expected));
        assert_eq!(*done.lock(), [1], "{how}");
        let status = &processor.handle().status()[&TopicPartition::new("users", 0)];
        assert_eq!((status.frontier, status.waiting), (Some(0), 2), "{how}");
    }
}

/// A record that awaits a retry is saved in the store and resumed from it.
#[tokio::test(start_paused = true)]
async fn a_record_that_failed_is_kept_until_it_is_done() {
    let at = TopicPartition::new("users", 0);
    let store: Arc<dyn RetryStore> = Arc::new(MemoryRetries::default());
    let (tries, kept) = (Done::default(), Arc::clone(&store));
    let seen = Arc::clone(&tries);
    let handler = move |record: ConsumerRecord| {
        let failed_before = kept.load(&TopicPartition::new("users", 0)).unwrap().len();
        let mut seen = seen.lock();
        seen.push(record.offset);
        let fails = record.offset == 0 && seen.len() < 3;
        assert_eq!(
            failed_before,
            usize::from(record.offset == 0 && seen.len() > 1)
        );
        async move {
            match fails {
                true => Err(io::Error::other("the database is down")),
                false => Ok(()),
            }
        }
    };
    let mut processor = OrderedProcessor::builder()
        .workers(1)
        .max_tries(5)
        .on_failure(FailurePolicy::PausePartition(Arc::clone(&store)))
        .process(handler)
        .unwrap();
    processor.handle_all(log("ab")).await.unwrap();
    assert_eq!(*tries.lock(), [0, 0, 0, 1]);
    assert!(store.load(&at).unwrap().is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_stopped_processor_reports_unfinished_records() {
    let handler = |_| async { Err(io::Error::other("no account")) };
    let mut processor = OrderedProcessor::builder().process(handler).unwrap();
    let handle = processor.handle();
    let run = tokio::spawn(async move { processor.handle_all(log("a")).await });
    tokio::time::sleep(Duration::from_secs(60)).await;
    let status = &handle.status()[&TopicPartition::new("users", 0)];
    let failing = status.failing.as_ref().expect("it fails");
    assert!(failing.tries > 5, "{failing:?}");
    assert_eq!(failing.last_error, "no account");
    handle.stop();
    run.await.unwrap().unwrap();
}

#[test]
fn settings_that_make_no_sense_are_refused() {
    let second = Duration::from_secs(1);
    let builder = OrderedProcessor::builder;
    for refused in [
        builder().workers(0),
        builder().queue(0),
        builder().run_ahead(0),
        builder().max_tries(0),
        builder().retry_backoff(Duration::ZERO, second),
        builder().retry_backoff(second * 2, second),
    ] {
        let handler = |_| async { Ok::<(), io::Error>(()) };
        assert!(refused.process(handler).is_err());
    }
}
