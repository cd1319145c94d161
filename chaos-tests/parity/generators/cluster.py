"""Requests about the cluster as a whole. None of them may change it."""

from functools import partial

from generators.script import Script
from step import Step


def cluster(s: Script) -> None:
    actions = (
        (2, api_versions), (2, describe), (2, quorum), (4, features), (1, unregister), (2, acls),
        (2, sasl), (2, tokens), (1, credentials), (2, quotas), (1, old_produce),
    )  # fmt: skip
    s.repeat(30, *((weight, partial(action, s)) for weight, action in actions))


def api_versions(s: Script) -> None:
    name = s.usually("librdkafka", "", "with space")
    s.add("ApiVersions", ClientSoftwareName=name, ClientSoftwareVersion=s.usually("2.1-rc.1", ""))
    s.add("DescribeCluster", "c0")
    s.add(
        "ApiVersions",
        low=5,
        procedure="error only",
        ClientSoftwareName=name,
        ClientSoftwareVersion="1",
        ClusterId=s.pick("$c0.id", "$c0.id", "another", None),
        NodeId=s.pick(1, 1, 7, -1),
    )


def describe(s: Script) -> None:
    s.add(
        "DescribeCluster",
        IncludeClusterAuthorizedOperations=s.chance(0.5),
        EndpointType=s.usually(1, 0, 2),
        IncludeFencedBrokers=s.chance(0.5),
    )


def quorum(s: Script) -> None:
    topic = {
        "TopicName": s.usually("__cluster_metadata", "@unknown"),
        "Partitions": [{"PartitionIndex": s.usually(0, 1)}],
    }
    s.add("DescribeQuorum", Topics=s.usually([topic], []))


def features(s: Script) -> None:
    if s.chance(0.3):
        # Version 0 cannot merely validate.
        s.add("UpdateFeatures", FeatureUpdates=[{"Feature": "made.up", "MaxVersionLevel": 1}])
        return
    update = {
        "Feature": s.usually("transaction.version", "made.up", ""),
        "MaxVersionLevel": s.pick(-1, 0, 1, 2, 3),
        "UpgradeType": s.usually(s.pick(1, 2, 3), 0),
    }
    s.add("UpdateFeatures", low=1, FeatureUpdates=[update] * s.usually(1, 0, 2), ValidateOnly=True)


def unregister(s: Script) -> None:
    s.add("UnregisterBroker", BrokerId=s.pick(7, -1))
    # These name another cluster, because all sequences share the one quorum.
    s.add("AddRaftVoter", ClusterId="another", VoterId=7, TimeoutMs=1000)
    s.add("RemoveRaftVoter", ClusterId="another", VoterId=7)


def acls(s: Script) -> None:
    rule = {"Operation": 3, "PermissionType": 3}
    query = rule | {"ResourceTypeFilter": 2, "ResourceNameFilter": s.pick(None, "@t0")}
    acl = rule | {"ResourceType": 2, "ResourceName": "@t0", "Principal": "User:a", "Host": "*"}
    api, body = s.pick(
        ("DescribeAcls", query),
        ("CreateAcls", {"Creations": [acl] * s.pick(1, 2)}),
        ("DeleteAcls", {"Filters": [query] * s.pick(1, 2)}),
    )
    s.add(api, **body)


def sasl(s: Script) -> None:
    """What a client that is set up for SASL sends to a listener without it."""
    if s.chance(0.5):
        s.add("SaslHandshake", Mechanism=s.pick("PLAIN", ""))
    else:
        s.add("SaslAuthenticate", AuthBytes="")


def tokens(s: Script) -> None:
    user = {"PrincipalType": "User", "PrincipalName": "a"}
    owner = {"OwnerPrincipalType": "User", "OwnerPrincipalName": s.pick(None, "", "a")}
    api, body = s.pick(
        ("CreateDelegationToken", owner | {"Renewers": [user], "MaxLifetimeMs": -1}),
        ("RenewDelegationToken", {"Hmac": "made-up", "RenewPeriodMs": -1}),
        ("ExpireDelegationToken", {"Hmac": "made-up", "ExpiryTimePeriodMs": -1}),
        ("DescribeDelegationToken", {"Owners": s.pick(None, [user])}),
    )
    s.add(api, **body)


def credentials(s: Script) -> None:
    user = {"Name": "@user", "Mechanism": 1}
    if s.chance(0.5):
        s.add("DescribeUserScramCredentials", Users=s.pick(None, [], [user], [user, user]))
    else:
        s.add("AlterUserScramCredentials", Deletions=[user])


def quotas(s: Script) -> None:
    kind = s.pick("user", "client-id")
    if s.chance(0.5):
        components = s.pick([], [{"EntityType": kind, "MatchType": 0, "Match": "@name"}])
        s.add("DescribeClientQuotas", Components=components, Strict=s.chance(0.5))
    else:
        change = {"Key": "producer_byte_rate", "Value": 1024.0, "Remove": s.chance(0.5)}
        entry = {"Entity": [{"EntityType": kind, "EntityName": "@name"}], "Ops": [change]}
        s.add("AlterClientQuotas", Entries=[entry], ValidateOnly=True)


def old_produce(s: Script) -> None:
    """Both servers advertise versions 0 to 2 for old clients' sake, and serve none of them."""
    s.steps.append(Step("Produce", s.pick(0, 1, 2), {"Acks": 1, "TopicData": []}, user=s.user))
