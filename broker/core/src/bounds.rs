//! The limits of the core, and the cluster versions that introduced its features.

/// Deliveries that one channel may leave unacknowledged, whatever prefetch it asked for: 16 MB of bookkeeping at most. A
/// client that set no limit and acknowledges nothing stops here instead of being handed the whole queue.
pub const MAX_UNACKED_PER_CHANNEL: usize = 1 << 18;

/// Messages handed out in one step, so that a step stays around a millisecond and publishers get their turn.
pub const MAX_DELIVERIES_PER_STEP: usize = 4096;

/// Bytes handed out in one step: what a fast network takes in a millisecond, and what one client may be given beyond its
/// bound before the shell says that it does not read.
pub const MAX_DELIVERED_BYTES_PER_STEP: u64 = 1 << 20;

/// Messages from one queue before the next queue has its turn: enough to make batches, few enough to be fair.
pub const MAX_DELIVERIES_PER_TURN: usize = 128;

/// Messages that leave queues which are too long in one step: about a millisecond.
pub const MAX_DROPPED_PER_STEP: usize = 4096;

/// Messages that expire in one step: about a millisecond.
pub const MAX_EXPIRED_PER_STEP: usize = 4096;

/// Messages of one queue that expire before the next queue has its turn; and as many wait to be dead-lettered.
pub const EXPIRIES_PER_TURN: usize = 1024;

/// The version of the cluster from which on messages expire. Replicas before it do not know the time.
pub const EXPIRING_SINCE: u32 = 3;

/// Dead letters written in one step: about a millisecond. One with headers `CC` or `BCC` counts as many as it has routing keys.
pub const MAX_DEAD_LETTERS_PER_STEP: usize = 1024;

/// Dead letters of one queue before the next queue has its turn, which are one transaction.
pub const DEAD_LETTERS_PER_TURN: usize = 128;

/// Dead letters that are written and not committed, in bytes: as much as keeps the disk busy, and far below what makes
/// publishers wait.
pub const MAX_UNCOMMITTED_DEAD_LETTERS_BYTES: u64 = 8 << 20;

/// The cluster version from which at-least-once dead-lettering retains letters that cannot be routed.
pub const RETAINED_LETTERS_SINCE: u32 = 4;

/// The pause between attempts to forward a queue's retained dead letters.
pub const DEAD_LETTER_RETRY_INTERVAL: std::time::Duration = std::time::Duration::from_secs(1);

/// Messages listed in one record, so that its meta stays well below the frame's bound (8 bytes each).
pub const MAX_MESSAGES_PER_RECORD: usize = 1 << 17;

/// Answers of direct reply-to that wait for one channel, in bytes: what a client that reads has on its way at any time is
/// far less, and what is beyond is dropped, as if it had come too late.
pub const MAX_WAITING_ANSWERS_BYTES: u64 = 16 << 20;

/// How long `close-ok` waits for a commit before the connection is ended without it. Several backup timeouts, so that a close
/// outlasts the removal of a failed backup from the in-sync set.
pub const CLOSE_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(10);

/// Consumers of one channel: each channel's close visits them all.
pub const MAX_CONSUMERS_PER_CHANNEL: usize = 1 << 16;

/// Routing keys in the headers `CC` and `BCC` of one message: each is routed, which takes the core thread about a microsecond
/// with few bindings.
pub const MAX_COPIES: usize = 1024;

/// The version of the cluster from which on some queues and exchanges may be replicated less than others. Replicas before it
/// do not know their records.
pub const SELECTIVE_REPLICATION_SINCE: u32 = 2;

/// The version of the cluster from which on transactions are written. Replicas before it do not know their records.
pub const TRANSACTIONS_SINCE: u32 = 2;

/// The version of the cluster from which on virtual hosts, users, permissions, limits and policies are written.
pub const ADMINISTRATION_SINCE: u32 = 3;

/// The version of the cluster from which on queues and exchanges drop duplicates. Replicas before it do not know their records.
pub const DEDUPLICATION_SINCE: u32 = 3;

/// The cluster version from which delivery marks, and the first consumers of auto-delete queues, are logged.
pub const DELIVERY_MARKS_SINCE: u32 = 4;

/// The most undelivered messages of one queue that a failover flags as redelivered. It is also the most that one queue
/// delivers per commit round trip: 400,000 messages a second with commits of 10 ms.
pub const MAX_LOOK_AHEAD: usize = 4096;

/// The look-ahead of a queue with idle or slow consumers, so that their next deliveries do not wait for a commit.
pub const MIN_LOOK_AHEAD: usize = 8;

/// The look-ahead grows by the deliveries of one such period. It is longer than a commit takes on a slow disk.
pub const LOOK_AHEAD_PERIOD: std::time::Duration = std::time::Duration::from_millis(100);

/// A queue without consumers gets a look-ahead after this many `basic.get`s in quick succession. Occasional gets wait for one
/// commit each, and leave nothing else flagged.
pub const GETS_BEFORE_LOOK_AHEAD: usize = 32;

/// Delivery marks in one record or snapshot piece: 68 KiB, far below a frame's bound.
pub const MARKS_PER_RECORD: usize = 4096;

/// The largest `x-cache-size`: so many keys take about 110 MB, and a checkpoint lists them in one go, in some tens of milliseconds.
pub const MAX_CACHE_SIZE: u64 = 1_000_000;

/// What a key that is remembered takes in memory, in bytes, about.
pub const KEY_BYTES: u64 = 110;

/// Keys in one record or piece: with the longest names of exchanges far below a frame's bound.
pub const SEEN_PER_RECORD: usize = 4096;

/// Virtual hosts: each takes a few KiB, with the exchanges that it has from the start.
pub const MAX_VHOSTS: usize = 10_000;

/// Users in the log.
pub const MAX_USERS: usize = 10_000;

/// Permissions, and as many topic permissions.
pub const MAX_PERMISSIONS: usize = 100_000;

/// Policies of one virtual host, and as many of its operators: a queue's declare looks at each.
pub const MAX_POLICIES: usize = 1000;

/// What a policy sets, encoded, in octets.
pub const MAX_POLICY_BYTES: usize = 1 << 14;

/// The cluster version from which default queue types and global parameters are stored.
pub const SETTINGS_SINCE: u32 = 4;

/// The cluster version from which patterns may use look-around and back-references.
pub const LOOK_AROUND_SINCE: u32 = 4;

/// Global parameters. A scrub reads all of them in one step: 4 MiB at most.
pub const MAX_GLOBAL_PARAMETERS: usize = 256;

/// The JSON text of one global parameter, in bytes.
pub const MAX_GLOBAL_PARAMETER_BYTES: usize = 1 << 14;

/// Of a password's hash, a description or a pattern, in octets: far more than anybody writes.
pub const MAX_TEXT_BYTES: usize = 4096;

/// Tags of a user or a virtual host.
pub const MAX_TAGS: usize = 64;

/// Messages of one transaction: its commit writes them in one step, which should stay at some tens of milliseconds.
pub const MAX_TRANSACTION_MESSAGES: usize = 1 << 15;

/// The same, counted once for each destination queue. A commit cannot be sliced, and this many take under a second, which is
/// below the default backup timeout.
pub const MAX_TRANSACTION_COPIES: usize = 1 << 20;

/// Messages purged, or freed after their queue's deletion, in one slice: a few milliseconds.
pub const MESSAGES_PER_SLICE: usize = 1 << 15;

/// Bindings of a deleted queue or exchange that are freed in one slice: a few milliseconds.
pub const BINDINGS_PER_SLICE: usize = 512;

/// What the messages of one transaction take in memory before the commit, in bytes, of large ones without their parts: a
/// fraction of what may be on its way to the disk and the backups at any time, since it gets there at once.
pub const MAX_TRANSACTION_BYTES: u64 = 16 << 20;

/// The same for all channels together, so that thousands of clients that never commit cannot take the memory. Eight of the
/// largest; thousands of ordinary ones.
pub const MAX_OPEN_TRANSACTIONS_BYTES: u64 = 128 << 20;

/// Disk that one connection may occupy with large messages that are unfinished or in open transactions, in bytes: four
/// messages of the default maximum size. The message being sent does not count, so a message of any permitted size fits and
/// the total stays below this limit plus one message.
pub const MAX_UNCLAIMED_BYTES_PER_CONNECTION: u64 = 512 << 20;

/// Messages read back from the log in one go for one queue: what a disk gives in about a millisecond, and half a step's
/// deliveries.
pub const LOAD_BYTES: u64 = 512 << 10;

/// The same in messages: the list of indexes stays small, and so does what a reader has to look up in one go.
pub const LOAD_MESSAGES: usize = 1024;

/// Messages that a queue wants ahead again at first, after memory was too short for those it had: about a consumer's credit.
pub const LEAST_REACH: usize = 8;

/// What a large message counts for in memory: about its last part, whatever its length, since the others never are.
pub const LARGE_RESIDENT_BYTES: u32 = 512 << 10;

/// What stays in memory at the head of each queue while anything else can leave. With less than this ahead of its consumers
/// a queue asks for the next batch, so half a batch is handed out while the next is read.
pub const HEAD_BYTES: u64 = LOAD_BYTES / 2;

/// Being read back at any time for all queues together: enough to keep a disk busy, little beside any memory budget, even
/// when thousands of queues get their consumers back at once.
pub const MAX_LOADING_BYTES: u64 = 16 << 20;

/// Messages that one call of [`crate::Core::evict`] looks at, so that it stays below a millisecond.
pub const MAX_EVICTIONS_PER_STEP: usize = 4096;

/// Messages that leave one queue before the next queue has its turn.
pub const EVICTIONS_PER_TURN: usize = 256;

/// Messages that one record of a scrub speaks of: it takes the core thread 0.06 to 0.25 ms.
pub const SCRUB_MESSAGES: usize = 1 << 14;

/// Queues that one record of a scrub speaks of: about as long, and 11 KiB of log.
pub const SCRUB_QUEUES: usize = 256;
