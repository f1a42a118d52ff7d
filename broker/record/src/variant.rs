//! Deliberate bugs, which the simulator enables one at a time to prove that its checkers detect them. They need the
//! Cargo feature `variants`. No broker is built with it, and without it [`is_broken`] is constant.

/// Defines the enum, and the list of its variants.
macro_rules! variants {
    ($($(#[$doc:meta])* $name:ident,)*) => {
        /// A deliberate bug. Each comment describes the faulty behaviour.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Variant {
            $($(#[$doc])* $name,)*
        }

        impl Variant {
            pub const ALL: &[Self] = &[$(Self::$name,)*];
        }
    };
}

variants! {
    /// Rule 1: a replica outside the in-sync set can be elected.
    ElectOutsider,
    /// Rule 2: a backup acknowledges before the epoch and its records are durable.
    AcknowledgeAtOnce,
    /// Rule 3: a Lease update without a response counts as refused.
    UnknownIsRefused,
    /// Rule 4: commits stop waiting for a member as soon as its removal is proposed.
    ConfirmBeforeShrink,
    /// Rule 4: a replica joins the in-sync set although it lacks records that may have been confirmed.
    AdmitTooEarly,
    /// Rule 5: a replaced primary continues to serve.
    IgnoreDemotion,
    /// Rule 6: a primary that cannot update the Lease continues without a member that it has lost.
    ShrinkWithoutLease,
    /// Rule 7: a deleted Lease is recovered without waiting for all replicas.
    RecoverFromSome,
    /// Rule 8: a restarted process resumes its predecessor's role.
    ResumeOldRole,
    /// Rule 9: positions are compared although the log IDs differ.
    AcceptForeignLog,
    /// Rule 9: a member whose log ends before the Lease's commit position can be elected.
    ElectRolledBack,
    /// Rule 9: a member that lacks committed records stays in the set while it catches up.
    KeepRolledBack,
    /// Rule 9: a primary replaces committed records that it lacks.
    DiscardCommitted,
    /// A client's request runs before its earlier, deferred ones.
    OvertakeDeferredJob,
    /// A dequeue that comes before its message, during a catch-up, is forgotten.
    ForgetEarlyDequeue,
    /// A snapshot that is read in slices shows changes to queues after the snapshot position.
    SnapshotLateQueues,
    /// A backup keeps records that differ from the primary's, because only the lengths of the logs are compared.
    KeepTail,
    /// Written records are reported as durable without a sync.
    ReportUnsynced,
    /// Preallocated zeros remain at the end of a closed segment.
    PreallocateBeyondSegment,
    /// A snapshot begins while records that its state reflects are still held back.
    SnapshotAheadOfLog,
    /// A new primary ignores the rejections that transactions have logged.
    ForgetRejections,
    /// A transaction's messages are published one by one, before its `Transaction` record.
    SplitTransaction,
    /// `tx.commit-ok` does not wait for the commit.
    CommitOkAtOnce,
    /// `channel.close-ok` does not wait for the commit.
    CloseOkAtOnce,
    /// A message claims the parts that another channel of its connection has sent.
    MixUploads,
    /// A new primary drops messages to bring a queue within its length limit.
    DropAtPromotion,
    /// A queue that a change of primary has put over its length limit stops dropping messages.
    UnboundedExcess,
    /// A `reject-publish` queue accepts publishes while it is full.
    AcceptWhenFull,
    /// Snapshots do not say which messages are retained dead letters.
    ForgetRetained,
    /// A new primary releases all delayed messages at once.
    ReleaseAtPromotion,
    /// A delayed message is published first, and leaves its exchange by a separate record.
    SplitRelease,
    /// A message is delivered before a committed delivery mark covers it.
    DeliverBeforeMark,
    /// Rule 4: commits stop waiting for a slow backup that the Lease still lists.
    EvictWithoutLease,
    /// Rule 8: after a graceful stop the next process enters the set, although its predecessor had left it.
    RejoinAfterStop,
    /// In a catch-up request for several queues, a queue is reported as done without its oldest message.
    FinishBatchEarly,
    /// A backup completes a snapshot before its log has the records whose effects the snapshot shows.
    CompleteSnapshotEarly,
    /// A backup offers to truncate records that lie between the pieces of its snapshot.
    TruncateIntoSnapshot,
    /// The primary raises the cluster version although a replica's build does not support it.
    RaiseVersionEarly,
    /// An election resets the cluster version in the Lease.
    LowerVersion,
    /// A backup does not store a raised cluster version.
    ForgetVersion,
    /// A build takes part in a cluster whose version it does not support.
    AcceptUnknownVersion,
    /// An election raises an old cluster's version although a replica with an older build answers.
    MigrateBesideOlderBuild,
    /// A new primary delivers from queues before their sessions have claimed their deliveries.
    NoHold,
    /// A requeued message is delivered again before its requeue is committed.
    NoRequeueGate,
    /// A resuming session is not sent the outcomes that it has missed.
    NoOutcomes,
    /// A session can be attached by an attempt that a later one has superseded.
    NoGeneration,
    /// A session's publishes are not stamped.
    NoStamps,
    /// A session resumes although the log may have lost committed records, or its unreplicated queue is gone.
    ResumeAfterLoss,
    /// A queue stays tracked when an ordinary client consumes from it.
    UntrackedConsumer,
    /// A move publishes its messages and dequeues them in separate records.
    SplitMove,
    /// A move is answered before it is committed.
    MoveOkAtOnce,
    /// A former primary keeps its unreplicated messages in replicated queues.
    KeepUnreplicated,
    /// A checkpoint does not say which messages are unreplicated.
    ForgetUnreplicated,
    /// A checkpoint does not name the store that owns the unreplicated messages.
    ForgetWriter,
    /// A confirm from memory also covers the persistent messages that follow it.
    MergePersistentConfirm,
    /// Rule 3: a confirm from memory waits for the fastest backup only.
    ConfirmAtFirstReceipt,
    /// An observer receives records that cannot be confirmed yet.
    ObserveUnconfirmable,
    /// An observer receives a snapshot of a position that cannot be confirmed yet.
    ObserveEarlySnapshot,
    /// An observer is treated as a backup.
    ObserveAsBackup,
    /// Confirms wait for the observers.
    WaitForObserver,
    /// A promoted standby keeps the ID of its source's log.
    ForkKeepsLogId,
    /// A sealed cluster accepts new clients.
    ServeSealed,
    /// A link acknowledges a message at its source before the destination has confirmed it.
    AckBeforeConfirm,
    /// A link takes a negative confirm for a positive one.
    AckAfterNack,
    /// A link ignores `basic.return`.
    AckAfterReturn,
    /// A link that publishes a message again also repeats those that were confirmed.
    RepeatConfirmed,
    /// A link copies a message to an exchange that it has already passed.
    ForwardInCycle,
    /// The consumers of links count as demand for a fragment of a queue.
    PullForLinks,
    /// A second process opens a shared store while the first is frozen.
    SecondWriter,
    /// A standby of chosen queues is not sent a message that also goes to another queue.
    WithholdSharedMessages,
    /// Any backup reads a snapshot's messages, and leaves out those that it has not written yet.
    LaggingDonor,
    /// A set serves a virtual host that it has sealed.
    ServeMovedVhost,
    /// The target of a move is activated before the source's seal is committed.
    ActivateBeforeSeal,
    /// A stale cluster map makes a set the owner of a virtual host.
    TrustStaleMap,
    /// The source of a move serves clients until the seal.
    MoveWithoutPause,
    /// Rule 5: a message that reaches no queue is confirmed without a later commit.
    ConfirmDropAtOnce,
    /// A link between fragments does not claim the messages that its destination has stored.
    IgnoreReceipts,
    /// A fragment logs a receipt when a pulled message is announced, instead of with the message.
    ReceiptBeforeMessage,
    /// Session rule 8: a session moves without its stamp.
    CarryWithoutStamp,
    /// Session rule 9: the target of a move delivers from queues before their sessions have claimed their deliveries.
    ArriveWithoutHold,
    /// Session rule 10: a moved session claims its deliveries under the source's IDs.
    ClaimSourceIds,
    /// A message reaches an AMQP 1.0 client without its original encoding.
    DropEnvelope,
    /// A session does not count deliveries against its consumers' link credit, so a resume renews it.
    ForgetUsedCredit,
    /// A resume does not restore a drain.
    ForgetDrain,
    /// A resume restores link credit before it has repeated an earlier requeue.
    CreditBeforeRequeue,
    /// A drain ends although the queue has a message for it.
    DrainEarly,
    /// A selector never examines a message that is requeued behind its position.
    SelectorIgnoresRequeues,
    /// A resumed browser starts again at the head of its queue.
    BrowserRestarts,
    /// A snapshot omits a stream's next offset.
    SnapshotWithoutNextOffset,
    /// Packing removes the messages before the transaction that adds their chunk.
    SplitPacking,
    /// Retention takes a stream below its size limit.
    RetainTooLittle,
    /// A session does not advance a stream reader's position.
    ReaderRestarts,
    /// A resumed stream reader that has had no delivery determines its start again.
    ReaderResolvesAgain,
    /// A stored offset follows the deliveries instead of the acknowledgements.
    StoreDeliveredOffset,
    /// A move omits a stream's next offset.
    MoveWithoutNextOffset,
    /// The stamp of a batch of publishes covers only the first one.
    StampStartOfBatch,
    /// Readers get the messages of any chunk before its commit.
    ReadUncommittedChunk,
    /// A snapshot omits the prepared branches.
    SnapshotWithoutBranches,
    /// A prepare is answered before its commit.
    PrepareOkAtOnce,
    /// A new primary delivers the messages that prepared branches settle.
    DeliverPrepared,
    /// A branch is removed before its effects are written.
    SplitDecision,
    /// A branch is prepared although its timeout has requeued its deliveries before a resume.
    PrepareLostDeliveries,
    /// A move does not wait for prepared branches.
    MoveWithoutBranches,
    /// A publish to a virtual host that has no memory left is not parked.
    PublishWithoutMemory,
    /// The parked publish of a lost connection is dropped, but the commands after it run.
    RunAfterAbandonedPublish,
    /// The TTL of a moved message starts again at the target.
    MoveWithoutDeadlines,
    /// A move omits the deduplication keys whose messages have left their queue.
    MoveWithoutKeys,
    /// A new primary delivers the messages that a length limit had displaced.
    ForgetDisplaced,
    /// A replica asks only one peer for a damaged message.
    RepairFromOnePeer,
    /// A checkpoint deletes a damaged segment although no peer has supplied its messages.
    DropUnrepairedSegment,
    /// Publishes are logged however little disk space is left.
    PublishWithoutDisk,
    /// A full resync omits the bodies that an earlier one had stored.
    ReferToEarlierSnapshot,
    /// A replica deletes its old log during a full resync, however few others are in sync.
    ReleaseNeededLog,
    /// A move gives all copies of a message the deadline of the first.
    ShareAcrossDeadlines,
    /// Copies that are damaged in different places are not combined.
    RepairOnlyFromIntactCopy,
    /// Recovery omits a damaged message that no peer has supplied.
    SkipDamagedMessage,
    /// An outlier leaves the in-sync set although `minInSync` needs it.
    RemoveNeededOutlier,
    /// The successor of a primary with a slow disk switches over for the same reason at once.
    PassSlowRoleOn,
    /// A removed backup is sent the whole log, however far behind it is.
    KeepLogForOutlier,
    /// Backups are removed again and again although the others are then as slow.
    KeepUselessRemoval,
    /// A slow backup is removed although all other members are in one other zone.
    RemoveLastElsewhere,
    /// Dead-lettered messages are missing from their queue's balance.
    UncountedDeadLetters,
    /// A shovel does not claim the messages that its destination has stored.
    ShovelIgnoresReceipts,
    /// The annotations of a `modified` outcome are not logged.
    UnloggedAnnotations,
    /// A new primary delivers deferred messages at once.
    ForgetDeferrals,
    /// A new primary lets each deferred message wait for a whole delay again.
    RestartDelays,
    /// A snapshot omits the deferrals.
    SnapshotWithoutDeferrals,
    /// An ordering key passes to another consumer before the previous settlement is committed.
    FreeKeyBeforeCommit,
    /// A new primary delivers before it knows the keys of the claimed and deferred messages.
    DeliverBeforeScan,
    /// A message that waits for a retry does not block its ordering key.
    OvertakeDeferred,
    /// A new owner gets a key's messages while the previous one still holds some.
    IgnoreKeyHolder,
    /// The owners of ordering keys do not depend on the consumers' tickets.
    OwnersWithoutTickets,
    /// The scan for ordering keys stops at the first blocked one.
    StopAtBlockedKey,
    /// A waiting reader takes over a stored offset while its owner's session can still resume.
    TakeOverFromAbsent,
    /// A backup that has no room to continue its log never asks for a full resync.
    StallWithoutResync,
}

/// Whether this build can enable a variant. The broker asserts at compile time that it cannot.
pub const IS_COMPILED_IN: bool = cfg!(feature = "variants");

#[cfg(feature = "variants")]
thread_local! {
    static BROKEN: std::cell::Cell<Option<Variant>> = const { std::cell::Cell::new(None) };
}

/// Enables `variant` on this thread, or with `None` restores the correct behaviour.
#[cfg(feature = "variants")]
pub fn break_rule(variant: Option<Variant>) {
    BROKEN.set(variant);
}

/// Whether `variant` is enabled on this thread.
#[cfg(feature = "variants")]
pub fn is_broken(variant: Variant) -> bool {
    BROKEN.get() == Some(variant)
}

/// Always `false`, because this build has no variants.
#[cfg(not(feature = "variants"))]
#[inline(always)]
pub const fn is_broken(_: Variant) -> bool {
    false
}
