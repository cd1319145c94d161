//! Rules of the product that a test may switch off, to prove that it would notice: in one thread
//! for the simulation, in a whole process for the scenarios with real ones.
//! Law: without the feature `mutations` every rule holds and [`off`] is the constant `false`.
//!
//! The product never calls [`off`]. A rule is a function, and what takes its place is written above
//! it: `#[cfg_attr(feature = "mutations", without(Rule => value))]`. `macros/` has all the forms.

/// One rule, named by what goes wrong without it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Mutation {
    /// The high watermark waits for the proposed set only, not for the maximal one.
    HighWatermarkIgnoresMaximalIsr,
    /// One replica in sync is enough, whatever min.insync.replicas says.
    HighWatermarkIgnoresMinIsr,
    /// The high watermark advances although somebody outside the ISR may lead (KIP-966).
    HighWatermarkIgnoresElr,
    /// The leader counts itself up to its log end, flushed or not.
    LeaderCountsUnflushed,
    /// A follower fetches on (and so reports) before what it has is flushed.
    FollowerReportsUnflushed,
    /// A parked produce outlives the epoch that appended it.
    AckOutlivesEpoch,
    /// Who believes that it leads says at once that a sequence does not fit.
    GapsUnconfirmed,
    /// After a batch fails with a retriable error, the producer's later batches are appended before
    /// the failed batch is retried.
    RefusedBatchesAreOvertaken,
    /// A new leader reports a sequence gap before the producer has retried the batches that the old
    /// leader dropped.
    NewLeaderReportsGaps,
    /// Only a producer's last five batches are recognized as duplicates, although the producer may
    /// also retry older batches that it sent to an earlier leader.
    EarlierLeadersBatchesForgotten,
    /// If a transaction marker or an election interrupts the verification of a transactional write,
    /// the write fails with an error that aborts the transaction.
    InterruptedVerificationAborts,
    /// Adding a partition to a transaction aborts the transaction if the coordinator does not know
    /// the partition yet.
    UnknownPartitionAborts,
    /// A replaced transaction coordinator answers from its outdated state, with responses that
    /// clients do not retry.
    CoordinatorUnconfirmed,
    /// A follower may join the ISR before it has reached the start of the leader's epoch.
    JoinBeforeEpochStart,
    /// A follower may join without having fetched from this very incarnation in this epoch.
    JoinIgnoresBrokerEpoch,
    /// Nobody looks again at the high watermark when the ISR has shrunk.
    ShrinkForgetsHighWatermark,
    /// A new leader epoch does not send the follower back to truncating, and divergence is not
    /// looked for.
    NoTruncation,
    /// A follower cuts to its high watermark instead of to the boundary of the epochs (before
    /// KIP-101).
    TruncateToHighWatermark,
    /// A fetch that is answered with a divergence still counts as progress (KAFKA-13141).
    DivergenceIsProgress,
    /// A follower appends whatever answer arrives, whichever request it belongs to.
    StaleAnswersAppended,
    /// The leader counts the records that it has streamed to a follower as stored there.
    CursorIsProgress,
    /// A follower appends a frame of a stream that has ended, if the frame's offset fits.
    StaleFramesAppended,
    /// A streaming follower counts as lagging while its reports are a round trip behind.
    StreamingFollowersLeave,
    /// Metadata does not settle a change whose reply was lost or refused (KAFKA-14144).
    MetadataSettlesNothing,
    /// A proposal that was never answered is never sent again (KAFKA-14144).
    UnansweredIsForgotten,
    /// Only a recent fetch with new data keeps a follower in sync, so idle partitions flap
    /// (KAFKA-7152).
    IdleFollowersLeave,
    /// Consumers read up to the log end.
    ConsumersReadToLogEnd,
    /// A new leader forgets the high watermark it had as a follower and tells what it has at once.
    LatestBeforeEpochStart,
    /// A leader goes on although it has been told of another.
    DeposedLeaderStays,
    /// A process that has just started takes up what the process before it led.
    RestartedLeaderResumes,
    /// A restarted replica is elected without a comparison with a second log.
    RestoredReplicaLeads,
    /// The leader epoch a caller names is not looked at (before KIP-320).
    EpochsNotCompared,
    /// Every epoch is said to end where the log ends (KAFKA-6857).
    EpochsEndAtLogEnd,
    /// The high watermark is whatever everyone has, even if that is less than before.
    HighWatermarkFalls,
    /// Histories are compared by fetching alone. Safe: this is how Kafka does it since KIP-595.
    NoTruncatingPhase,
    /// Out-of-sync followers are never removed.
    NeverShrinks,
    /// A leader proposes a member that is fenced or shutting down (before KIP-841); the controllers
    /// refuse it.
    LeavingIsProposed,
    /// Nobody minds that a new member of the ISR is fenced or shutting down.
    LeavingMayJoin,
    /// A broker that is shutting down hands nothing over.
    LeavingKeepsLeading,
    /// A leader acknowledges `acks=1` writes although it may have been fenced.
    LapsedSessionAcknowledges,
    /// A planned change of leader elects a replica that lacks records acknowledged with `acks=1`.
    HandoverIgnoresBacklog,
    /// A planned change of leader waits only for the records that the current leader acknowledged,
    /// not for the records that an earlier leader acknowledged.
    HandoverIgnoresEarlierLeaders,
    /// During a planned change of leader, the old leader stops delaying `acks=1` writes before it
    /// has applied the election to its metadata.
    HoldEndsBeforeMetadata,
    /// A leader keeps its leadership although its log is damaged, its disk is full or it is
    /// unreachable.
    ImpairedKeepsLeading,
    /// A leader shrinks the ISR to itself when none of its followers keeps up.
    StalledLeaderShrinks,
    /// A follower that receives no records joins the ISR, merely because the high watermark is not
    /// advancing.
    StuckFollowerJoins,
    /// A leader gives up leadership although its lagging followers are making progress.
    SlowFollowersDepose,
    /// A leader gives up leadership although its followers lag only because their network links are
    /// saturated.
    SaturationDeposes,
    /// A hung disk is taken offline even when the disks of all other replicas are slow too.
    HungDiskAlwaysYields,
    /// A follower keeps its place in the ISR while its disk is hung but still online.
    HungFollowerStays,
    /// The controller quorum's leader loses its lease because its disk syncs are slow, although the
    /// other voters' syncs are slow too.
    SlowQuorumDeposes,
    /// An unreadable block takes its log directory offline.
    BadBlockFailsDirectory,
    /// A disk operation that fails for lack of file descriptors, memory or space is not retried.
    ShortageFailsDirectory,
    /// On a full disk, an optional file copy waits for free space instead of being abandoned. Its
    /// partial output keeps using space meanwhile.
    CopiesWaitForSpace,
    /// A replica discards the only copy of a range of records after a single failed read.
    UnreadableIsGivenUpAtOnce,
    /// When a segment's unreadable range is discarded, the original segment file is not kept.
    UnreadableFileIsDropped,
    /// A failed read returns filler bytes, and those bytes are then written over the unreadable
    /// block.
    FailedReadsAreWrittenBack,
    /// A log directory goes offline when restored records, downloaded from the archive, cannot be
    /// moved into their log.
    RefillFailsLog,
    /// A download of restored records from the archive starts without checking that the disk has
    /// room for it and for the other downloads.
    RefillsFillDisk,
    /// A follower keeps fetching past offsets at which its leader has already removed tombstones
    /// and transaction markers.
    FollowerSkipsPurges,
    /// A restarted follower assumes that its records match the leader's if the leader epochs match.
    EpochsProveHistory,
    /// A restarted controller assumes that its Raft entries match the leader's if the log ids
    /// match.
    TermsProveHistory,
    /// A broker applies retention and compaction without confirming that its metadata is current.
    MetadataUnconfirmed,
    /// A broker expires data as soon as other clocks confirm the time, however far that time has
    /// jumped ahead.
    ClockJumpExpiresAtOnce,
    /// A starting broker trusts its own clock, even if the clocks of controllers and other brokers
    /// show an earlier time.
    RestartTrustsOwnClock,
    /// A reassignment reduces a partition to one replica without first checking that replica for
    /// damage.
    LastReplicaUnchecked,
    /// Brokers keep no reserve on their disks, and write until a write fails.
    DisksFillUp,
    /// A leader that is shutting down keeps members that are out, and nobody may join it to take
    /// over.
    LeavingLeaderKeepsTheDead,
    /// A broker that is shutting down is let go although leaders still wait for it.
    LetGoWhileCountedOn,
    /// Whatever the topic's policy says, a leader that lacks records is better than none.
    UncleanWhateverThePolicy,
    /// In an unclean election a replica whose log began with nothing is as good as any other.
    UnfilledLeadsTheRest,
    /// A preferred leader is elected whether or not it is in sync.
    PreferredOutsideIsr,
    /// A batch of a controller that is no longer in office counts like any other.
    DeposedControllerDecides,
    /// A part of a large decision takes effect without waiting for the others.
    PartsApplyAlone,
    /// A large decision takes effect although one of its parts is not in the log.
    MissingPartsGoUnnoticed,
    /// A controller that takes office does not know whom it has to miss (KIP-631).
    DeadBrokersForgotten,
    /// A heartbeat that was sent before a broker was fenced unfences it.
    DelayedHeartbeatUnfences,
    /// A new controller ignores what it heard from the brokers as a standby.
    NewControllerWaitsLong,
    /// After a stall, a controller does not give the brokers a new full session timeout in which to
    /// send a heartbeat.
    StallGrantsNoSession,
    /// The Metadata response lists no broker while all brokers are fenced.
    MetadataListsNoBroker,
    /// The Metadata response reports no leader for a partition whose leader has just become
    /// unreachable.
    MetadataHidesLostLeader,
    /// The broker disconnects a producer that is waiting for a group coordinator only once. The
    /// disconnection makes the producer look up the coordinator again, so it should be repeated
    /// while the producer keeps waiting.
    OffsetSendersAreWokenOnce,
    /// The coordinator treats a partition as revoked whenever a KIP-848 member's heartbeat does not
    /// list it as owned, even if the member is about to take that partition.
    StaleReportsRevoke,
    /// Votes and appends time out before a slow disk can complete them.
    RaftRequestsTimeOutEarly,
    /// Every connection waits for a name lookup of its own.
    LookupsInDeadlines,
    /// A follower that must cut below its own log start keeps its start, and a hole where the
    /// leader has records.
    CutStopsAtLogStart,
    /// A move completes as soon as one of those that are to stay is in sync.
    MoveCompletesTooSoon,
    /// Who leaves with a move does so under the leader epoch that counted on it.
    MoveKeepsLeaderEpoch,
    /// The balancer replaces a broker's replicas as soon as it is out.
    BalancerDoesNotWait,
    /// The balancer starts moves although a third or more of the brokers are out.
    BalancerIgnoresMassOutage,
    /// The balancer moves replicas to and from brokers that are drained for maintenance.
    BalancerIgnoresDraining,
    /// The balancer replaces a reassignment that an operator started.
    BalancerTakesOperatorMoves,
    /// The balancer moves partitions that have no leader to copy from.
    BalancerMovesLeaderless,
    /// What an unclean election makes a replica cut off is gone.
    CutWithoutSalvage,
    /// A replaced leader truncates the records that it acknowledged with `acks=1`, without saving a
    /// copy for the operator to replay.
    AcknowledgedAloneNotSalvaged,
    /// A reassignment deletes a replica without saving the records that may exist only on that
    /// replica.
    DeletedWithoutSalvage,
    /// A broker deletes every log that the metadata does not mention.
    UnknownLogsDeleted,
    /// A recovery elects the first replica that has a log, however short that is.
    RecoveryElectsFirstReplica,
    /// A recovery continues from the highest leader epoch and producer id that it can see.
    RecoveryReusesNumbers,
    /// Groups are told that they have no offsets on a topic whose offsets are being restored.
    RestoredOffsetsNotAwaited,
    /// A restore replaces the topic that has taken the name, even if it has records.
    RestoreReplacesRecords,
    /// A recovery ignores what the replicas know about the archive.
    RecoveryForgetsArchive,
    /// The high watermark is what the leader alone has: acks=all is no more than acks=1.
    LeaderAcknowledgesAlone,
    /// A broker that comes back keeps the places of its replicas, whatever it has left of them
    /// (before KIP-858).
    WipedCountsAsIntact,
    /// When a broker starts on an empty log directory by mistake, its single-replica partitions
    /// restart empty in that directory, instead of waiting for the original directory.
    AbsentDirectoryIsForgotten,
    /// A partition's only replica becomes leader whenever its missing log directory returns, even
    /// if the log there may have lost records.
    AnyReturnedDirectoryLeads,
    /// A truncation that removes no record keeps the leader epochs that begin at the truncation
    /// offset (KAFKA-10706).
    EmptyEpochsStay,
    /// A broker that finds a log damaged when it opens it keeps that to itself.
    DamageGoesUntold,
    /// A replica never fetches its damaged ranges from the others.
    DamageIsNotRepaired,
    /// An uncleanly elected leader reuses archived offsets (KAFKA-16890).
    LeaderIgnoresArchive,
    /// A log that is as long as the archive counts as agreeing with it.
    ArchiveEpochsNotCompared,
    /// A replica that starts at the archived end knows no producer.
    LoadDropsProducers,
    /// A restored partition keeps its old producers and transactions (redpanda#15054).
    RestoreKeepsProducers,
    /// A damaged range is given up although the archive has it.
    RepairIgnoresArchive,
    /// Batches are served from disk without a CRC check.
    ReadsGoUnchecked,
    /// Records from the archive come without their aborted transactions (KAFKA-16780).
    TieredAbortsShown,
    /// Records that cannot be read from the archive count as deleted.
    UnreadableIsOutOfRange,
    /// A failed read of the archive is not reported.
    ReadFailuresGoUnnamed,
    /// A broker that finds nothing in a log when it opens it keeps that to itself.
    EmptyLogsGoUntold,
    /// Nobody is told that a directory has failed.
    DiskFailureGoesUntold,
    /// Batches are archived without a check of their CRCs, offsets and leader epochs.
    ArchiveUploadsUnchecked,
    /// What is read from the archive is not compared with its checksum.
    ArchiveDownloadsUnchecked,
    /// A session ends when the wall clock says so.
    SessionsByWallClock,
    /// Garbage collection deletes an object when it first finds no reference to it.
    ArchiveCollectsAtOnce,
    /// Garbage collection ignores what restore points refer to.
    ArchiveCollectsWhatPointsNeed,
    /// Only the active controller's config file sets the cluster's defaults.
    ActiveFileWins,
    /// A controller that nobody answers decides alone.
    OneControllerDecides,
    /// A controller that has lost its directory takes the place of the voter with its id (before
    /// KIP-853).
    WipedControllerVotes,
    /// What a crash left half-written at the end of a log stays there, and what comes next is
    /// written after it.
    TornTailStays,
    /// A sync that failed is tried again. The kernel has forgotten by then what it could not write,
    /// and says yes.
    FailedSyncIsRepeated,
    /// Recovery counts records that a failed sync left only in the page cache.
    CachedTailCounts,
    /// A journal frame counts before the earlier ones are durable.
    JournalFramesUnordered,
    /// Journaled records count as flushed although earlier records are not.
    JournalSkipsGaps,
    /// Journal frames are freed without syncing their segments.
    JournalReclaimsUnsynced,
    /// The journal keeps the entries of truncated and replaced segments.
    JournalKeepsReleased,
    /// Appends are journaled although their file's name is not durable.
    JournalTakesUnnamed,
    /// A full journal overwrites frames that are still needed.
    JournalOverwritesLive,
    /// A damaged journal is not reported.
    JournalLossUntold,
    /// Replay skips segments that seem to have the journaled bytes.
    JournalTrustsCache,
    /// `meta.properties` does not show that the directory has a journal.
    JournalUnmarked,
    /// The journal is not replayed after a crash.
    JournalNotReplayed,
    /// `log-start-offset-checkpoint` is used without a check.
    LogStartCheckpointIsBelieved,
    /// Who asks for a replay again gets another one, by another producer.
    ReplaysAreForgotten,
    /// What a write of a group was to answer is answered although another coordinator leads by then
    /// (KAFKA-20634).
    AnswerOutlivesCoordinator,
    /// Whoever once was a member may still commit.
    OldGenerationsCommit,
    /// What comes late over a connection that a member gave up counts as its latest commit.
    GivenUpConnectionsCommit,
    /// Time in which a coordinator stood still counts for the sessions of its members.
    PausesEndSessions,
    /// A new coordinator does not tell partitions what the one before may not have told them.
    OutcomesAreToldOnce,
    /// Coordinators decide commits while a restore point is cut.
    PointsDoNotPauseCommits,
    /// A restore point is cut without waiting for the markers of earlier commits.
    PointsIgnoreMarkers,
    /// A restore point cuts groups' offsets after the other partitions.
    PointsCutOffsetsLast,
    /// Who did not end a transaction in time goes on in the same epoch (KAFKA-6119).
    LateProducersGoOn,
    /// An end that comes late ends the next transaction (KAFKA-17754).
    LateEndsCount,
    /// A batch is acknowledged as a duplicate of an earlier batch whose transaction has ended.
    DuplicatesOutliveTransaction,
    /// A group's offsets that are sent in a transaction take effect at once, even if the
    /// transaction later aborts.
    StagedOffsetsCount,
    /// Who takes a partition over does not wait for transactions that may still commit offsets of
    /// it (before KIP-447).
    UnstableOffsetsTold,
    /// Whoever believes that it coordinates a group says at once where its consumers begin.
    OffsetsUnconfirmed,
    /// A mirror continues after an election without comparing its history with the source's.
    MirrorSkipsEpochCheck,
    /// A mirror appends batches of a source epoch that the controllers have not recorded.
    MirrorAppendsBeforeEpoch,
    /// A mirror continues although the source deleted records that it had not copied yet.
    MirrorSkipsLostStart,
    /// A mirror continues with a source topic that was deleted and created again.
    MirrorIgnoresTopicId,
    /// A resumed or recopied partition keeps records that differ from the source's.
    MirrorRejoinsUncompared,
    /// A recopy truncates the leader's log without salvaging the records.
    MirrorRejoinsWithoutSalvage,
    /// A tiered partition's log start is that of the replica's own log.
    LogStartFollowsLocalStart,
    /// Local retention deletes records without reading them back from the archive.
    LocalRetentionTrustsArchive,
    /// Compaction passes the archived end.
    CompactionOutrunsArchive,
    /// A mirror continues although the source may have removed tombstones that it never saw.
    MirrorIgnoresCompactionLag,
    /// A promoted partition remembers the source's producers (redpanda#31659).
    MirrorKeepsProducers,
    /// A mirror that skips deleted records leaves its transactions open.
    MirrorSkipsMarkers,
    /// A lagging mirror stops at a gap although the source has all copied records.
    MirrorStopsWithoutComparing,
    /// A mirror stops for records that it would have deleted anyway.
    MirrorStopsAtRetention,
    /// A promotion appends a batch although it has no transaction to abort.
    MirrorOpeningTakesOffset,
    /// A failover leaves the source's open transactions open.
    MirrorLeavesTransactionsOpen,
    /// A mirror numbers batches itself, as a producer's, where the source has a gap.
    MirrorClosesGaps,
    /// A mirror's log start does not follow the source's (redpanda#30996).
    MirrorKeepsLogStart,
    /// A source's ACL on a wildcard or prefix is copied as it is.
    MirrorCopiesWildcards,
    /// Only the controller's memory says which ACLs were copied.
    MirrorForgetsAclOwners,
    /// An operator's ACL counts as a copy if the source has it too.
    MirrorTakesOwnAcls,
    /// The ACLs of a promoted topic still follow the source.
    MirrorAclsOutliveSwitch,
    /// Nothing records who has lost Write.
    MirrorHidesLostWrite,
    /// Groups' offsets are copied before the records that they refer to (KAFKA-12468).
    MirrorOffsetsDoNotWait,
    /// The source's offsets replace those that a group has committed here since.
    MirrorRewindsGroups,
    /// A copied offset is written after a client's commit that is still being replicated.
    MirrorOvertakesCommits,
    /// A promoted group still gets the source's offsets.
    MirrorIgnoresGroupOwner,
    /// A group that follows again keeps the commits of its rehearsal.
    MirrorKeepsRehearsal,
    /// A group is promoted while it commits at the source without membership.
    MirrorIgnoresStandaloneCommits,
    /// A promotion does not check that a partition has all of the source.
    MirrorPromotesUnchecked,
    /// An acknowledgement is confirmed before its state write is committed.
    ShareConfirmsBeforeWrite,
    /// The share coordinator accepts writes from an older leader epoch.
    ShareLeadersUnfenced,
    /// A late state write overwrites a newer one of the same leader epoch.
    ShareLateWritesCount,
    /// The share coordinator accepts writes from before an offset reset.
    ShareStateEpochIgnored,
    /// A record is finished although its dead letter could not be written.
    ShareDropsFailedLetters,
    /// After a failover, offsets between stored ranges count as finished (KAFKA-18494).
    ShareSkipsStoredGaps,
    /// The state of truncated records applies to the records that replace them.
    ShareIgnoresTruncation,
    /// An ordered group delivers a record while an earlier one of its key is unfinished.
    ShareIgnoresKeyOrder,
    /// An ordered group delivers records before their acquisition is committed.
    ShareDeliversBeforeWrite,
    /// A new leader ignores the stored locks of an ordered group.
    ShareForgetsHolders,
    /// A held record gives up its key when it is removed from the log.
    ShareRemovalFreesKey,
    /// Retention runs before the leader knows which records must still be dead-lettered.
    ShareRetentionIgnoresStoredState,
    /// A share-partition keeps reading new records, with no limit on the number of unfinished
    /// records.
    ShareWindowUnbounded,
    /// A share-partition with nothing to deliver reads its unfinished records again (pulsar#21656).
    ShareRereadsWhileWaiting,
}

impl Mutation {
    /// Every rule.
    pub const ALL: &'static [Self] = &[
        Self::HighWatermarkIgnoresMaximalIsr,
        Self::HighWatermarkIgnoresMinIsr,
        Self::HighWatermarkIgnoresElr,
        Self::LeaderCountsUnflushed,
        Self::FollowerReportsUnflushed,
        Self::AckOutlivesEpoch,
        Self::GapsUnconfirmed,
        Self::RefusedBatchesAreOvertaken,
        Self::NewLeaderReportsGaps,
        Self::EarlierLeadersBatchesForgotten,
        Self::InterruptedVerificationAborts,
        Self::UnknownPartitionAborts,
        Self::CoordinatorUnconfirmed,
        Self::JoinBeforeEpochStart,
        Self::JoinIgnoresBrokerEpoch,
        Self::ShrinkForgetsHighWatermark,
        Self::NoTruncation,
        Self::TruncateToHighWatermark,
        Self::DivergenceIsProgress,
        Self::StaleAnswersAppended,
        Self::CursorIsProgress,
        Self::StaleFramesAppended,
        Self::StreamingFollowersLeave,
        Self::MetadataSettlesNothing,
        Self::UnansweredIsForgotten,
        Self::IdleFollowersLeave,
        Self::ConsumersReadToLogEnd,
        Self::LatestBeforeEpochStart,
        Self::DeposedLeaderStays,
        Self::RestartedLeaderResumes,
        Self::RestoredReplicaLeads,
        Self::EpochsNotCompared,
        Self::EpochsEndAtLogEnd,
        Self::HighWatermarkFalls,
        Self::NoTruncatingPhase,
        Self::NeverShrinks,
        Self::LeavingIsProposed,
        Self::LeavingMayJoin,
        Self::LeavingKeepsLeading,
        Self::LapsedSessionAcknowledges,
        Self::HandoverIgnoresBacklog,
        Self::HandoverIgnoresEarlierLeaders,
        Self::HoldEndsBeforeMetadata,
        Self::ImpairedKeepsLeading,
        Self::StalledLeaderShrinks,
        Self::StuckFollowerJoins,
        Self::SlowFollowersDepose,
        Self::SaturationDeposes,
        Self::HungDiskAlwaysYields,
        Self::HungFollowerStays,
        Self::SlowQuorumDeposes,
        Self::BadBlockFailsDirectory,
        Self::ShortageFailsDirectory,
        Self::CopiesWaitForSpace,
        Self::UnreadableIsGivenUpAtOnce,
        Self::UnreadableFileIsDropped,
        Self::FailedReadsAreWrittenBack,
        Self::RefillFailsLog,
        Self::RefillsFillDisk,
        Self::FollowerSkipsPurges,
        Self::EpochsProveHistory,
        Self::TermsProveHistory,
        Self::MetadataUnconfirmed,
        Self::ClockJumpExpiresAtOnce,
        Self::RestartTrustsOwnClock,
        Self::LastReplicaUnchecked,
        Self::DisksFillUp,
        Self::LeavingLeaderKeepsTheDead,
        Self::LetGoWhileCountedOn,
        Self::UncleanWhateverThePolicy,
        Self::UnfilledLeadsTheRest,
        Self::PreferredOutsideIsr,
        Self::DeposedControllerDecides,
        Self::PartsApplyAlone,
        Self::MissingPartsGoUnnoticed,
        Self::DeadBrokersForgotten,
        Self::DelayedHeartbeatUnfences,
        Self::NewControllerWaitsLong,
        Self::StallGrantsNoSession,
        Self::MetadataListsNoBroker,
        Self::MetadataHidesLostLeader,
        Self::OffsetSendersAreWokenOnce,
        Self::StaleReportsRevoke,
        Self::RaftRequestsTimeOutEarly,
        Self::LookupsInDeadlines,
        Self::CutStopsAtLogStart,
        Self::MoveCompletesTooSoon,
        Self::MoveKeepsLeaderEpoch,
        Self::BalancerDoesNotWait,
        Self::BalancerIgnoresMassOutage,
        Self::BalancerIgnoresDraining,
        Self::BalancerTakesOperatorMoves,
        Self::BalancerMovesLeaderless,
        Self::CutWithoutSalvage,
        Self::AcknowledgedAloneNotSalvaged,
        Self::DeletedWithoutSalvage,
        Self::UnknownLogsDeleted,
        Self::RecoveryElectsFirstReplica,
        Self::RecoveryReusesNumbers,
        Self::RestoredOffsetsNotAwaited,
        Self::RestoreReplacesRecords,
        Self::RecoveryForgetsArchive,
        Self::LeaderAcknowledgesAlone,
        Self::WipedCountsAsIntact,
        Self::AbsentDirectoryIsForgotten,
        Self::AnyReturnedDirectoryLeads,
        Self::EmptyEpochsStay,
        Self::DamageGoesUntold,
        Self::DamageIsNotRepaired,
        Self::LeaderIgnoresArchive,
        Self::ArchiveEpochsNotCompared,
        Self::LoadDropsProducers,
        Self::RestoreKeepsProducers,
        Self::RepairIgnoresArchive,
        Self::ReadsGoUnchecked,
        Self::TieredAbortsShown,
        Self::UnreadableIsOutOfRange,
        Self::ReadFailuresGoUnnamed,
        Self::EmptyLogsGoUntold,
        Self::DiskFailureGoesUntold,
        Self::ArchiveUploadsUnchecked,
        Self::ArchiveDownloadsUnchecked,
        Self::SessionsByWallClock,
        Self::ArchiveCollectsAtOnce,
        Self::ArchiveCollectsWhatPointsNeed,
        Self::ActiveFileWins,
        Self::OneControllerDecides,
        Self::WipedControllerVotes,
        Self::TornTailStays,
        Self::FailedSyncIsRepeated,
        Self::CachedTailCounts,
        Self::JournalFramesUnordered,
        Self::JournalSkipsGaps,
        Self::JournalReclaimsUnsynced,
        Self::JournalKeepsReleased,
        Self::JournalTakesUnnamed,
        Self::JournalOverwritesLive,
        Self::JournalLossUntold,
        Self::JournalTrustsCache,
        Self::JournalUnmarked,
        Self::JournalNotReplayed,
        Self::LogStartCheckpointIsBelieved,
        Self::ReplaysAreForgotten,
        Self::AnswerOutlivesCoordinator,
        Self::OldGenerationsCommit,
        Self::GivenUpConnectionsCommit,
        Self::PausesEndSessions,
        Self::OutcomesAreToldOnce,
        Self::PointsDoNotPauseCommits,
        Self::PointsIgnoreMarkers,
        Self::PointsCutOffsetsLast,
        Self::LateProducersGoOn,
        Self::LateEndsCount,
        Self::DuplicatesOutliveTransaction,
        Self::StagedOffsetsCount,
        Self::UnstableOffsetsTold,
        Self::OffsetsUnconfirmed,
        Self::MirrorSkipsEpochCheck,
        Self::MirrorAppendsBeforeEpoch,
        Self::MirrorSkipsLostStart,
        Self::MirrorIgnoresTopicId,
        Self::MirrorRejoinsUncompared,
        Self::MirrorRejoinsWithoutSalvage,
        Self::LogStartFollowsLocalStart,
        Self::LocalRetentionTrustsArchive,
        Self::CompactionOutrunsArchive,
        Self::MirrorIgnoresCompactionLag,
        Self::MirrorKeepsProducers,
        Self::MirrorSkipsMarkers,
        Self::MirrorStopsWithoutComparing,
        Self::MirrorStopsAtRetention,
        Self::MirrorOpeningTakesOffset,
        Self::MirrorLeavesTransactionsOpen,
        Self::MirrorClosesGaps,
        Self::MirrorKeepsLogStart,
        Self::MirrorCopiesWildcards,
        Self::MirrorForgetsAclOwners,
        Self::MirrorTakesOwnAcls,
        Self::MirrorAclsOutliveSwitch,
        Self::MirrorHidesLostWrite,
        Self::MirrorOffsetsDoNotWait,
        Self::MirrorRewindsGroups,
        Self::MirrorOvertakesCommits,
        Self::MirrorIgnoresGroupOwner,
        Self::MirrorKeepsRehearsal,
        Self::MirrorIgnoresStandaloneCommits,
        Self::MirrorPromotesUnchecked,
        Self::ShareConfirmsBeforeWrite,
        Self::ShareLeadersUnfenced,
        Self::ShareLateWritesCount,
        Self::ShareStateEpochIgnored,
        Self::ShareDropsFailedLetters,
        Self::ShareSkipsStoredGaps,
        Self::ShareIgnoresTruncation,
        Self::ShareIgnoresKeyOrder,
        Self::ShareDeliversBeforeWrite,
        Self::ShareForgetsHolders,
        Self::ShareRemovalFreesKey,
        Self::ShareRetentionIgnoresStoredState,
        Self::ShareWindowUnbounded,
        Self::ShareRereadsWhileWaiting,
    ];

    /// The rule of this name.
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        let mut all = Self::ALL.iter().copied();
        all.find(|rule| format!("{rule:?}") == name)
    }
}

#[cfg(feature = "mutations")]
mod switch {
    use std::cell::Cell;
    use std::sync::OnceLock;

    use super::Mutation;

    thread_local! {
        static OFF: Cell<Option<Mutation>> = const { Cell::new(None) };
    }

    static OFF_EVERYWHERE: OnceLock<Mutation> = OnceLock::new();

    /// Whether `rule` is switched off in this thread or in the whole process.
    pub fn off(rule: Mutation) -> bool {
        OFF.with(|off| off.get() == Some(rule)) || OFF_EVERYWHERE.get() == Some(&rule)
    }

    /// Switches off, for as long as this process lives, the rule of this name.
    ///
    /// # Errors
    /// If there is none, or another one is switched off already.
    pub fn switch_off_everywhere(name: &str) -> Result<(), String> {
        let rule = Mutation::named(name).ok_or_else(|| format!("no rule is called {name:?}"))?;
        OFF_EVERYWHERE
            .set(rule)
            .map_err(|_| "one rule at a time".to_owned())
    }

    /// Runs `story` with `rule` switched off, in this thread only.
    pub fn without<R>(rule: Option<Mutation>, story: impl FnOnce() -> R) -> R {
        let before = OFF.with(|off| off.replace(rule));
        let result = story();
        OFF.with(|off| off.set(before));
        result
    }
}

#[cfg(feature = "mutations")]
pub use kuorum_mutation_macros::without;
#[cfg(feature = "mutations")]
pub use switch::{off, switch_off_everywhere, without};

/// Whether `rule` is switched off: never.
#[cfg(not(feature = "mutations"))]
#[inline(always)]
pub const fn off(_rule: Mutation) -> bool {
    false
}
