//! As in Kafka, a record is visible as soon as a leader without followers acknowledges it.

use super::*;

async fn latest(cx: &Context) -> i64 {
    let request = ListOffsetsRequest {
        replica_id: -1,
        topics: vec![ListOffsetsTopic {
            name: "orders".to_owned(),
            partitions: vec![ListOffsetsPartition {
                timestamp: -1,
                current_leader_epoch: -1,
                ..ListOffsetsPartition::default()
            }],
        }],
        ..ListOffsetsRequest::default()
    };
    list_offsets(cx, request, 7).await.topics[0].partitions[0].offset
}

#[tokio::test]
async fn an_acknowledged_record_is_visible_on_every_connection() {
    let broker = TestBroker::with(&[Topic::default()]).await;
    for (offset, acks) in (0..20).zip([1, -1].into_iter().cycle()) {
        let request = ProduceRequest {
            timeout_ms: 0,
            ..produce_request("orders", 0, acks, batch(&["x"]))
        };
        let response = only(settle(produce(&broker.client(), request, PRODUCE).await).await);
        assert_eq!((response.error_code, response.base_offset), (0, offset));
        assert_eq!(latest(&broker.client()).await, offset + 1);
    }
}

#[tokio::test]
async fn a_read_sees_what_its_connection_produced_before() {
    let broker = TestBroker::with(&[Topic::default()]).await;
    let cx = broker.client();
    let mut end = 0;
    for acks in [0, 1, -1] {
        let send = || {
            produce(
                &cx,
                produce_request("orders", 0, acks, batch(&["x"])),
                PRODUCE,
            )
        };
        drop(send().await);
        assert_eq!(latest(&cx).await, end + 1, "acks={acks}");

        drop(send().await);
        let response = fetch(&cx, fetch_request("orders", 0, end), FETCH).await;
        assert_eq!(base_offsets(the_partition(&response)), [end, end + 1]);

        drop(send().await);
        end += 3;
        let request = DeleteRecordsRequest {
            topics: vec![DeleteRecordsTopic {
                name: "orders".to_owned(),
                partitions: vec![DeleteRecordsPartition {
                    partition_index: 0,
                    offset: end,
                }],
            }],
            timeout_ms: 10_000,
        };
        let response = delete_records(&cx, request, 2).await;
        assert_eq!(response.topics[0].partitions[0].low_watermark, end);
    }
}
