"""The super user manages ACLs, SCRAM credentials and quotas."""

from enum import IntEnum

import sasl
from codec import Message
from generators.script import Script

ANY = 1
TOPIC, GROUP, CLUSTER, TRANSACTIONAL_ID, TOKEN, USER = range(2, 8)
MATCH, LITERAL, PREFIXED = 2, 3, 4
DENY, ALLOW = 2, 3
MECHANISMS = {1: "SCRAM-SHA-256", 2: "SCRAM-SHA-512"}


class Operation(IntEnum):
    ALL = 2
    READ = 3
    WRITE = 4
    CREATE = 5
    DELETE = 6
    ALTER = 7
    DESCRIBE = 8
    CLUSTER_ACTION = 9
    DESCRIBE_CONFIGS = 10
    ALTER_CONFIGS = 11
    IDEMPOTENT_WRITE = 12


def credential(name: str, mechanism: int = 1) -> Message:
    return {
        "Name": name,
        "Mechanism": mechanism,
        "Iterations": sasl.ITERATIONS,
        "Salt": sasl.SALT,
        "SaltedPassword": {"Salted": sasl.PASSWORD, "Mechanism": MECHANISMS[mechanism]},
    }


def acl(kind: int, operation: int, permission: int = ALLOW, name: str = "") -> Message:
    """A rule for `@user` on `name`, or else on all of this sequence's resources of that kind."""
    return {
        "ResourceType": kind,
        "ResourceName": "kafka-cluster" if kind == CLUSTER else name or "@",
        "ResourcePatternType": LITERAL if name or kind == CLUSTER else PREFIXED,
        "Principal": "User:@user",
        "Host": "*",
        "Operation": int(operation),
        "PermissionType": permission,
    }


def acl_filter(**fields: object) -> Message:
    """Selects among the rules of `@user`: other sequences have rules too."""
    return {
        "ResourceTypeFilter": ANY,
        "ResourceNameFilter": None,
        "PatternTypeFilter": ANY,
        "PrincipalFilter": "User:@user",
        "HostFilter": None,
        "Operation": ANY,
        "PermissionType": ANY,
    } | fields


def acls(s: Script) -> None:
    read = acl(TOPIC, Operation.READ, name="@t0")
    valid = [
        read,
        read | {"ResourceName": "*"},
        read | {"Host": "127.0.0.1"},
        acl(TOPIC, Operation.WRITE, DENY),
        acl(GROUP, Operation.ALL),
        acl(CLUSTER, Operation.DESCRIBE),
        acl(TRANSACTIONAL_ID, Operation.WRITE, name="@x"),
    ]
    s.add("CreateAcls", Creations=valid)
    s.add("CreateAcls", Creations=[read, read])
    s.add("CreateAcls", Creations=[])
    doubtful: tuple[Message, ...] = (
        {"ResourceName": ""}, {"ResourceName": "@with space"}, {"ResourceType": CLUSTER},
        {"ResourceType": TOKEN}, {"ResourceType": USER}, {"Principal": "@user"}, {"Principal": ""},
        {"Principal": "Group:@user"}, {"Host": "127.0.0.0/8"}, {"Host": "127.0.0.0/33"},
        {"Host": "::1"}, {"Host": ""}, {"Operation": int(Operation.CLUSTER_ACTION)},
        {"ResourceName": "*", "ResourcePatternType": PREFIXED}, {"ResourceType": ANY},
        {"ResourceType": 0}, {"ResourcePatternType": MATCH}, {"Operation": ANY}, {"Operation": 99},
        {"PermissionType": ANY},
    )  # fmt: skip
    for change in doubtful:
        s.add("CreateAcls", low=3 * (change.get("ResourceType") == USER), Creations=[read | change])
    filters = [
        acl_filter(ResourceTypeFilter=TOPIC, ResourceNameFilter="@t0", PatternTypeFilter=pattern)
        for pattern in (LITERAL, PREFIXED, ANY, MATCH)
    ] + [
        acl_filter(ResourceNameFilter=""),
        acl_filter(HostFilter="*", PermissionType=DENY),
        acl_filter(Operation=int(Operation.DESCRIBE)),
        acl_filter(PrincipalFilter="User:@unknown"),
        acl_filter(ResourceTypeFilter=0),
        acl_filter(Operation=99),
        acl_filter(),
    ]
    for query in filters:
        s.add("DescribeAcls", **query)
    s.add("DeleteAcls", Filters=[])
    s.add("DeleteAcls", Filters=[acl_filter(ResourceTypeFilter=GROUP)] * 2)
    for query in filters:
        s.add("DeleteAcls", Filters=[query])
    s.add("DescribeAcls", **acl_filter())


def credentials(s: Script) -> None:
    def alter(*upsertions: Message, deletions: tuple[Message, ...] = ()) -> None:
        s.add("AlterUserScramCredentials", Upsertions=[*upsertions], Deletions=[*deletions])
        s.add("DescribeUserScramCredentials", Users=s.pick(None, []))

    a, b = credential("@a"), credential("@b")
    alter()
    alter(a, b)
    alter(credential("@a", 2) | {"Iterations": 8192})
    for names in (["@a"], ["@a", "@unknown"], ["@a", "@a", "@b"], [""]):
        s.add("DescribeUserScramCredentials", Users=[{"Name": name} for name in names])
    doubtful: tuple[Message, ...] = (
        {"Name": ""}, {"Name": "@a,b=c é"}, {"Mechanism": 0}, {"Mechanism": 3},
        {"Iterations": 4095}, {"Iterations": 16384}, {"Iterations": 16385}, {"Iterations": -1},
    )  # fmt: skip
    for change in doubtful:
        alter(credential("@c") | change, b)
    alter(credential("@d"), credential("@d"))
    alter(credential("@d"), credential("@d", 2))
    alter(a, deletions=(a,))
    for deleted in (b | {"Mechanism": 2}, b | {"Mechanism": 0}, b | {"Name": ""}, b, b, a):
        alter(deletions=({"Name": deleted["Name"], "Mechanism": deleted["Mechanism"]},))


def quota(entity: dict[str, str | None], key: str, value: float | None) -> Message:
    return {
        "Entity": [{"EntityType": kind, "EntityName": name} for kind, name in entity.items()],
        "Ops": [{"Key": key, "Value": value or 0.0, "Remove": value is None}],
    }


def quotas(s: Script) -> None:
    def describe(*components: tuple[str, int, str | None]) -> None:
        fields = [{"EntityType": k, "MatchType": m, "Match": name} for k, m, name in components]
        for strict in (False, True):
            s.add("DescribeClientQuotas", Components=fields, Strict=strict)

    exact, default, specified = range(3)
    rate, user = "producer_byte_rate", quota({"user": "@a"}, "producer_byte_rate", 1e6)
    entries = [
        user,
        quota({"user": "@a", "client-id": "@c"}, "consumer_byte_rate", 2e6),
        quota({"user": "@a", "client-id": None}, "request_percentage", 12.5),
        quota({"client-id": "@c"}, "controller_mutation_rate", 0.5),
    ]
    s.add("AlterClientQuotas", Entries=entries)
    describe(("user", exact, "@a"))
    describe(("client-id", exact, "@c"))
    describe(("user", exact, "@unknown"))
    for match in (default, specified, exact, 3):
        describe(("user", exact, "@a"), ("client-id", match, None))
    describe(("user", exact, "@a"), ("user", exact, "@b"))
    describe(("user", exact, "@a"), ("ip", default, None))
    describe(("user", default, "@a"))
    describe(("made-up", exact, "@a"))
    describe(("", exact, "@a"))
    # Defaults and addresses would affect the sequences that run beside this one.
    doubtful = (
        *([quota({"user": "@a"}, rate, value)] for value in (0.0, -1.0, 1.5, 1e19)),
        *([quota({kind: None}, rate, 1e6)] for kind in ("user", "client-id", "ip", "made-up")),
        *([quota({"ip": "127.0.0.9"}, "connection_creation_rate", v)] for v in (5.0, 0.5, 3e9)),
        [quota({"user": "@a"}, "connection_creation_rate", 5.0)],
        [quota({"user": "@a", "ip": "127.0.0.9"}, rate, 1e6)],
        [quota({"user": "@a"}, "made.up", 1.0)],
        [quota({"user": "@a"}, "made.up", None)],
        [quota({"user": ""}, rate, 1e6)],
        [quota({}, rate, 1e6)],
        [user | {"Ops": user["Ops"] * 2}],
        [user | {"Ops": []}],
        [user, user],
        [],
    )
    for changes in doubtful:
        s.add("AlterClientQuotas", Entries=changes, ValidateOnly=True)
    for _ in range(2):
        s.add("AlterClientQuotas", Entries=[quota({"user": "@a"}, rate, None)])
        describe(("user", exact, "@a"))
