//! The states that few runs reach. A campaign fails if none of its runs reaches one of them,
//! because the checks then say nothing about that state.

use std::fmt;

use clap::ValueEnum;

/// A state that a campaign must reach at least once.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub enum RareState {
    /// A client got a lock after an earlier call with the same lease had an unknown outcome.
    LockAcquiredByRepeatedCall,
    /// A compaction passed the revision of a `RangeStream` before its last chunk arrived.
    CompactionDuringRangeStream,
    /// A watch was cancelled after its user had lost the permission.
    WatchLostPermission,
    /// A call was rejected because its user was limited or blocked.
    CallOverLimit,
    /// A process died after its log had written records, and before it had synced them.
    CrashBetweenWriteAndSync,
    /// A record was queued just after the log had found its queue empty.
    RecordQueuedDuringMark,
    /// A sector of a log began with a client's imitation of a group header.
    ImitatedHeaderStored,
    /// A write went before an older write, because it was its client's turn.
    WriteOvertaken,
    /// A leader had at least four uncommitted batches.
    ManyBatchesUncommitted,
    /// A follower responded to a heartbeat, which can confirm reads, while its log was syncing.
    HeartbeatDuringSync,
    /// A compressed batch was replicated.
    CompressedBatchSent,
    /// A leader replicated a compressed batch of an earlier term.
    CompressedBatchInherited,
    /// Another leader was elected while the leader was paused.
    PausedLeaderReplaced,
    /// A fault was injected when a member granted a vote.
    FaultAtVote,
    /// A fault was injected when a term got its leader.
    FaultAtElection,
    /// A fault was injected when a member purged its log.
    FaultAtPurge,
    /// A fault was injected while a snapshot was being sent.
    FaultAtSnapshot,
    /// A fault was injected while a change of members was being replicated.
    FaultAtMemberChange,
    /// A fault was injected during a transfer of the leadership.
    FaultAtTransfer,
    /// Three faults were active at once.
    ThreeFaultsOverlap,
    /// A held lane released one message.
    SingleMessageReleased,
    /// A call of `MoveLeader` ended before its response.
    TransferCancelled,
    /// A change of members had an unknown outcome.
    MemberChangeUnknown,
    /// A member learned of its removal.
    RemovedMemberStopped,
    /// The member from which the cluster had grown lost its data.
    SoleFounderWiped,
    /// A member that had joined later lost its data.
    JoinerWiped,
    /// A wiped member ran under its old ID until the others reached it.
    WipedMemberStopped,
    /// A leader created a snapshot before it had noticed the damage of its data.
    SenderDamaged,
    /// A member was repaired.
    MemberRepaired,
    /// A member died for good during its repair.
    MemberDiedInRepair,
    /// A follower applied an altered entry.
    StateCorrupted,
    /// A member whose state differed from the others was repaired.
    DivergenceRepaired,
    /// The leader began to replace a voter with the spare.
    SpareUsed,
    /// A standby fell behind a compaction of its source, and replaced its copy.
    StandbySeededAgain,
    /// A standby was promoted while it had rows of an unfinished seed.
    PromotedDuringSeed,
    /// A primary stopped updating its source, with an alarm.
    WayBackGivenUp,
    /// The majority served after the faults, while a minority was still broken.
    MinorityStayedBroken,
}

impl fmt::Display for RareState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.to_possible_value().expect("no state is skipped").get_name())
    }
}
