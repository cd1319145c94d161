// Generated from /api/v1/openapi.json. Do not edit, but run:
// KUORUM_UPDATE=1 cargo test --lib page_types

// prettier-ignore
declare namespace Api {
  type Acl = {
    host?: string
    operation: string
    pattern_type?: string
    permission?: string
    principal: string
    resource_name: string
    resource_type: string
  }
  type AclChanges = {
    dry_run: boolean
    items: Array<Acl>
  }
  type AclCheck = {
    groups?: Array<string> | null
    host?: string | null
    operation: string
    principal?: string | null
    resource_name: string
    resource_type: string
  }
  type AclDecision = {
    acl?: Acl | null
    allowed: boolean
    enforced: boolean
    groups?: Array<string>
    host: string
    principal: string
    reason: string
  }
  type AclFilter = {
    host?: string | null
    operation?: string | null
    pattern_type?: string | null
    permission?: string | null
    principal?: string | null
    resource_name?: string | null
    resource_type?: string | null
  }
  type Actor = {
    address: string
    principal: string
  }
  type AddPartitions = {
    confirm?: string | null
    count: number
    dry_run?: boolean
  }
  type AddPartitionsReport = {
    dry_run: boolean
    keys_moved: number
    partitions_after: number
    partitions_before: number
    topic: string
  }
  type AddVoter = {
    address: string
    dry_run?: boolean
    id: number
  }
  type Annotation = {
    at_ms?: number | null
    broker?: number | null
    controller?: number | null
    text: string
    topic?: string | null
  }
  type ArchiveJob = {
    bytes: number
    finished: boolean
    id: string
    objects: number
    point?: string | null
    problem_count: number
    problems: Array<string>
  }
  type ArchiveSize = {
    at_ms: number
    bytes: number
    objects: number
  }
  type ArchiveSource = {
    prefix: string
    state: ArchiveSourceState
    url: string
  }
  type ArchiveSourceState = "needed" | "needed_by_points" | "unneeded"
  type ArchiveStatus = {
    chunk_bytes: number
    health: Health
    interval_ms: number
    last_verified?: ArchiveVerified | null
    newest_point?: string | null
    newest_point_age_ms?: number | null
    prefix?: string | null
    ready: boolean
    refilling_partitions?: number
    retention_ms: number
    size?: ArchiveSize | null
    sources: Array<ArchiveSource>
    tiered_partitions: number
    url?: string | null
    verification?: ArchiveJob | null
  }
  type ArchiveVerified = {
    at_ms: number
    point: string
    problem_count: number
  }
  type AssignedTopic = {
    partitions: Array<number>
    topic: string
  }
  type AuditEntry = {
    address?: string | null
    count: number
    event: string
    listener?: string | null
    mechanism?: string | null
    node: string
    operation?: string | null
    outcome: string
    principal?: string | null
    reason?: string | null
    request?: string | null
    resource_name?: string | null
    resource_type?: string | null
    time_ms: number
  }
  type AuditReport = {
    items: Array<AuditEntry>
    unreachable_brokers: Array<number>
    unreachable_controllers: Array<number>
  }
  type Balancer = {
    blockers: Array<BalancerBlocker>
    brokers: Array<BalancerBroker>
    filtered?: boolean
    mode: BalancerMode
    moves: Array<BalancerMove>
    queued: number
    replace_after_ms: number
    throttle: number
  }
  type BalancerBlocker = {
    broker?: number | null
    code: string
    message: string
    partitions: number
    sample: Array<string>
  }
  type BalancerBroker = {
    available_bytes?: number | null
    id: number
    out_ms?: number | null
    replicas: number
    state: string
    used_bytes?: number | null
  }
  type BalancerMode = "off" | "heal" | "balance"
  type BalancerMove = {
    adding: Array<number>
    bytes_remaining?: number | null
    goal: string
    partition: number
    removing: Array<number>
    replicas: Array<number>
    size_bytes?: number | null
    state: string
    topic: string
  }
  type BlockedRecord = {
    deliveries: number
    key?: string | null
    offset: number
    rejected: boolean
    retrying?: boolean
  }
  type Broker = {
    broker_epoch: number
    decommissioning?: boolean
    directories: Array<string>
    draining?: boolean
    former_rack?: string | null
    http: string
    id: number
    in_sync: number
    incarnation_id: string
    leaders: number
    listeners: Array<ListenerAddress>
    rack?: string | null
    replica_limit?: number | null
    replicas: number
    silent_ms?: number | null
    state: BrokerState
    version: string
  }
  type BrokerDisk = {
    available_bytes: number
    id: number
    used_bytes: number
  }
  type BrokerRates = RateSeries & {
    id: number
  }
  type BrokerSize = {
    bytes: number
    id: number
    replicas: number
  }
  type BrokerState = "active" | "draining" | "fenced" | "shutting_down"
  type CheckMirror = {
    acls?: boolean
    groups?: Array<string> | null
    source: MirrorSource
    topics?: Array<string> | null
  }
  type ClientCounts = {
    bytes_in: number
    bytes_out: number
    connections: number
    failed_requests: number
    requests: number
    throttled_ms: number
  }
  type ClientError = {
    at_ms: number
    error: string
    request: string
    topic?: string | null
  }
  type ClientRefusal = {
    at_ms: number
    count: number
    error: string
    message?: string | null
    request: string
    since_ms: number
    topic?: string | null
  }
  type ClientTotal = {
    addresses: Array<string>
    client_id?: string | null
    connections: number
    omitted_addresses?: number
    principal: string
    usage?: ClientUsage | null
  }
  type ClientUsage = {
    last_error?: ClientError | null
    per_minute: ClientCounts
    refusals?: Array<ClientRefusal>
    total: ClientCounts
  }
  type ConfigEntry = {
    default?: string | null
    doc?: string
    fallback?: string | null
    name: string
    read_only: boolean
    source: ConfigSource
    value?: string | null
  }
  type ConfigPatch = {
    dry_run?: boolean
    set?: { [key: string]: string }
    unset?: Array<string>
  }
  type ConfigReport = {
    items: Array<ConfigEntry>
    next_page_token?: string | null
    retention?: RetentionPreview | null
  }
  type ConfigSource = "topic" | "group" | "broker" | "cluster_default" | "broker_file" | "controller_file" | "default"
  type ConfirmRack = {
    broker: number
  }
  type ConnectedClient = {
    address: string
    broker: number
    client_id?: string | null
    connections: number
    listener: string
    principal: string
    since_ms: number
    software?: string | null
    usage?: ClientUsage | null
  }
  type ConnectedClients = {
    items: Array<ConnectedClient>
    omitted: number
    totals?: Array<ClientTotal>
    unreachable_brokers: Array<number>
  }
  type CreateAcls = {
    acls: Array<Acl>
    dry_run?: boolean
  }
  type CreateMirror = {
    acls?: boolean
    confirm?: string | null
    fail_back?: boolean
    groups?: Array<string>
    name: string
    own_retention?: boolean
    quotas?: boolean
    source: MirrorSource
    throttle?: number
    topics: Array<string>
  }
  type CreateSession = {
    password?: Password | null
    token?: Password | null
    username?: string | null
  }
  type CreateTopic = {
    configs?: { [key: string]: string }
    dry_run?: boolean
    name: string
    partitions?: number | null
    replication_factor?: number | null
  }
  type DecodedData = {
    format: SchemaFormat
    json: string
    name?: string | null
    schema_id?: number | null
    truncated?: boolean
  }
  type Decommission = {
    blockers: Array<BalancerBlocker>
    broker: number
    bytes: number
    filtered?: boolean
    moves: Array<BalancerMove>
    replicas: number
    state: DecommissionState
    stopped: boolean
  }
  type DecommissionState = "none" | "moving" | "done"
  type DeleteAcls = {
    dry_run?: boolean
    filters: Array<AclFilter>
  }
  type DifferenceKind = "missing" | "different" | "extra" | "source_gone" | "dropped_on_mirror" | "aborted_on_mirror" | "not_yet_copied" | "deleted_at_source" | "deleted_on_mirror" | "compacted_at_source" | "compacted_on_mirror"
  type ElectionOutcome = {
    elected: boolean
    error?: string | null
    leader?: number | null
    leader_epoch?: number | null
    loss?: Loss | null
    message?: string | null
    partition: number
    topic: string
  }
  type ElectionReport = {
    items: Array<ElectionOutcome>
  }
  type ElectionRequest = {
    confirm?: string | null
    partitions?: Array<TopicPartition> | null
    type: ElectionType
  }
  type ElectionType = "preferred" | "unclean"
  type Epoch = {
    cause?: string | null
    end_offset?: number | null
    epoch: number
    event_id?: number | null
    leader?: number | null
    since_ms?: number | null
    start_offset?: number | null
    unclean?: boolean | null
  }
  type EpochPage = {
    items: Array<Epoch>
    next_page_token?: string | null
    unreachable_brokers: Array<number>
  }
  type Event = {
    actor?: Actor | null
    at_ms: number
    broker?: number | null
    cause: string
    details: { [key: string]: any }
    id: number
    message: string
    metadata_offset: number
    partition?: number | null
    topic?: string | null
    topic_id?: string | null
    type: string
  }
  type EventPage = {
    dropped_through: number
    filtered?: boolean
    items: Array<Event>
    next_page_token?: string | null
  }
  type Failover = {
    broker: number
    cause: string
    detected_ms: number
    elected_ms?: number | null
    first_write_ms?: number | null
    id: number
    in_sync_ms?: number | null
    last_write_ms?: number | null
    partition_count: number
    partitions: Array<FailoverPartition>
    pause_ms?: number | null
    planned: boolean
    unclean: boolean
  }
  type FailoverPartition = {
    elected_ms?: number | null
    first_write_ms?: number | null
    in_sync_ms?: number | null
    kept_leader?: boolean
    last_write_ms?: number | null
    leader?: number | null
    leader_epoch: number
    partition: number
    pause?: WritePause | null
    topic: string
    unclean: boolean
  }
  type Feature = {
    level: number
    max_level: number
    name: string
  }
  type FeatureUpgrade = {
    dry_run?: boolean
    levels: { [key: string]: number }
  }
  type Features = {
    features: Array<Feature>
  }
  type FieldError = {
    detail: string
    pointer: string
  }
  type FindingSeverity = "blocker" | "warning" | "unchecked"
  type FollowGroups = {
    confirm?: string | null
    groups: Array<string>
  }
  type FullWindow = {
    head_offset: number
    records: number
  }
  type GiveUpRack = {
    dry_run?: boolean
  }
  type Group = {
    coordinator?: number | null
    generation: number
    lag?: number | null
    lag_estimated?: boolean
    lag_ms?: number | null
    last_commit_ms?: number | null
    members: number
    name: string
    protocol_type: string
    rebalances: number
    share?: ShareSummary | null
    state: string
    stuck?: string | null
    type?: string | null
    unknown_partitions: number
  }
  type GroupDetail = Group & {
    filtered?: boolean
    member_details: Array<GroupMember>
    omitted_partitions?: number
    partitions: Array<GroupPartition>
    protocol: string
    unreachable_brokers: Array<number>
  }
  type GroupLags = {
    filtered?: boolean
    items: Array<Group>
    missing_partitions: Array<number>
    total: number
    unreachable_brokers: Array<number>
  }
  type GroupMember = {
    assignment?: Array<AssignedTopic> | null
    client_host: string
    client_id: string
    instance_id?: string | null
    member_id: string
    type?: string | null
  }
  type GroupPage = {
    filtered?: boolean
    items: Array<Group>
    missing_partitions: Array<number>
    next_page_token?: string | null
    unreachable_brokers: Array<number>
  }
  type GroupPartition = {
    committed_at_ms?: number | null
    committed_offset?: number | null
    end_offset?: number | null
    expired_offsets?: number | null
    lag?: number | null
    lag_estimated?: boolean
    lag_ms?: number | null
    log_start_offset?: number | null
    member_id?: string | null
    metadata?: string | null
    offset_lag?: number | null
    partition: number
    past_end?: boolean
    share?: ShareProgress | null
    topic: string
    unsubscribed?: boolean
  }
  type HangingTransaction = {
    cause: string
    cure: string
    idle_ms: number
    partition: number
    producer_epoch: number
    producer_id: number
    start_offset: number
    topic: string
    transactional_id?: string | null
  }
  type HangingTransactions = {
    filtered?: boolean
    items: Array<HangingTransaction>
    missing_partitions: Array<number>
    unreachable_brokers: Array<number>
  }
  type Health = {
    filtered?: boolean
    healthy: boolean
    notes?: Array<HealthNote>
    reasons: Array<HealthReason>
  }
  type HealthNote = {
    caused_by?: string | null
    code: string
    count: number
    fault?: string | null
    meaning: string
    sample: Array<string>
    severity?: string | null
  }
  type HealthReason = {
    cause: string
    caused_by?: string | null
    code: string
    count: number
    cure: string
    fault?: string | null
    sample: Array<string>
    severity?: string | null
  }
  type ImportUsers = {
    credentials: Array<ImportedCredential>
    dry_run?: boolean
    replace?: boolean
  }
  type ImportedCredential = {
    iterations: number
    mechanism: string
    salt: Password
    server_key: Password
    stored_key: Password
    user: string
  }
  type Index = {
    name: string
    openapi: string
    page: string
    resources: Array<string>
    single_sign_on?: SingleSignOn | null
    version: string
  }
  type KafkaError = {
    code: number
    name: string
  }
  type KeysUnblocked = {
    group: string
    items: Array<UnblockedPartition>
  }
  type ListenerAddress = {
    host: string
    name: string
    port: number
    security_protocol: string
  }
  type LocalGroup = {
    name: string
    state: MirrorState
    switched_at_ms?: number | null
  }
  type Loss = {
    acknowledged?: number | null
    elected_end_offset?: number | null
    known_end_offset?: number | null
    known_high_watermark?: number | null
    known_ms_ago?: number | null
    records?: number | null
    summary: string
  }
  type LostPartitionsPlan = {
    as_of: number
    point: string
    topics: Array<RestoredTopic>
    warnings: Array<string>
  }
  type LostPartitionsRequest = {
    allow_missing?: boolean
    dry_run?: boolean
    point?: string | null
  }
  type MatrixTopic = {
    internal: boolean
    isr: Array<Array<number>>
    leader_epochs: Array<number>
    leaders: Array<number | null>
    min_insync_replicas: number
    name: string
    partitions: Array<number>
    reassigning: Array<number>
    replicas: Array<Array<number>>
  }
  type Mirror = {
    acls: boolean
    addresses: Array<string>
    created_at_ms: number
    groups: Array<string>
    lag_ms?: number | null
    lag_records?: number | null
    name: string
    observed_at_ms?: number | null
    offsets_copied_at_ms?: number | null
    own_retention: boolean
    partition_count: number
    problems: Array<MirrorProblem>
    quotas?: boolean
    released_topics?: Array<string>
    source_cluster_id: string
    source_reached_at_ms?: number | null
    state: MirrorState
    stopped_partitions: number
    throttle: number
    topic_count: number
    topics: Array<string>
  }
  type MirrorAbort = {
    first_offset: number
    producer_id: number
  }
  type MirrorCheck = {
    findings: Array<MirrorFinding>
    groups: number
    partitions: number
    ready: boolean
    source_brokers: number
    source_cluster_id: string
    topics: number
  }
  type MirrorDetail = Mirror & {
    filtered?: boolean
    local_groups?: Array<LocalGroup>
    mirrored_topics: Array<MirroredTopic>
  }
  type MirrorFinding = {
    code: string
    count: number
    message: string
    names: Array<string>
    severity: FindingSeverity
  }
  type MirrorPatch = {
    acls?: boolean | null
    addresses?: Array<string> | null
    groups?: Array<string> | null
    own_retention?: boolean | null
    properties?: { [key: string]: Password } | null
    quotas?: boolean | null
    throttle?: number | null
    topics?: Array<string> | null
  }
  type MirrorProblem = {
    code: string
    message: string
    partition?: number | null
    topic?: string | null
  }
  type MirrorSource = {
    addresses: Array<string>
    properties?: { [key: string]: Password }
  }
  type MirrorState = "following" | "paused" | "stopped" | "opening" | "promoted" | "failed_over"
  type MirrorSwitchReport = {
    acceptable?: Array<string>
    blockers: Array<MirrorProblem>
    complete: boolean
    dry_run: boolean
    filtered?: boolean
    groups?: Array<string>
    lost_write?: Array<Acl>
    mirror: string
    narrowed_acls?: Array<Acl>
    offsets_age_ms?: number | null
    restored_write?: Array<Acl>
    retry?: boolean
    topics: Array<MirroredTopic>
    warnings?: Array<MirrorProblem>
  }
  type MirrorVerification = {
    acls?: number
    cluster_id: string
    groups?: number
    next_page_token?: string | null
    partitions: Array<PartitionVerification>
    problems?: Array<MirrorProblem>
    source_cluster_id: string
    warnings?: Array<MirrorProblem>
  }
  type MirroredPartition = {
    aborted_transactions: Array<MirrorAbort>
    end_offset?: number | null
    lag_ms?: number | null
    lag_records?: number | null
    last_mirrored_offset?: number | null
    partition: number
    source_end_offset?: number | null
    state: MirrorState
    stop_reason?: string | null
  }
  type MirroredTopic = {
    name: string
    partitions: Array<MirroredPartition>
    state: MirrorState
    switched_at_ms?: number | null
  }
  type Mirrors = {
    items: Array<Mirror>
  }
  type NodeRole = "broker" | "controller"
  type OffsetReset = {
    committed_offset?: number | null
    lag?: number | null
    new_offset?: number | null
    partition: number
    remark?: string | null
    topic: string
  }
  type OffsetsReset = {
    dry_run: boolean
    group: string
    items: Array<OffsetReset>
  }
  type Partition = {
    adding_replicas?: Array<number>
    dirty_bytes?: number | null
    dirty_ratio?: number | null
    elr: Array<number>
    high_watermark?: number | null
    isr: Array<number>
    known_ms_ago?: number | null
    last_known_elr?: Array<number>
    last_stable_offset?: number | null
    leader?: number | null
    leader_epoch: number
    log_end_offset?: number | null
    log_start_offset?: number | null
    osr: Array<number>
    partition: number
    partition_epoch: number
    removing_replicas?: Array<number>
    replica_states: Array<Replica>
    replicas: Array<number>
    stale: boolean
    topic: string
    unclean_heir?: number | null
    unfilled?: Array<number>
    waived_rack?: string | null
  }
  type PartitionAssignment = {
    partition: number
    replicas: Array<number>
    topic: string
  }
  type PartitionCounts = {
    at_min_isr: number
    not_preferred: number
    offline: number
    reassigning: number
    total: number
    under_min_isr: number
    under_replicated: number
  }
  type PartitionDetail = Partition & {
    unreachable_brokers: Array<number>
  }
  type PartitionMatrix = {
    brokers: Array<number>
    counts: PartitionCounts
    filtered?: boolean
    offline_brokers: Array<number>
    topics: Array<MatrixTopic>
  }
  type PartitionOffset = {
    offset: number
    partition: number
  }
  type PartitionPage = {
    items: Array<Partition>
    next_page_token?: string | null
    unreachable_brokers: Array<number>
  }
  type PartitionProducer = {
    coordinator_epoch?: number | null
    idle_ms: number
    last_sequence?: number | null
    last_timestamp_ms: number
    producer_epoch: number
    producer_id: number
    transaction_start_offset?: number | null
  }
  type PartitionSample = {
    count: number
    sample: Array<string>
  }
  type PartitionTruncated = {
    error?: string | null
    log_start_offset?: number | null
    new_log_start_offset?: number | null
    partition: number
  }
  type PartitionVerification = {
    differences: Array<RecordDifference>
    end_offset: number
    identical: boolean
    mirror_checksum: string
    mirror_records: number
    partition: number
    source_checksum: string
    source_records: number
    start_offset: number
    topic: string
  }
  type PartitionVerified = {
    checked_until: number
    next_page_token?: string | null
    partition: number
    problems: Array<ReplicaProblem>
    replicas: Array<number>
    unchecked_records: number
  }
  type Password = string
  type PlannedReassignment = {
    adding: Array<number>
    before: Array<number>
    partition: number
    removing: Array<number>
    replicas: Array<number>
    topic: string
    under_way?: boolean
  }
  type Problem = {
    code: string
    detail: string
    errors?: Array<FieldError>
    instance: string
    kafka_error?: KafkaError | null
    leader?: number | null
    request_id?: string
    retriable: boolean
    retry_after_ms?: number | null
    status: number
    title: string
    type: string
  }
  type ProduceHeader = {
    name: string
    value?: RecordBytes | null
  }
  type ProduceRecord = {
    dry_run?: boolean
    headers?: Array<ProduceHeader>
    key?: RecordBytes | null
    partition?: number | null
    source?: RecordSource | null
    value?: RecordBytes | null
  }
  type Quorum = {
    changing?: boolean
    cluster_id: string
    controller_epoch: number
    high_watermark: number
    leader?: number | null
    learners?: Array<QuorumVoter>
    log_end_offset: number
    log_start_offset: number
    quorum_acked_ms_ago?: number | null
    term: number
    voters: Array<QuorumVoter>
  }
  type QuorumRole = "leader" | "follower" | "learner"
  type QuorumVoter = {
    address: string
    directory_id: string
    id: number
    lag?: number | null
    log_end_offset?: number | null
    rack?: string | null
    reachable?: boolean | null
    role: QuorumRole
  }
  type Quota = {
    entity: { [key: string]: string | null }
    values: { [key: string]: number }
  }
  type QuotaPatch = {
    dry_run?: boolean
    entity: { [key: string]: string | null }
    set?: { [key: string]: number }
    unset?: Array<string>
  }
  type Rack = {
    active_brokers: Array<number>
    brokers: Array<number>
    given_up: boolean
    name: string
    unconfirmed_brokers: Array<number>
    voters: Array<number>
    waived_partitions: number
  }
  type RackGivenUp = {
    dry_run: boolean
    fenced_brokers: Array<number>
    filtered?: boolean
    leaderless: PartitionSample
    new_leaders: number
    rack: string
    running_brokers: Array<number>
    under_min_isr: PartitionSample
    waived_partitions: number
  }
  type RackStopCheck = {
    brokers: Array<number>
    obstacles: Array<HealthReason>
    rack: string
    safe: boolean
    voters: Array<number>
    voters_without_rack: Array<number>
  }
  type Racks = {
    brokers_without_rack: Array<number>
    items: Array<Rack>
    voters_without_rack: Array<number>
  }
  type RateSeries = {
    bytes_in: Array<number | null>
    bytes_out: Array<number | null>
    failed_writes: Array<number | null>
    records_in: Array<number | null>
  }
  type Rates = RateSeries & {
    brokers: Array<BrokerRates>
    busiest_topics?: Array<string>
    from_ms: number
    now_ms: number
    step_ms: number
  }
  type Reassignment = {
    adding: Array<number>
    isr: Array<number>
    leader?: number | null
    original: Array<number>
    partition: number
    progress: Array<ReassignmentProgress>
    removing: Array<number>
    replicas: Array<number>
    size_bytes?: number | null
    target: Array<number>
    topic: string
  }
  type ReassignmentPage = {
    filtered?: boolean
    items: Array<Reassignment>
    next_page_token?: string | null
    throttle?: number | null
    unreachable_brokers: Array<number>
  }
  type ReassignmentProgress = {
    broker: number
    bytes_remaining?: number | null
    in_sync: boolean
    lag?: number | null
    log_end_offset?: number | null
  }
  type ReassignmentReport = {
    dry_run: boolean
    items: Array<PlannedReassignment>
    throttle?: number | null
  }
  type ReassignmentRequest = {
    allow_replication_factor_change?: boolean
    brokers?: Array<number> | null
    dry_run?: boolean
    max_partitions?: number | null
    partitions?: Array<PartitionAssignment> | null
    replicas_per_rack?: number | null
    replication_factor?: number | null
    throttle?: number | null
    topics?: Array<string> | null
  }
  type RecopyPartitions = {
    confirm?: string | null
    from_start?: boolean
    partition?: number | null
    topic: string
  }
  type RecordBytes = {
    base64?: string | null
    hex?: string | null
    text?: string | null
  }
  type RecordData = {
    base64?: string | null
    decode_error?: string | null
    decoded?: DecodedData | null
    formatted?: string | null
    hex?: string | null
    size: number
    text?: string | null
    truncated?: boolean
  }
  type RecordDifference = {
    first_offset: number
    kind: DifferenceKind
    last_offset: number
    records?: number | null
  }
  type RecordHeader = {
    name: string
    name_base64?: string | null
    value?: RecordData | null
  }
  type RecordProduced = {
    dry_run: boolean
    is_original_partition?: boolean
    offset?: number | null
    partition: number
    timestamp: number
    topic: string
  }
  type RecordSource = {
    allow_uncommitted?: boolean
    offset: number
    partition: number
    topic: string
  }
  type RecordTransaction = "open" | "committed" | "aborted"
  type RecoveryBroker = {
    id: number
    logs: number
    missing?: string | null
    strays: number
  }
  type RecoveryPartition = {
    differences: Array<string>
    end_offset?: number | null
    leader?: number | null
    partition: number
    replicas: Array<number>
  }
  type RecoveryPlan = {
    as_of?: number | null
    blockers: Array<string>
    brokers: Array<RecoveryBroker>
    finished: boolean
    id: string
    leader_epoch: number
    next_producer_id: number
    point?: string | null
    source: string
    topics: Array<RecoveryTopic>
    warnings: Array<string>
  }
  type RecoveryRequest = {
    allow_missing?: boolean
    confirm?: string | null
    rehearsal?: boolean
    topic_ids?: Array<string>
    without_brokers?: Array<number>
  }
  type RecoveryTopic = {
    action: string
    differences: Array<string>
    name: string
    partitions: Array<RecoveryPartition>
    settings: { [key: string]: string }
    topic_id: string
  }
  type RemoveVoter = {
    dry_run?: boolean
  }
  type ReplaceVoter = {
    address?: string | null
    dry_run?: boolean
  }
  type ReplaySalvage = {
    target?: string | null
  }
  type ReplayState = "running" | "stopped" | "done"
  type Replica = {
    broker: number
    caught_up_ms_ago?: number | null
    lag?: number | null
    last_fetch_ms_ago?: number | null
    leo?: number | null
    state: ReplicaState
  }
  type ReplicaProblem = {
    broker: number
    kind: ReplicaProblemKind
    offset: number
  }
  type ReplicaProblemKind = "damaged" | "different" | "unreadable" | "behind" | "lost"
  type ReplicaState = "leader" | "in_sync" | "out_of_sync" | "offline"
  type ReplicaTruncation = {
    at_ms: number
    broker: number
    from: number
    records: number
    to: number
  }
  type ResetOffsets = {
    dry_run?: boolean
    to: ResetTo
    topics?: Array<ResetTopic> | null
    value?: number | null
  }
  type ResetTo = "earliest" | "latest" | "offset" | "timestamp" | "shift" | "exact"
  type ResetTopic = {
    offsets?: Array<PartitionOffset> | null
    partitions?: Array<number> | null
    topic: string
  }
  type RestorePoint = {
    id: string
    inherited?: boolean
    reason: string
    taken_at_ms: number
  }
  type RestoreProgress = {
    done: boolean
    problems: Array<string>
    topics: Array<RestoredTopic>
  }
  type RestoredPartition = {
    end_offset: number
    open: boolean
    partition: number
    start_offset: number
  }
  type RestoredTopic = {
    as_of: number
    groups?: number | null
    missing: Array<string>
    name: string
    notes: Array<string>
    partitions: Array<RestoredPartition>
    point: string
  }
  type ResumePartitions = {
    partition?: number | null
    topic: string
  }
  type RetentionPreview = {
    bytes: number
    compacted_topics: number
    records: number
    topics: number
    total_bytes: number
    unknown_partitions: number
  }
  type SalvageDeleted = {
    deleted_from: Array<number>
    id: string
    unreachable_brokers: Array<number>
  }
  type SalvageDetail = SalvageItem & {
    unreachable_brokers: Array<number>
  }
  type SalvageEpoch = {
    epoch: number
    start_offset: number
  }
  type SalvageHeader = {
    name: string
    value?: string | null
    value_hex?: string | null
  }
  type SalvageItem = {
    brokers?: Array<number>
    bytes: number
    cause?: number | null
    complete: boolean
    created_at: number
    damage?: string | null
    end_offset: number
    epochs: Array<SalvageEpoch>
    first_offset: number
    first_timestamp?: number | null
    id: string
    last_timestamp?: number | null
    partition: number
    reason: string
    records: number
    replays?: Array<SalvageReplay>
    skipped_transactions?: number
    topic: string
    topic_id: string
    unclean_epoch: number
  }
  type SalvagePage = {
    filtered?: boolean
    items: Array<SalvageItem>
    next_page_token?: string | null
    unreachable_brokers: Array<number>
  }
  type SalvageRecord = {
    headers?: Array<SalvageHeader>
    index: number
    key?: string | null
    key_hex?: string | null
    leader_epoch: number
    offset: number
    timestamp: number
    value?: string | null
    value_hex?: string | null
  }
  type SalvageRecords = {
    items: Array<SalvageRecord>
    next_page_token?: string | null
  }
  type SalvageReplay = {
    finished_at?: number | null
    id: string
    partition: number
    producer_id: number
    replayed: number
    state: ReplayState
    target: string
  }
  type SchemaFormat = "avro" | "protobuf" | "json_schema"
  type Scrub = {
    last_pass_ms?: number | null
    progress?: number | null
  }
  type Session = {
    authorizer: string
    csrf_token?: string | null
    groups?: Array<string>
    mechanism: string
    principal: string
    read_only?: boolean
    super_user: boolean
  }
  type SetPassword = {
    iterations?: number | null
    mechanism?: string | null
    password: Password
  }
  type ShareProgress = {
    blocked: Array<BlockedRecord>
    blocked_keys: number
    dead_letter_error?: string | null
    delivery_error?: string | null
    discarded?: number
    expired_locks?: number
    full_window?: FullWindow | null
    in_flight?: number | null
    pending_dead_letters: number
    retention_left_ms?: number | null
    retrying_keys?: number
    waiting?: number | null
  }
  type ShareSummary = {
    blocked_keys: number
    in_flight: number
    ordered: boolean
    pending_dead_letters: number
  }
  type SingleSignOn = {
    cli_client_id?: string | null
    issuer: string
    login_url?: string | null
    prompt?: string | null
    scope: string
  }
  type Sizes = {
    brokers: Array<BrokerSize>
    disks?: Array<BrokerDisk>
    filtered?: boolean
    topics: Array<TopicSize>
    unreachable_brokers: Array<number>
  }
  type StopCheck = {
    active_controller: boolean
    broker_epoch?: number | null
    caught_up: boolean
    controller_started_at_ms?: number | null
    host: string
    id: number
    obstacles: Array<HealthReason>
    roles: Array<NodeRole>
    safe: boolean
    unused_listeners?: Array<string>
  }
  type StopChecks = {
    items: Array<StopCheck>
  }
  type SwitchMirror = {
    accept?: Array<string>
    confirm?: string | null
    dry_run?: boolean
    groups?: Array<string> | null
    restore_write?: Array<string>
    topics?: Array<string> | null
    widen_acls?: Array<string>
  }
  type Topic = {
    fewest_replicas?: number | null
    internal: boolean
    leaderless: number
    mirror?: string | null
    most_replicas?: number | null
    name: string
    partitions: number
    reassigning?: number
    replication_factor: number
    survives?: string | null
    topic_id: string
    under_min_isr: number
    under_replicated: number
  }
  type TopicPartition = {
    partition: number
    topic: string
  }
  type TopicRecord = {
    header_count: number
    headers: Array<RecordHeader>
    hidden?: boolean
    key?: RecordData | null
    leader_epoch: number
    offset: number
    partition: number
    producer_id?: number | null
    timestamp: number
    transaction?: RecordTransaction | null
    value?: RecordData | null
  }
  type TopicRecords = {
    items: Array<TopicRecord>
    missing_partitions: Array<number>
    next_page_token?: string | null
    omitted_archived_offsets: number
    remaining_offsets: number
    scanned_bytes: number
    scanned_records: number
    search_disabled?: boolean
    skipped_batches: number
    tail_token?: string | null
    undecoded_reason?: string | null
    undecoded_records: number
  }
  type TopicRestorePlan = {
    replaces?: string | null
    topic: RestoredTopic
  }
  type TopicRestoreRequest = {
    allow_missing?: boolean
    as?: string | null
    dry_run?: boolean
    keep_existing_as?: string | null
    point?: string | null
    rehearsal?: boolean
    replace?: string | null
  }
  type TopicSize = {
    brokers: Array<BrokerSize>
    bytes: number
    log_bytes: number
    name: string
  }
  type TopicTruncated = {
    dry_run: boolean
    items: Array<PartitionTruncated>
    topic: string
  }
  type Transaction = {
    coordinator?: number | null
    id: string
    open_ms?: number | null
    partitions: number
    producer_epoch: number
    producer_id: number
    started_at_ms?: number | null
    state: string
    timeout_ms: number
    updated_at_ms: number
  }
  type TransactionDetail = Transaction & {
    filtered?: boolean
    topics: Array<TransactionTopic>
  }
  type TransactionPage = {
    filtered?: boolean
    items: Array<Transaction>
    missing_partitions: Array<number>
    next_page_token?: string | null
    unreachable_brokers: Array<number>
  }
  type TransactionTopic = {
    partitions: Array<number>
    topic: string
  }
  type TruncateTopic = {
    before_offset?: number | null
    before_offsets?: Array<PartitionOffset> | null
    before_timestamp?: number | null
    confirm?: string | null
    dry_run?: boolean
    partition?: number | null
  }
  type UnblockKeys = {
    all?: boolean
    offset?: number | null
    partition?: number | null
    topic?: string | null
  }
  type UnblockedPartition = {
    error?: string | null
    partition: number
    records?: number | null
    topic: string
  }
  type UncleanElection = {
    at_ms: number
    awaited_replicas: Array<number>
    cause: string
    diverged_offset?: number | null
    id: number
    leader: number
    leader_epoch: number
    lost_end_offset?: number | null
    lost_epoch?: number | null
    lost_records?: number | null
    lost_replicas: Array<number>
    partition: number
    salvage: Array<string>
    salvage_failed: boolean
    topic: string
    truncations: Array<ReplicaTruncation>
  }
  type User = {
    credentials: Array<UserCredential>
    name: string
  }
  type UserCredential = {
    iterations: number
    mechanism: string
  }
  type UserImport = {
    conflicting: Array<string>
    dry_run: boolean
    imported: Array<string>
    unchanged: Array<string>
  }
  type VerifyArchive = {
    point?: string | null
    topic?: string | null
  }
  type VerifyMirror = {
    page_token?: string | null
    topics?: Array<string> | null
  }
  type VerifyPartition = {
    page_token?: string | null
  }
  type VoterChangeReport = {
    catching_up: boolean
    dry_run: boolean
    tolerated_failures: number
    voters: Array<number>
  }
  type VoterPatch = {
    address: string
    dry_run?: boolean
  }
  type WritePause = {
    from_ms: number
    ongoing: boolean
    to_ms: number
    under_min_isr: boolean
  }
}
