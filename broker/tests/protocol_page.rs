//! Checks that `docs/protocol.md` matches the API table. `KUORUM_UPDATE=1 cargo test -p
//! kuorum-broker --test protocol_page` regenerates it.

use std::fmt::Write as _;
use std::fs;
use std::path::Path;

use kuorum_broker::api::authorizer::{Needs, ResourceKind};
use kuorum_broker::api::handlers::TABLE;

const INTRODUCTION: &str = "\
# The protocol

What a broker serves, as its ApiVersions says it. This page is made from the API table in `broker/src/api/handlers/mod.rs`;
a test compares the two.

*Advertised* is what a client is told; *read* is what is answered. They differ where old clients switch a feature on only
when the range contains a certain low version: such a version is advertised, and closes the connection when it is used.
From the version under *flexible* on, lengths are compact and structs may carry tagged fields (KIP-482). *Needs* is the first
permission that the authorizer checks; [security.md](security.md) lists all of them.

A request that cannot be understood (an API not in the table, a version not read, a body too short or too long) closes the
connection without an answer, as clients of Kafka expect. Only ApiVersions always answers: with UNSUPPORTED_VERSION and
the versions it knows. Earlier requests are still answered first, as they are when a client shuts down its sending side.

Some requests have an answer of their own here:

- **Metadata, DescribeCluster**: the broker that answers names itself as the controller, unless only others lead the
  requested topics. Any broker passes on what a controller must decide.
  A broker that is not in service names one that is. When a broker leaves, the others close the idle
  connections of librdkafka's admin client, so that it asks again ([why](adr/0027-overload-and-stale-clients.md)).
- **ListOffsets**: whoever is not a broker is answered as a consumer, whatever replica he says he is. Fetch refuses him.
- **AlterReplicaLogDirs** says where a replica is to be made. A replica that is there stays in its directory: the answer is
  INVALID_REQUEST, and the broker's log gives the reason. On a broker with several directories, a replica that a reassignment
  brings waits two seconds for this request before it fetches.
- **AddOffsetsToTxn**: a client that is silent for a second between this request and EndTxn has its connection closed. It
  may be waiting for a coordinator that is dead ([why](adr/0019-a-silent-client-is-woken.md)).
- **UpdateFeatures**: `transaction.version` can be 0 to 2, and new clusters begin with 2. Of `metadata.version` this version
  knows one level. `kuorum.version` is 0 to 3 and cannot be lowered. There is no other feature.
- **UnregisterBroker** forgets a broker that is stopped and holds no replica. Any other is refused.
- **AddRaftVoter, RemoveRaftVoter** go to a broker (`--bootstrap-server`), because controllers do not speak this protocol.
  A removal that would cost the [quorum](quorum.md) its majority is refused with INVALID_REQUEST.
- **DescribeAcls, CreateAcls, DeleteAcls**: SECURITY_DISABLED unless `authorizer.class.name` is set.
- **SaslHandshake, SaslAuthenticate**: SCRAM, PLAIN and OAUTHBEARER, but not GSSAPI. **Delegation tokens** are refused as by
  a Kafka broker that has them disabled.

A client's name for itself and for its software may hold any bytes: those that are not UTF-8 are replaced. In the name of
a topic or of a setting they are an error.

| key | API | advertised | read | flexible | needs |
|--:|--|--|--|--:|--|
";

const COMPRESSION: &str = "
## Compression
Batches may be compressed with gzip, snappy, lz4 or zstd (from version 7 of Produce on). What librdkafka, the Java client and
franz-go all read is taken. What one of them cannot read is refused with INVALID_RECORD (87) and the reason, because it would stop
that client's consumers for good:

| codec | taken | refused |
|--|--|--|
| gzip | one member, with any header | a name or a comment of 512 bytes and more, reserved flags, several members, a zlib header |
| snappy | a bare block, or blocks in the Java library's framing | several framings one after the other, the framing of `.sz` files |
| lz4 | one frame of independent blocks, with or without checksums and content size | linked or empty blocks, a dictionary id, reserved bits, skippable and legacy frames, several frames |
| zstd | one frame or several, skippable ones too | a window of more than 128 MiB, a dictionary |

Bytes behind the compressed ones, and data that is cut off, are refused with every codec. A batch may decompress to 256 MiB, or to 64
times its size if that is more, and to 1 GiB at most; beyond that the answer is MESSAGE_TOO_LARGE (10).

A topic's `compression.type` says how its batches are kept. With `producer` they stay as they came. With any other value the leader
compresses a batch anew if it came with another codec. `max.message.bytes` then bounds the batch as it came and as it is kept.
";

const DIFFERENCES: &str = concat!(
    "
## Differences from Kafka
[`make parity`](../chaos-tests/parity/README.md) sends the same requests to Kuorum and to Apache Kafka
4.4, and fails on any difference in the responses that is not in this table. `*` stands for any text.

",
    include_str!("../../chaos-tests/parity/intended.md")
);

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
        "docs/protocol.md is not the API table any more; KUORUM_UPDATE=1 cargo test -p kuorum-broker --test protocol_page"
    );
}
