//! Checks that `docs/protocol.md` matches the API table. `KUORUM_UPDATE=1 cargo test
//! --test protocol_page` regenerates it.

use std::fmt::Write as _;
use std::fs;
use std::path::Path;

use kuorum_broker::api::authorizer::{Needs, ResourceKind};
use kuorum_broker::api::handlers::TABLE;

const INTRODUCTION: &str = "\
# The protocol

<!-- Generated from broker/src/api/handlers/mod.rs. -->

This page lists the Kafka APIs that a broker serves.

*Advertised* versions are those in the ApiVersions response, and *served* versions are those that work.
The two ranges differ because some old clients enable a feature only if a certain low version is
advertised. From the *flexible* version on, lengths are compact and structs may carry tagged fields
(KIP-482). *Needs* is the first permission that the authorizer checks; [Security](security.md) lists all
permissions.

As in Kafka, an unknown API, an unserved version or a malformed body closes the connection without a
response. The exception is ApiVersions, which responds with UNSUPPORTED_VERSION and the supported
versions. Before the broker closes a connection, it responds to the earlier requests on that connection.
The broker also responds to pending requests when a client shuts down its sending side.

These requests behave in a way that is specific to Kuorum:

- **Metadata, DescribeCluster**: any broker forwards admin requests, so the responding broker reports
  itself as the controller. The responding broker names another broker as the controller in two cases:
  when it is itself out of service, and when only other brokers lead the requested topics. When a broker
  leaves, the remaining brokers close the idle connections of librdkafka's admin client, which makes
  that client refresh its metadata ([why](adr/0027-overload-and-stale-clients.md)).
- **Metadata** lists the fenced brokers if no unfenced broker has an address on the client's listener,
  because librdkafka forgets every address when it gets an empty list.
- **Metadata, DescribeTopicPartitions, DescribeConfigs** wait up to five seconds if the broker is still
  creating the logs of a requested topic. As with Kafka, a broker whose metadata does not have the topic
  yet reports the topic as unknown.
- **Produce** recognises [late retries](exactly-once.md#retries-and-sequences) of a producer's last ten
  batches, and of batches that an earlier leader stored. Kafka recognises only the last five.
- **ListOffsets, Fetch**: if a client that is not a broker sends a replica id, ListOffsets treats the
  client as a consumer, and Fetch refuses the request.
- **AlterReplicaLogDirs** chooses the directory of a replica that the broker does not have yet. Moving
  an existing replica fails with INVALID_REQUEST, and the broker logs the reason. On a broker with
  several directories, a reassigned replica waits two seconds for this request before it starts
  fetching.
- **AddOffsetsToTxn**: between this request and EndTxn, a librdkafka client may be waiting for a dead
  group coordinator. To wake the client, the broker repeatedly closes its idle connection
  ([why](adr/0019-a-silent-client-is-woken.md)).
- **EndTxn**: the Java client gets PRODUCER_FENCED for a commit after its
  [transaction has timed out](exactly-once.md#a-transaction-times-out). Kafka Streams recovers from that
  error.
- **ConsumerGroupHeartbeat**: a member that is still applying an assignment may omit a newly assigned
  partition from the owned partitions in its heartbeat. The coordinator does not count that partition as
  revoked ([why](adr/0047-a-partition-is-acknowledged-before-it-is-released.md)).
- **StreamsGroupHeartbeat** follows the same rule for tasks, and sends an assignment again if the member's
  report differs from it. DescribeGroups and LeaveGroup also work on a
  [streams group](streams-groups.md) ([why](adr/0064-streams-groups.md)).
- **UpdateFeatures** supports the features `kuorum.version`, `transaction.version`, `share.version`,
  `streams.version` and `metadata.version`. [Upgrading](upgrading.md) lists their levels.
- **ShareFetch** responses for a [share group with `share.ordering=key`](queues.md) contain only the
  acquired records, and are not compressed.
- **Share state** requests (API keys 83–87) are sent between nodes. Kuorum's own tagged fields, numbered
  from 19317, carry extra state, such as which member holds a record of an ordered share group.
- **DeleteTopics** requests from the `kuorum` command have one of Kuorum's own tagged fields. With that
  field, an archived topic is deleted only if a final backup, called a [restore
  point](archive.md#restore-points), can be written.
- **Fetch** responses to followers have Kuorum's own tagged fields. These fields carry the offset below
  which [tombstones may have been removed](replication.md#the-same-history), and [limit the rate of a
  follower that is catching up](adr/0050-background-work-runs-in-periods.md). With further fields,
  followers and leaders turn a connection into a [stream](internals/replication.md#streaming).
- **DescribeLogDirs** never reports a directory as cordoned.
- **UnregisterBroker** succeeds only for a broker that is stopped and holds no replica.
- **AddRaftVoter, RemoveRaftVoter** go to a broker (`--bootstrap-server`), because controllers do not
  speak this protocol. A removal that would cost the [quorum](quorum.md) its majority fails with
  INVALID_REQUEST.
- **DescribeAcls, CreateAcls, DeleteAcls** fail with SECURITY_DISABLED unless `authorizer.class.name`
  is set.
- **SaslHandshake, SaslAuthenticate** support SCRAM, PLAIN, OAUTHBEARER and GSSAPI.
- **Delegation token** requests fail as on a Kafka broker that has them disabled.

In a client's id and software name, invalid UTF-8 is replaced. In the name of a topic or a setting,
invalid UTF-8 is an error.

| key | API | advertised | served | flexible | needs |
|--:|--|--|--|--:|--|
";

const COMPRESSION: &str = "
## Compression
Batches may be compressed with gzip, snappy, lz4 or zstd; zstd needs Produce version 7 or later. A
broker accepts the encodings that librdkafka, the Java client and franz-go can all read. A batch that
one of these clients cannot read would block that client's consumers permanently. The broker therefore
refuses other encodings with INVALID_RECORD (87), and gives the reason:

| codec | accepted | refused |
|--|--|--|
| gzip | one member, with any header | a name or a comment of 512 bytes and more, reserved flags, several members, a zlib header |
| snappy | a bare block, or blocks in the Java library's framing | several framings one after the other, the framing of `.sz` files |
| lz4 | one frame of independent blocks, with or without checksums and content size | linked or empty blocks, a dictionary id, reserved bits, skippable and legacy frames, several frames |
| zstd | one frame or several, skippable ones too | a window of more than 128 MiB, a dictionary |

Truncated data and trailing bytes are refused with every codec. A batch may decompress to 64 times its
compressed size, but this limit is at least 256 MiB and at most 1 GiB. A larger batch gets
MESSAGE_TOO_LARGE (10).

With `compression.type=producer`, batches are stored as they were sent. With any other value, the
leader recompresses batches that use a different codec. `max.message.bytes` then applies both before
and after recompression.
";

const DIFFERENCES: &str = "
## Differences from Kafka
Tests compare Kuorum's responses field by field with those of Apache Kafka 4.4. The table lists the
differences that an application may notice. [The full list](../chaos-tests/parity/intended.md) adds rare
and invalid requests, and gives the reason for each difference.

| Request | In Kuorum |
|--|--|
| Metadata | If the request creates a topic automatically, the response waits until the topic exists. |
| Produce, AddPartitionsToTxn, EndTxn | [Errors around retries](exactly-once.md#retries-and-sequences) differ from Kafka's wherever Kafka's error would make a common client lose or repeat records. A producer that another instance has replaced always stays fenced. |
| Fetch | Consumers [see gaps](storage.md#reading-a-compacted-log) instead of empty batches. A follower serves only consumers of its own rack. |
| ListOffsets | The highest timestamp is sought only among readable records. |
| DescribeGroups | A KIP-848 group is described, whereas Kafka reports such a group as dead. |
| ConsumerGroupHeartbeat | A static member may join again under its own member id. |
| DescribeShareGroupOffsets | The start offset is current. Kafka's start offset lags by one acknowledgement. |
| DescribeConfigs | Kuorum's own settings are listed too. |
| AddPartitionsToTxn | Clients may send versions 4 and 5, with the permissions of version 3. Kafka requires ClusterAction for those versions. |
| AlterConfigs | A default for topics cannot be set for one broker. `num.partitions` and other defaults can change without a restart, and [stay when a request omits them](operations.md#replacing-the-defaults). |
| DescribeQuorum | Every broker is listed as an observer, even if a controller has the same id. |
| Logins | A token's scopes are not read, and ES512 is refused. [Some certificates](security.md#which-certificates-are-accepted) are treated differently. |

### Special values
Values such as -1 and 0 in settings and requests mean what they do in Kafka, except for these:

| Value | In Kafka | In Kuorum |
|--|--|--|
| A timeout of 0 or less in Produce with `acks=all` | The write times out if it needs a follower. | The write waits up to 5 s, because even a single replica waits for a flush. |
| A timeout of 0 or less in a request that goes to the controller, such as CreateTopics | The request times out at once. | The request waits up to 1 s. No such request waits longer than 60 s. |
| A negative size limit in Fetch | It causes an internal error. | It is treated as 0, so only the first batch is returned. |
| InitProducerId without a transactional id, and -1 for only one of producer id and epoch | It is refused. | The producer id and the epoch are both ignored. |
| Replica id -2 in Fetch and ListOffsets | Any replica answers, for debugging. | The request is treated as a consumer's. |
| A current leader epoch below -1 in ListOffsets | The request fails as fenced. | The epoch is not checked, as with -1. |
| `log.retention.ms`, `.minutes` or `.hours` of 0 | It is refused. | It means the same as a topic's `retention.ms=0`. |
| `retention.bytes=0` | Every segment is deleted. | The active segment stays, [unless its disk is low on space](storage.md#retention). |
| `log.cleaner.io.max.bytes.per.second=0` | Compaction stalls. | There is no limit. |
| `max.connections=0` | Only the inter-broker listener accepts connections. | The limit applies to every listener, including the inter-broker listener. Set `listener.name.<name>.max.connections` instead. |
| `max.connections.per.ip=0`, set at runtime | `max.connections.per.ip.overrides` must be set, in the file or at runtime. | The overrides must be set at runtime too. |
| `sasl.server.max.receive.size=-1` | There is no limit. | It is refused, so that a client that has not logged in cannot exhaust the memory. |
| 0 or a negative number to which Kafka's documentation gives no meaning, such as `replica.lag.time.max.ms=-1` | Some settings have no range. | It is refused if it is outside [the setting's range](configuration.md). |
";

fn page() -> String {
    let mut rows: Vec<_> = TABLE.iter().collect();
    rows.sort_by_key(|row| row.api.key());
    let mut page = INTRODUCTION.to_owned();
    for row in rows {
        let api = row.api;
        let (advertised, read) = (api.advertised(), api.versions());
        writeln!(
            page,
            "| {} | {} | {}–{} | {}–{} | {} | {} |",
            api.key(),
            api.name(),
            advertised.start(),
            advertised.end(),
            read.start(),
            read.end(),
            api.flexible_from(),
            needs(&row.needs),
        )
        .expect("a string takes everything");
    }
    page.push_str(DIFFERENCES);
    page.push_str(COMPRESSION);
    page
}

fn needs(needs: &Needs) -> String {
    let operation = format!("{:?}", needs.operation);
    match needs.resource {
        ResourceKind::Nothing => "–".to_owned(),
        ResourceKind::Cluster => format!("{operation} on the cluster"),
        ResourceKind::Topics => format!("{operation} on each topic"),
        ResourceKind::Configs => format!("{operation} on each resource"),
        ResourceKind::Groups => format!("{operation} on each group"),
        ResourceKind::TransactionalIds => format!("{operation} on each transactional id"),
    }
}

#[test]
fn the_page_is_the_table() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/protocol.md");
    let page = page();
    if std::env::var_os("KUORUM_UPDATE").is_some() {
        fs::write(&path, &page).expect("written");
    }
    let written = fs::read_to_string(&path).unwrap_or_default();
    assert!(
        written == page,
        "docs/protocol.md is not the API table any more; KUORUM_UPDATE=1 cargo test --test protocol_page"
    );
}
