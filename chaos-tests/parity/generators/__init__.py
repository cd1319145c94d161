"""Turns a seed into a sequence of steps."""

from generators import cluster, groups, logs, settings, topics, transactions
from generators.script import Script
from step import Step

# A seed's remainder chooses its scenario.
SCENARIOS = (
    topics.topics,
    logs.plain_log,
    groups.classic_group,
    groups.consumer_group,
    transactions.transactions,
    settings.settings,
    groups.offsets_without_members,
    groups.mixed_group,
    transactions.transactions_with_group,
    logs.compacted_log,
    cluster.cluster,
    transactions.timeouts,
    groups.consumer_group,
)


def sequence(seed: int) -> list[Step]:
    script = Script(seed)
    SCENARIOS[seed % len(SCENARIOS)](script)
    return script.steps
