//! The limits of the core, and the cluster versions that introduced its features.

/// Unacknowledged deliveries per channel, regardless of prefetch: at most 16 MB of bookkeeping. A client that sets no
/// limit and never acknowledges stops here instead of receiving the whole queue.
pub const MAX_UNACKED_PER_CHANNEL: usize = 1 << 18;

/// Deliveries per step, so that a step takes about a millisecond and publishers get their turn.
pub const MAX_DELIVERIES_PER_STEP: usize = 4096;

/// Bytes delivered per step: about a millisecond on a fast network. One client may also receive this much beyond its
/// buffer limit before the caller reports it as not writable.
pub const MAX_DELIVERED_BYTES_PER_STEP: u64 = 1 << 20;

/// Deliveries from one queue before the next queue has its turn: enough to batch, few enough to be fair.
pub const MAX_DELIVERIES_PER_TURN: usize = 128;

/// Messages dropped per step from queues over their length limit: about a millisecond.
pub const MAX_DROPPED_PER_STEP: usize = 4096;

/// Messages that expire in one step: about a millisecond.
pub const MAX_EXPIRED_PER_STEP: usize = 4096;

/// Messages of one queue that expire before the next queue has its turn. Expiry also pauses while the queue has this
/// many pending dead letters.
pub const EXPIRIES_PER_TURN: usize = 1024;

/// Dead letters written per step: about a millisecond. A letter with `CC` or `BCC` headers counts once per routing key.
pub const MAX_DEAD_LETTERS_PER_STEP: usize = 1024;

/// Dead letters of one queue before the next queue has its turn. They form one transaction.
pub const DEAD_LETTERS_PER_TURN: usize = 128;

/// Bytes of dead letters that are written but not committed: enough to keep the disk busy, and far below the level that
/// blocks publishers.
pub const MAX_UNCOMMITTED_DEAD_LETTERS_BYTES: u64 = 8 << 20;

/// The pause between attempts to forward a queue's retained dead letters.
pub const DEAD_LETTER_RETRY_INTERVAL: std::time::Duration = std::time::Duration::from_secs(1);

/// Messages in one page of [`crate::Core::browse`].
pub const MAX_BROWSED_MESSAGES: usize = 1024;

/// Messages that one move request handles. They form one transaction, which takes a few milliseconds to write.
pub const MOVE_BATCH_MESSAGES: usize = 500;

/// A move request takes no further message once it holds this many bytes: half of what may be uncommitted.
pub const MOVE_BATCH_BYTES: u64 = MAX_UNCOMMITTED_DEAD_LETTERS_BYTES / 2;

/// Index ranges in a move's cursor, and so the messages that can be selected by ID. Such a cursor takes some tens of KiB.
pub const MAX_MOVE_RANGES: usize = 4096;

/// Messages that a move examines for its selection in one step: about a millisecond.
pub const SELECTED_PER_SLICE: usize = 1 << 14;

/// Messages listed in one record, at 8 bytes each, so that its metadata stays well below the frame limit.
pub const MAX_MESSAGES_PER_RECORD: usize = 1 << 17;

/// Bytes of direct reply-to replies waiting for one channel. A client that keeps reading has far less in flight.
/// Replies beyond the limit are dropped, as if they had arrived too late.
pub const MAX_WAITING_ANSWERS_BYTES: u64 = 16 << 20;

/// How long `close-ok` waits for a commit before the connection is ended without it. Several backup timeouts, so that a
/// close outlasts the removal of a failed backup from the in-sync set.
pub const CLOSE_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(10);

/// Closing a channel visits all of its consumers.
pub const MAX_CONSUMERS_PER_CHANNEL: usize = 1 << 16;

/// Routing keys in the `CC` and `BCC` headers of one message. Routing each takes the core thread about a microsecond
/// with few bindings.
pub const MAX_COPIES: usize = 1024;

/// The most undelivered messages of one queue that a failover flags as redelivered. It is also the most that one queue
/// delivers per commit round trip: 400,000 messages a second with commits of 10 ms.
pub const MAX_LOOK_AHEAD: usize = 4096;

/// The look-ahead of a queue with idle or slow consumers, so that their next deliveries do not wait for a commit.
pub const MIN_LOOK_AHEAD: usize = 8;

/// The look-ahead grows by the deliveries of one such period. It is longer than a commit takes on a slow disk.
pub const LOOK_AHEAD_PERIOD: std::time::Duration = std::time::Duration::from_millis(100);

/// A queue without consumers gets a look-ahead after this many `basic.get`s in quick succession. Occasional gets wait
/// for one commit each, and leave nothing else flagged.
pub const GETS_BEFORE_LOOK_AHEAD: usize = 32;

/// Delivery marks in one record or snapshot piece: 68 KiB, far below a frame's bound.
pub const MARKS_PER_RECORD: usize = 4096;

/// The largest `x-cache-size`. This many keys take about 110 MB, and a checkpoint lists them in one step of some tens
/// of milliseconds.
pub const MAX_CACHE_SIZE: u64 = 1_000_000;

/// The approximate memory of one deduplication key, in bytes.
pub const KEY_BYTES: u64 = 110;

/// Deduplication keys in one record or snapshot piece: far below the frame limit, even with the longest exchange names.
pub const SEEN_PER_RECORD: usize = 4096;

/// Each virtual host takes a few KiB, including its built-in exchanges.
pub const MAX_VHOSTS: usize = 10_000;

/// Users stored in the log.
pub const MAX_USERS: usize = 10_000;

/// Applies separately to permissions and to topic permissions.
pub const MAX_PERMISSIONS: usize = 100_000;

/// Policies per virtual host, and separately operator policies. Declaring a queue checks each one.
pub const MAX_POLICIES: usize = 1000;

/// The encoded definition of one policy, in bytes.
pub const MAX_POLICY_BYTES: usize = 1 << 14;

/// Values in the definition of a new policy, including nested ones. Describing a queue copies them.
pub const MAX_POLICY_VALUES: usize = 256;

/// The estimated time to match one name in the worst case, for one new pattern and for all policies of a virtual host together.
pub const MAX_MATCH_MICROSECONDS: usize = 40_000;

/// The estimated memory of the compiled policy patterns of one virtual host: enough for the most policies with short patterns.
pub const MAX_POLICY_PATTERN_BYTES: usize = 48 << 20;

/// The same for the distinct patterns of all virtual hosts, so that one of them can take only half.
pub const MAX_ALL_POLICY_PATTERN_BYTES: usize = 2 * MAX_POLICY_PATTERN_BYTES;

/// The estimated memory of the compiled permission patterns that the primary keeps. Others are compiled again when they are needed.
pub const MAX_PERMISSION_PATTERN_BYTES: usize = 32 << 20;

/// The units of work after which a check of many consumers or messages against permissions continues in the next step.
pub const AUTHORIZATION_SLICE_WORK: usize = 4096;

/// The estimated time for which one change of a policy may match names, beyond [`MATCH_MICROSECONDS_PER_NAME`] for each. Every
/// replica does this in one step.
pub const MAX_POLICY_CHANGE_MICROSECONDS: usize = 20_000;

/// About what applying a policy to a queue costs anyway.
pub const MATCH_MICROSECONDS_PER_NAME: usize = 3;

/// Global parameters. A scrub reads all of them in one step: 4 MiB at most.
pub const MAX_GLOBAL_PARAMETERS: usize = 256;

/// The JSON text of one global parameter, in bytes.
pub const MAX_GLOBAL_PARAMETER_BYTES: usize = 1 << 14;

/// Runtime parameters over all virtual hosts. Each has the size limit of a global parameter, and may cost two connections.
pub const MAX_PARAMETERS: usize = 1000;

/// Internal parameters of one component. Each may be twice as large as a runtime parameter, whose value it may contain.
pub const MAX_INTERNAL_PARAMETERS: usize = 4096;

/// The length of a password hash, description or pattern, in bytes: far more than normal use needs.
pub const MAX_TEXT_BYTES: usize = 4096;

/// Tags of a user or a virtual host.
pub const MAX_TAGS: usize = 64;

/// Messages per transaction. The commit writes them in one step, which should stay within tens of milliseconds.
pub const MAX_TRANSACTION_MESSAGES: usize = 1 << 15;

/// The same, counted once for each destination queue. A commit cannot be sliced, and this many take under a second,
/// which is below the default backup timeout.
pub const MAX_TRANSACTION_COPIES: usize = 1 << 20;

/// Messages purged, or freed after their queue's deletion, in one slice: a few milliseconds.
pub const MESSAGES_PER_SLICE: usize = 1 << 15;

/// The units of work after which the release of ended connections and sessions continues in a later step.
pub(crate) const RELEASE_SLICE_WORK: usize = 1 << 15;

/// Trie nodes, look-ups and comparisons for routing one message, which cannot be sliced. The messages that a transaction's commit
/// routes again have the same limit together.
pub(crate) const MAX_ROUTING_STEPS: usize = 1 << 21;

/// The units of work for the dead letters that one commit, refused publish or refused letter causes in its own step. A commit's
/// other letters follow later, and those of refusals are dropped.
pub(crate) const MAX_LETTER_WORK: usize = 1 << 17;

/// The queues that one message reaches. Adding it to this many takes about half a second, and their IDs fit a frame.
pub(crate) const MAX_TARGETS: usize = 1 << 18;

/// Bindings of a deleted queue or exchange that are freed in one slice: a few milliseconds.
pub const BINDINGS_PER_SLICE: usize = 512;

/// Memory for the messages of one open transaction, in bytes, excluding the parts of large messages. The commit writes
/// them all at once, so this is the most that may otherwise be in flight to the disk and the backups.
pub const MAX_TRANSACTION_BYTES: u64 = 64 << 20;

/// The same for all channels of a virtual host, however large the [allowance](crate::Core::set_memory_allowance) is. It fits
/// two transactions of the maximum size, or thousands of ordinary ones.
pub const MAX_OPEN_TRANSACTIONS_BYTES: u64 = 128 << 20;

/// Disk that one connection may occupy with large messages that are unfinished or in open transactions, in bytes: four
/// messages of the default maximum size. The message being sent does not count, so a message of any permitted size fits
/// and the total stays below this limit plus one message.
pub const MAX_UNCLAIMED_BYTES_PER_CONNECTION: u64 = 512 << 20;

/// Bytes read from the log in one batch for one queue: about a millisecond of disk time, and half a step's deliveries.
pub const LOAD_BYTES: u64 = 512 << 10;

/// Messages in one such batch. This keeps the list of indexes, and the reader's lookups, small.
pub const LOAD_MESSAGES: usize = 1024;

/// A queue's read-ahead, in messages, restarts from this after a memory shortage evicted the messages it had read
/// ahead. It is about one consumer's prefetch.
pub const LEAST_REACH: usize = 8;

/// The memory charged for a large message of any length: about its last part, since the others are never in memory.
pub const LARGE_RESIDENT_BYTES: u32 = 512 << 10;

/// Bytes at the head of each queue that stay in memory while anything else can be evicted. A queue with less than this
/// ahead of its consumers requests the next batch, so half a batch is delivered while the next is read.
pub const HEAD_BYTES: u64 = LOAD_BYTES / 2;

/// Bytes being read from the log for all queues together: enough to keep a disk busy, and small relative to any memory
/// budget, even when the consumers of thousands of queues return at once.
pub const MAX_LOADING_BYTES: u64 = 16 << 20;

/// Messages that one call of [`crate::Core::evict`] examines, so that it takes less than a millisecond.
pub const MAX_EVICTIONS_PER_STEP: usize = 4096;

/// Messages evicted from one queue before the next queue has its turn.
pub const EVICTIONS_PER_TURN: usize = 256;

/// Messages covered by one scrub record: 0.06 to 0.25 ms on the core thread.
pub const SCRUB_MESSAGES: usize = 1 << 14;

/// Queues covered by one scrub record: about the same time, and 11 KiB of log.
pub const SCRUB_QUEUES: usize = 256;

/// Sessions in the cluster. A snapshot copies them in one step of some tens of milliseconds.
pub const MAX_SESSIONS: usize = 1 << 16;

/// The longest timeout that a session may ask for. Its messages and exclusive queues are unavailable for that long.
pub const MAX_SESSION_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(300);

/// An absent session that holds a queue which others wait for ends when no session has made progress in resuming for this long.
pub const RESUME_GRACE: std::time::Duration = std::time::Duration::from_secs(2);

/// Existing queues that one session owns or has taken messages from. A resume visits them all in one step.
pub const MAX_SESSION_QUEUES: usize = 1 << 14;

/// Outcomes that one session has not reported as received, where one with a text counts as eight. That is a full window of
/// commands and a transaction of returned messages, and keeps the session's snapshot piece below 4 MiB.
pub const MAX_SESSION_OUTCOMES: usize = 1 << 16;

/// The same for all sessions together: about 120 MB. Above it, the session with the most is ended.
pub const MAX_OUTCOMES: usize = 1 << 21;

/// Deliveries that a session may claim in one resume: eight full channels.
pub const MAX_CLAIMS: usize = 8 * MAX_UNACKED_PER_CHANNEL;

// ---- groups

/// The text of a group's state: enough for several hundred sets with their addresses.
pub const MAX_GROUP_STATE_BYTES: usize = 256 << 10;

/// One batch of a move has at most this many messages, a few milliseconds of work for either set.
pub const TRANSFER_BATCH_MESSAGES: usize = 4096;

/// A batch ends with the message that reaches this size.
pub const TRANSFER_BATCH_BYTES: u64 = 4 << 20;

/// A move that has not sealed its virtual host this long after closing the clients gives up the attempt and serves them again.
pub const MAX_MOVE_PAUSE: std::time::Duration = std::time::Duration::from_secs(5);

/// A moved message keeps its delivery count up to this number. Each count costs eight bytes of log.
pub const MAX_MOVED_DELIVERY_COUNT: u32 = 1024;

/// The moves to a set below cluster version 6 that a queue's deduplication key survives without its message. Each adds a
/// hash to the queue's later checks.
pub(crate) const MAX_KEY_MOVES: u8 = 16;

/// A request that waits longer is logged. This exceeds the default timeouts, so an ordinary failure of a backup logs nothing.
pub const LONG_WAIT: std::time::Duration = std::time::Duration::from_secs(5);

/// The consumer offsets that one stream stores. Every snapshot copies them in one step.
pub const MAX_STORED_OFFSETS: usize = 10_000;

/// Prepared branches and heuristic decisions per virtual host. For this limit and the next two, all virtual hosts together
/// may have a quarter more.
pub const MAX_BRANCHES: usize = 10_000;

/// Memory for prepared branches, in bytes. Every replica holds it, and every snapshot has it in its topology.
pub const MAX_BRANCH_MEMORY_BYTES: u64 = 64 << 20;

/// Disk space for the parts of their large messages, in bytes.
pub const MAX_BRANCH_PART_BYTES: u64 = 1 << 30;

/// From the start of a branch to its prepare, unless the client chooses another time.
pub const DEFAULT_BRANCH_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(300);

/// A move refuses new branches while it waits for those that are prepared, but only until one has reached this age.
pub const MAX_BRANCH_AGE_IN_MOVE: std::time::Duration = std::time::Duration::from_secs(2);

pub const MAX_PAUSED_QUEUES: usize = MAX_INTERNAL_PARAMETERS;

/// The keys that one key horizon drops, in about ten milliseconds. The number is part of the log format and must never change.
pub(crate) const KEYS_PER_HORIZON: usize = 1 << 14;

/// The displaced messages that replicas remember: the drops of a full step, in 64 KiB. A new primary keeps earlier ones in
/// their queues. The number is part of the log format and must never change.
pub(crate) const MAX_DISPLACED: usize = 4096;

/// The records whose queues one step looks for.
pub const RECORDS_PER_LOOKUP: usize = 64;

/// A loss of messages is reported for this long, as long as its alert fires.
pub const LOSS_SHOWN: std::time::Duration = std::time::Duration::from_secs(15 * 60);
