// The fields of the admin API's responses that the page reads. /api/v1/openapi.json describes them.

declare namespace Api {
  type Known = number | null

  interface Gaps {
    unreachable_brokers?: number[]
    missing_partitions?: number[]
    filtered?: boolean
  }
  interface List<T> extends Gaps {
    items: T[]
    next_page_token?: string | null
  }

  interface Session {
    principal: string
    mechanism: string
    authorizer: string
    csrf_token: string | null
    read_only?: boolean
  }

  interface Reason {
    code: string
    count: number
    sample: string[]
    cause: string
    cure: string
  }
  interface Health {
    healthy: boolean
    reasons: Reason[]
    notes: { code: string; count: number; sample: string[]; meaning: string }[]
  }

  interface Broker {
    id: number
    state: string
    silent_ms?: number
    draining: boolean
    decommissioning?: boolean
    rack: string | null
    listeners: { name: string; host: string; port: number; security_protocol: string }[]
    version: string
    leaders: number
    replicas: number
    in_sync: number
  }
  interface Voter {
    id: number
    role: string
    reachable?: boolean
    address: string
    lag: Known
  }
  interface Quorum {
    cluster_id: string
    leader: Known
    controller_epoch: number
    voters: Voter[]
  }
  interface Scrub {
    progress: number | null
    last_pass_ms: number | null
  }

  interface StopCheck {
    id: number
    roles: string[]
    safe: boolean
    caught_up: boolean
    obstacles: Reason[]
  }
  interface Client {
    broker: number
    listener: string
    address: string
    principal: string
    client_id: string
    software: string | null
    connections: number
    since_ms: number
  }

  interface MatrixTopic {
    name: string
    internal: boolean
    partitions: number[]
    leaders: Known[]
    leader_epochs: number[]
    replicas: number[][]
    isr: number[][]
  }
  interface Matrix extends Gaps {
    counts: Record<string, number>
    brokers: number[]
    offline_brokers: number[]
    topics: MatrixTopic[]
  }

  interface Rates {
    from_ms: number
    step_ms: number
    records_in: Known[]
    bytes_in: Known[]
    bytes_out: Known[]
  }
  interface Sizes extends Gaps {
    topics: { name: string; bytes: number; log_bytes: number; brokers: { id: number; bytes: number }[] }[]
    brokers: { id: number; bytes: number }[]
  }

  interface Event {
    id: number
    at_ms: number
    type: string
    topic: string | null
    partition: Known
    broker: Known
    cause: string
    message: string
    metadata_offset: number
    details: Record<string, any>
    actor?: { principal: string }
  }
  interface Events extends List<Event> {
    dropped_through: number
  }
  interface Failover {
    id: number
    broker: number
    cause: string
    planned: boolean
    unclean: boolean
    partition_count: number
    stopped_partitions: number
    last_write_ms: Known
    detected_ms: number
    elected_ms: Known
    first_write_ms: Known
    in_sync_ms: Known
    pause_ms: Known
  }
  interface UncleanElection {
    id: number
    at_ms: number
    topic: string
    partition: number
    leader: number
    leader_epoch: number
    cause: string
    lost_replicas: number[]
    awaited_replicas: number[]
    salvage: string[]
    salvage_failed: boolean
    diverged_offset: Known
    lost_end_offset: Known
    lost_epoch: Known
    lost_records: Known
  }

  interface Topic {
    name: string
    partitions: number
    replication_factor: number
    internal: boolean
    mirror?: string | null
    survives?: string
    leaderless: number
    under_replicated: number
    under_min_isr: number
    reassigning: number
  }
  interface Replica {
    broker: number
    state: string
    leo: Known
    lag: Known
    caught_up_ms_ago: Known
  }
  interface Partition extends Gaps {
    partition: number
    leader: Known
    leader_epoch: number
    replicas: number[]
    isr: number[]
    unclean_heir?: number
    log_start_offset: Known
    high_watermark: Known
    last_stable_offset: Known
    replica_states: Replica[]
  }
  interface Epoch {
    epoch: number
    leader: Known
    start_offset: Known
    end_offset: Known
    since_ms: Known
    cause: string | null
    unclean: boolean | null
  }
  interface Truncation {
    partition: number
    log_start_offset: Known
    new_log_start_offset: Known
    error: string | null
  }
  interface Config {
    name: string
    value: string | null
    source: string
    read_only: boolean
    doc: string
  }

  interface RetentionPreview {
    topics: number
    records: number
    bytes: number
    total_bytes: number
    unknown_partitions: number
    compacted_topics: number
  }

  interface Data {
    size: number
    text?: string
    hex?: string
    truncated?: boolean
  }
  interface LogRecord {
    partition: number
    offset: number
    timestamp: number
    leader_epoch: number
    transaction?: string | null
    key: Data | null
    value: Data | null
    headers: { name: string; value: Data | null }[]
    header_count: number
  }

  interface Records extends List<LogRecord> {
    scanned_records: number
    skipped_batches: number
  }

  interface Group {
    name: string
    state: string
    type: string | null
    coordinator: Known
    members: number
    generation: number
    lag: Known
    lag_estimated: boolean
    lag_ms: Known
    unknown_partitions: number
    last_commit_ms: Known
    stuck: string | null
  }
  interface GroupDetail extends Group, Gaps {
    member_details: {
      member_id: string
      instance_id: string | null
      client_id: string
      client_host: string
      assignment: { topic: string; partitions: number[] }[] | null
    }[]
    partitions: {
      topic: string
      partition: number
      committed_offset: Known
      end_offset: Known
      lag: Known
      lag_ms: Known
      past_end: boolean
      member_id: string | null
    }[]
  }
  interface OffsetReset {
    topic: string
    partition: number
    committed_offset: Known
    new_offset: Known
    lag: Known
    remark: string | null
  }

  interface Transaction {
    id: string
    state: string
    producer_id: number
    timeout_ms: number
    open_ms: Known
    partitions: number
    updated_at_ms: number
  }
  interface HangingTransaction {
    topic: string
    partition: number
    start_offset: number
    idle_ms: number
    transactional_id: string | null
    cause: string
  }

  interface SalvageItem extends Gaps {
    id: string
    topic: string
    partition: number
    first_offset: number
    end_offset: number
    records: number
    bytes: number
    complete: boolean
    damage: string | null
    cause: Known
    reason: string
    created_at: number
    first_timestamp: Known
    last_timestamp: Known
    brokers: number[]
    replays: { target: string; state: string; replayed: number; finished_at: Known }[]
  }
  interface SalvageRecord {
    offset: number
    leader_epoch: number
    timestamp: number
    key: string | null
    key_hex?: string
    value: string | null
    value_hex?: string
    headers: { name: string; value: string | null; value_hex?: string }[]
  }

  interface User {
    name: string
    credentials: { mechanism: string }[]
  }
  interface Acl {
    principal: string
    resource_type: string
    resource_name: string
    pattern_type: string
    operation: string
    permission: string
    host: string
  }

  interface Move {
    topic: string
    partition: number
    goal: string
    state: string
    adding: number[]
    removing: number[]
    size_bytes: Known
    bytes_remaining: Known
  }
  interface Balancer extends Gaps {
    mode: string
    replace_after_ms: number
    throttle: Known
    queued: number
    moves: Move[]
    blockers: { code: string; message: string }[]
    brokers: { id: number; state: string; out_ms: Known; replicas: number; used_bytes: Known; available_bytes: Known }[]
  }

  interface MirrorProblem {
    code: string
    message: string
  }
  interface Mirror {
    name: string
    state: string
    addresses: string[]
    source_cluster_id: string
    topics: string[]
    groups: string[]
    acls: boolean
    own_retention: boolean
    throttle: number
    topic_count: number
    partition_count: number
    lag_records: Known
    lag_ms: Known
    source_reached_at_ms: Known
    offsets_copied_at_ms: Known
    problems: MirrorProblem[]
  }
  interface MirroredPartition {
    partition: number
    state: string
    last_mirrored_offset: Known
    lag_records: Known
    lag_ms: Known
    stop_reason: string | null
    aborted_transactions: { producer_id: number; first_offset: number }[]
  }
  interface MirroredTopic {
    name: string
    switched_at_ms: Known
    partitions: MirroredPartition[]
  }
  interface MirrorDetail extends Mirror, Gaps {
    mirrored_topics: MirroredTopic[]
  }
  interface MirrorSwitch {
    complete: boolean
    blockers: MirrorProblem[]
    topics: MirroredTopic[]
  }
}
