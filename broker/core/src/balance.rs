//! Why messages leave their queues, and the counts from which a queue's balance follows: what it had at the promotion and what
//! has entered since equals what it holds plus what has left. Only a primary counts, and each starts at zero.

use understudy_record::DeathReason as Reason;

/// Why a message leaves its queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Departure {
    /// Also a delivery that needs no acknowledgement.
    Acknowledged,
    /// An administrator has moved or redriven it.
    Moved,
    /// Another fragment of its queue has taken it.
    Pulled,
    /// Its delay has ended, and a queue has taken it.
    Released,
    DeadLettered(Reason),
    /// Its queue has no dead-letter exchange.
    Dropped(Reason),
    /// Its targets know the deduplication key of its dead letter, or of the released message.
    Duplicate,
    /// Also a deletion of chosen messages.
    Purged,
    /// With its queue, exchange or virtual host.
    Deleted,
    Retention,
    /// Every replica's copy is damaged.
    GivenUp,
    /// Only the previous primary's store was to have it.
    NotReplicated,
    /// No queue has taken its dead letter.
    Lost(Reason),
    /// No queue has taken it when its delay ended.
    Unroutable,
}

const REASONS: [Reason; 4] = [Reason::Rejected, Reason::Expired, Reason::MaxLength, Reason::DeliveryLimit];

impl Departure {
    fn all() -> impl Iterator<Item = Self> {
        use Departure::*;
        let others =
            [Acknowledged, Moved, Pulled, Released, Duplicate, Purged, Deleted, Retention, GivenUp, NotReplicated];
        let deaths = REASONS.into_iter().flat_map(|reason| [DeadLettered(reason), Dropped(reason), Lost(reason)]);
        others.into_iter().chain(deaths).chain([Unroutable])
    }

    /// Whether the message is gone although no rule and no administrator asked for that.
    pub(crate) fn is_loss(self) -> bool {
        matches!(self, Self::Lost(_) | Self::Unroutable)
    }

    fn with_count(self, messages: u64) -> DepartureCount {
        let (outcome, reason): (&str, &str) = match self {
            Self::Acknowledged => ("consumed", "acknowledged"),
            Self::Moved => ("forwarded", "moved"),
            Self::Pulled => ("forwarded", "pulled"),
            Self::Released => ("forwarded", "released"),
            Self::DeadLettered(reason) => ("forwarded", reason.name()),
            Self::Dropped(reason) => ("discarded", reason.name()),
            Self::Duplicate => ("discarded", "duplicate"),
            Self::Purged => ("discarded", "purged"),
            Self::Deleted => ("discarded", "deleted"),
            Self::Retention => ("discarded", "retention"),
            Self::GivenUp => ("discarded", "given_up"),
            Self::NotReplicated => ("discarded", "not_replicated"),
            Self::Lost(reason) => ("lost", reason.name()),
            Self::Unroutable => ("lost", "unroutable"),
        };
        DepartureCount { outcome, reason, messages }
    }
}

/// The number of messages that have left for one reason.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DepartureCount {
    /// `consumed`, `forwarded` to another queue, `discarded` by a rule or an administrator, or `lost`.
    pub outcome: &'static str,
    pub reason: &'static str,
    pub messages: u64,
}

/// The messages of one queue since this primary's promotion, or since its virtual host arrived in this set.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Balance {
    /// Those that it held at that time.
    pub inherited: u64,
    pub entered: u64,
    pub held: u64,
    /// Without the counts that are 0.
    pub left: Vec<DepartureCount>,
    /// The number of lost messages, and the time of the last loss in Unix milliseconds.
    pub lost: Option<(u64, u64)>,
    /// The publishes that its length limit has rejected since a message last entered.
    pub rejected_in_a_row: u64,
}

impl Balance {
    pub(crate) fn is_even(&self) -> bool {
        self.inherited + self.entered == self.held + self.left.iter().map(|count| count.messages).sum::<u64>()
    }
}

/// Few reasons occur in one queue, so a list is smaller than a table.
#[derive(Clone, Debug, Default)]
struct Counts(Vec<(Departure, u64)>);

impl Counts {
    fn add(&mut self, departure: Departure, messages: u64) {
        match self.0.iter_mut().find(|(known, _)| *known == departure) {
            Some((_, count)) => *count += messages,
            None => self.0.push((departure, messages)),
        }
    }

    fn of(&self, departure: Departure) -> u64 {
        self.0.iter().find(|(known, _)| *known == departure).map_or(0, |(_, count)| *count)
    }
}

/// The counts that a queue keeps for its [`Balance`].
#[derive(Debug, Default)]
pub(crate) struct Ledger {
    inherited: u64,
    /// The queue's count of publishes when the ledger was opened.
    published_before: u64,
    left: Counts,
    last_loss_ms: u64,
    /// The queue's count of publishes at the last rejection, and the rejections at that count.
    rejected: (u64, u64),
}

impl Ledger {
    pub(crate) fn open(held: u64, published: u64) -> Self {
        Self { inherited: held, published_before: published, ..Self::default() }
    }

    pub(crate) fn add(&mut self, departure: Departure, messages: u64) {
        self.left.add(departure, messages);
    }

    pub(crate) fn note_loss(&mut self, wall_ms: u64) {
        self.last_loss_ms = wall_ms;
    }

    pub(crate) fn note_rejected(&mut self, published: u64) {
        self.rejected = (published, self.rejected_at(published) + 1);
    }

    fn rejected_at(&self, published: u64) -> u64 {
        if self.rejected.0 == published { self.rejected.1 } else { 0 }
    }

    pub(crate) fn balance(&self, held: u64, published: u64) -> Balance {
        let lost: u64 = self.left.0.iter().filter(|(it, _)| it.is_loss()).map(|(_, count)| count).sum();
        Balance {
            inherited: self.inherited,
            entered: published - self.published_before,
            held,
            left: self.left.0.iter().map(|(departure, count)| departure.with_count(*count)).collect(),
            lost: (lost > 0).then_some((lost, self.last_loss_ms)),
            rejected_in_a_row: self.rejected_at(published),
        }
    }
}

/// The messages that have left any queue since this primary's promotion, including queues that were deleted since.
#[derive(Clone, Debug, Default)]
pub struct Departures {
    /// By whether the queue was a quorum queue, and by whether it dead-lettered at least once.
    counts: [[Counts; 2]; 2],
}

impl Departures {
    pub(crate) fn add(&mut self, is_quorum: bool, at_least_once: bool, departure: Departure, messages: u64) {
        self.counts[usize::from(is_quorum)][usize::from(at_least_once)].add(departure, messages);
    }

    /// Every reason, even if its count is 0.
    pub fn iter(&self) -> impl Iterator<Item = DepartureCount> {
        let sum = |departure| self.counts.as_flattened().iter().map(|counts| counts.of(departure)).sum();
        Departure::all().map(move |departure| departure.with_count(sum(departure)))
    }

    /// The messages of quorum or classic queues that died for this reason: those that reached no queue, those that were
    /// dead-lettered at most once, and those that were dead-lettered at least once.
    pub fn deaths(&self, is_quorum: bool, reason: Reason) -> [u64; 3] {
        let counts: &[Counts; 2] = &self.counts[usize::from(is_quorum)];
        let gone = counts.iter().map(|it| it.of(Departure::Dropped(reason)) + it.of(Departure::Lost(reason)));
        let [at_most_once, at_least_once] = counts.each_ref().map(|it| it.of(Departure::DeadLettered(reason)));
        [gone.sum(), at_most_once, at_least_once]
    }
}
