//! What no client sees: each replica's log as it was ordered and made durable, compared with what the rules promise. One
//! primary an epoch; committed logs are prefixes of one another; what is confirmed is on every member of the set that is in
//! force. `transient` states what holds for a confirm from memory.

use std::collections::{BTreeMap, BTreeSet};

use understudy_election::Lease;
use understudy_node::{JournalCommand, JournalEvent, Writer};
use understudy_record::{BasePiece, Epoch, FRAME_HEADER_BYTES, Frame, FrameKind, Identity, Index, Position, Record};
use understudy_replication::{Hello, Session};

use crate::bodies::Label;
use crate::ledger::{INBOX, MessageId, OUTBOX};

/// One store's log as it is known from outside.
#[derive(Clone, Debug, Default)]
struct Mirror {
    /// Each record with its epoch and checksum.
    records: BTreeMap<Index, (Epoch, u64)>,
    /// What is not after this is in a base or a checkpoint, in some form.
    covered: Index,
    durable: Index,
    /// The last record before the end of a snapshot that this process received. The journal cannot cut it.
    floor: Index,
    /// Of a snapshot: the session under which the journal was told to complete it.
    completed: Option<Session>,
}

impl Mirror {
    fn has(&self, (index, sum): RecordId) -> bool {
        index <= self.covered || self.records.get(&index).is_some_and(|(_, found)| *found == sum)
    }

    fn has_durably(&self, record: RecordId) -> bool {
        self.has(record) && record.0 <= self.covered.max(self.durable)
    }
}

/// A record's index and checksum.
type RecordId = (Index, u64);

#[derive(Debug, Default)]
struct Store {
    log: Mirror,
    /// Beside it, while a base comes in.
    building: Option<Mirror>,
    /// Earlier snapshots, oldest first, whose completion was ordered but is not reported yet.
    completing: Vec<Mirror>,
    /// Committed up to here has been compared.
    compared: Index,
    /// Messages of the transaction that it is writing as primary.
    staged: Vec<MessageId>,
    /// Records that an earlier process had only in memory, and that the store has not received again.
    forgotten: BTreeSet<RecordId>,
}

impl Store {
    /// The last snapshot that was completed up to that session replaces the log.
    fn complete_snapshots(&mut self, up_to: Session) {
        let is_done = |log: &mut Mirror| log.completed.is_some_and(|session| session <= up_to);
        let earlier = self.completing.extract_if(.., is_done).last();
        let Some(mut log) = self.building.take_if(is_done).or(earlier) else { return };
        log.durable = log.durable.max(log.floor);
        self.compared = self.compared.min(log.covered);
        self.forgotten.retain(|record| !log.has(*record));
        self.log = log;
    }
}

#[derive(Debug, Default)]
pub(crate) struct Witness {
    stores: BTreeMap<usize, Store>,
    committed: BTreeMap<Index, (Epoch, u64)>,
    writers: BTreeMap<Epoch, Identity>,
    /// The record by which each message enters its queues, in any log.
    places: BTreeMap<MessageId, BTreeSet<RecordId>>,
    confirmed: BTreeSet<MessageId>,
    /// The confirmed messages that need not be on any disk.
    from_memory: BTreeSet<MessageId>,
    /// Records that the cluster may have given up, although they were confirmed from memory.
    abandoned: BTreeSet<RecordId>,
    /// The epoch of the last election that did not come from an in-sync set.
    continuous_since: Epoch,
    /// The records that primaries have written, and their bytes.
    written: (u64, u64),
}

/// A replica as it stands to the set: where it is, and who it is now.
pub(crate) struct Standing {
    pub(crate) place: usize,
    pub(crate) name: understudy_record::ReplicaName,
    pub(crate) identity: Option<Identity>,
    pub(crate) store: Option<understudy_record::StoreId>,
}

impl Witness {
    /// The process that begins there found this log.
    pub(crate) fn found(&mut self, place: usize, frames: &[Frame], last: Index) {
        let records = || frames.iter().filter(|frame| frame.kind == FrameKind::Record);
        let covered = records().next().map_or(last, |frame| frame.position.index.previous());
        let mut log = Mirror { covered, durable: last, ..Mirror::default() };
        for frame in records() {
            log.records.insert(frame.position.index, (frame.position.epoch, checksum(frame)));
        }
        let Store { log: earlier, mut forgotten, .. } = self.stores.remove(&place).unwrap_or_default();
        let unsynced = earlier.records.range(earlier.durable.next()..).map(|(index, (_, sum))| (*index, *sum));
        forgotten.extend(unsynced.filter(|record| !log.has(*record)));
        self.stores.insert(place, Store { log, forgotten, ..Store::default() });
    }

    /// # Errors
    /// If fewer than `copies` other stores have one of the confirmed messages in this store's log.
    pub(crate) fn check_dispensable(&self, place: usize, copies: usize) -> Result<(), String> {
        let has = |store: &Store, id| self.places.get(id).into_iter().flatten().any(|record| store.log.has(*record));
        let others = |id| self.stores.iter().filter(|(at, store)| **at != place && has(store, id)).count();
        let mut own = self.confirmed.iter().filter(|id| self.stores.get(&place).is_some_and(|store| has(store, *id)));
        let needed: Option<&MessageId> = own.find(|id| others(*id) < copies);
        needed.map_or(Ok(()), |id| Err(format!("machine {place} releases a needed copy of message {id}")))
    }

    /// What `who` wrote as primary is on its disk, or on its way to others.
    ///
    /// # Errors
    /// If another process has written under that epoch.
    pub(crate) fn wrote(&mut self, who: &Identity, epoch: Epoch) -> Result<(), String> {
        let writer = self.writers.entry(epoch).or_insert_with(|| who.clone());
        if writer != who {
            return Err(format!("{who} writes under epoch {epoch}, and so did {writer}"));
        }
        Ok(())
    }

    /// The primary at `place` has made `record`. The other replicas get the same frame.
    pub(crate) fn note_record(&mut self, place: usize, frame: &Frame, record: &Record) {
        self.written = (self.written.0 + 1, self.written.1 + frame.len() as u64);
        let Store { staged, forgotten, .. } = self.stores.entry(place).or_default();
        let mut enters =
            |id: MessageId| _ = self.places.entry(id).or_default().insert((frame.position.index, checksum(frame)));
        match record {
            Record::EpochStart { .. } => self.abandoned.append(forgotten),
            Record::Publish { message, .. } | Record::PublishHere { message, .. } => {
                Label::of(&message.body).into_iter().for_each(|label| enters(label.id));
            }
            // The other staged messages are dead letters.
            Record::Staged { message, .. }
                if [INBOX, OUTBOX].map(str::as_bytes).contains(&message.routing_key.as_bytes()) =>
            {
                staged.extend(Label::of(&message.body).map(|label| label.id));
            }
            Record::Transaction { .. } | Record::TransactionWithRejections { .. } => staged.drain(..).for_each(enters),
            _ => {}
        }
    }

    pub(crate) fn mean_record_bytes(&self) -> u64 {
        self.written.1.checked_div(self.written.0).unwrap_or(1)
    }

    /// # Errors
    /// If what is committed would be cut.
    pub(crate) fn ordered(&mut self, place: usize, who: &Identity, order: &JournalCommand) -> Result<(), String> {
        let store = self.stores.entry(place).or_default();
        match order {
            JournalCommand::Append(_, frames) => {
                let log = store.building.as_mut().unwrap_or(&mut store.log);
                for frame in frames {
                    let sum = checksum(frame);
                    if frame.kind == FrameKind::Base {
                        match frame.decode_base() {
                            Ok(BasePiece::Start { sync_point, .. }) => log.covered = sync_point.index,
                            Ok(BasePiece::End { .. }) => {
                                log.floor = log.records.last_key_value().map_or(log.covered, |(index, _)| *index);
                            }
                            _ => {}
                        }
                        continue;
                    }
                    store.forgotten.remove(&(frame.position.index, sum));
                    log.records.insert(frame.position.index, (frame.position.epoch, sum));
                }
            }
            JournalCommand::Truncate(after) => {
                _ = store.log.records.split_off(&after.next());
                store.log.durable = store.log.durable.min(*after);
                if store.compared > *after {
                    return Err(format!("{who} cuts its log after {after}, and {} is committed", store.compared));
                }
            }
            JournalCommand::BeginBase => {
                let earlier = store.building.replace(Mirror::default());
                store.completing.extend(earlier.filter(|log| log.completed.is_some()));
            }
            JournalCommand::CompleteBase(session) => {
                store.building.iter_mut().for_each(|log| log.completed = Some(*session))
            }
            _ => {}
        }
        Ok(())
    }

    /// # Errors
    /// As for [`Self::wrote`].
    pub(crate) fn reported(&mut self, place: usize, who: &Identity, event: &JournalEvent) -> Result<(), String> {
        if let JournalEvent::Durable(Writer::Primary(epoch), _) = event {
            self.wrote(who, *epoch)?;
        }
        let Some(store) = self.stores.get_mut(&place) else { return Ok(()) };
        match event {
            JournalEvent::Durable(_, index) => {
                let log = store.building.as_mut().unwrap_or(&mut store.log);
                log.durable = log.durable.max(*index);
            }
            JournalEvent::BaseCompleted(session) => store.complete_snapshots(*session),
            // A completion in the same batch takes effect, but is not reported.
            JournalEvent::Rebuilt(_) => {
                store.complete_snapshots(Session::MAX);
                store.building = None;
            }
            _ => {}
        }
        Ok(())
    }

    /// # Errors
    /// If what the replica calls committed is not what others did.
    pub(crate) fn committed(&mut self, place: usize, who: &Identity, up_to: Index) -> Result<(), String> {
        let Some(store) = self.stores.get_mut(&place) else { return Ok(()) };
        if up_to <= store.compared {
            return Ok(());
        }
        let log = store.building.as_ref().unwrap_or(&store.log);
        for (index, record) in log.records.range(store.compared.next()..=up_to) {
            let known = self.committed.entry(*index).or_insert(*record);
            if known != record {
                return Err(format!(
                    "record {index} is committed as of epoch {} on {who} and as of epoch {} elsewhere",
                    record.0, known.0
                ));
            }
        }
        store.compared = up_to;
        Ok(())
    }

    /// # Errors
    /// If the backup at `place` offers a truncation that its journal would refuse.
    pub(crate) fn check_hello(&self, place: usize, hello: &Hello) -> Result<(), String> {
        let floor = self.stores.get(&place).map_or(Index(0), |store| store.log.floor);
        if hello.clean && hello.floor < floor {
            let Hello { follower, floor: offered, .. } = hello;
            return Err(format!("{follower} offers to truncate after {offered}, and its snapshot ends after {floor}"));
        }
        Ok(())
    }

    /// # Errors
    /// If another record is committed at the index of this one.
    pub(crate) fn check_committed(&self, frame: &Frame) -> Result<(), String> {
        match self.committed.get(&frame.position.index) {
            Some((epoch, sum)) if *sum != checksum(frame) => {
                Err(format!("the standby has record {}, but one of epoch {epoch} is committed there", frame.position))
            }
            _ => Ok(()),
        }
    }

    /// The same for a record that a filter may have rewritten. An epoch has one record at each index.
    pub(crate) fn check_committed_epoch(&self, position: Position) -> Result<(), String> {
        match self.committed.get(&position.index) {
            Some((epoch, _)) if *epoch != position.epoch => {
                Err(format!("the standby has record {position}, but one of epoch {epoch} is committed there"))
            }
            _ => Ok(()),
        }
    }

    /// The epoch of the first record from `index` on that a replica has seen committed.
    pub(crate) fn committed_epoch_from(&self, index: Index) -> Option<Epoch> {
        self.committed.range(index..).next().map(|(_, (epoch, _))| *epoch)
    }

    /// The epoch of the last record that any replica has seen committed.
    pub(crate) fn committed_epoch(&self) -> Epoch {
        self.committed.last_key_value().map_or(Epoch(0), |(_, (epoch, _))| *epoch)
    }

    /// A confirmed message that is in no record up to `index`.
    pub(crate) fn confirmed_after(&self, index: Index) -> Option<MessageId> {
        self.confirmed.iter().copied().find(|id| self.records_of(*id).next().is_some_and(|(first, _)| first > index))
    }

    /// How many committed records put the message into a queue.
    pub(crate) fn committed_copies(&self, id: MessageId) -> usize {
        let is_committed = |(index, sum): &&(Index, u64)| self.committed.get(index).is_some_and(|(_, it)| it == sum);
        self.places.get(&id).map_or(0, |places| places.iter().filter(is_committed).count())
    }

    /// A client was told that `id` is safe.
    ///
    /// # Errors
    /// If it is not on every member of the set in force.
    pub(crate) fn confirmed(
        &mut self,
        id: MessageId,
        from_memory: bool,
        lease: Option<&Lease>,
        all: &[Standing],
    ) -> Result<(), String> {
        if !from_memory {
            self.from_memory.remove(&id);
        }
        if self.confirmed.insert(id) && from_memory {
            self.from_memory.insert(id);
        }
        match lease {
            Some(lease) => self.check_members(lease, all, [id].iter()),
            None => Ok(()),
        }
    }

    /// # Errors
    /// If a member of the set lacks something that was confirmed.
    pub(crate) fn lease_changed(&self, lease: &Lease, all: &[Standing]) -> Result<(), String> {
        self.check_members(lease, all, self.confirmed.iter())
    }

    /// The recovery of a deleted Lease compares only what is on disk, so it may give up any record that is not committed.
    pub(crate) fn note_continuity(&mut self, lease: &Lease) {
        let since = lease.continuity().since;
        if std::mem::replace(&mut self.continuous_since, since) != since {
            let is_committed = |(index, sum): &RecordId| self.committed.get(index).is_some_and(|(_, it)| it == sum);
            self.abandoned.extend(self.places.values().flatten().filter(|record| !is_committed(record)));
        }
    }

    /// A primary has named its successor in `lease`.
    ///
    /// # Errors
    /// If that process lacks a message that was confirmed from memory.
    pub(crate) fn check_successor(&self, lease: &Lease, all: &[Standing]) -> Result<(), String> {
        let Some(successor) = lease.holder() else { return Ok(()) };
        let standing = all.iter().find(|standing| standing.identity.as_ref() == Some(successor));
        let Some(store) = standing.and_then(|standing| self.stores.get(&standing.place)) else { return Ok(()) };
        // A `multiple` ack also spans publishes that were refused, and those have no record.
        let is_lacking = |id: &&MessageId| {
            let is_missing = |records: &BTreeSet<RecordId>| !records.iter().any(|record| store.log.has(*record));
            self.places.get(id).is_some_and(is_missing) && !self.is_abandoned(**id)
        };
        match self.from_memory.iter().find(is_lacking) {
            Some(id) => {
                Err(format!("message {id} is confirmed, and the switchover goes to {successor}, which lacks it"))
            }
            None => Ok(()),
        }
    }

    /// Whether the message was confirmed from memory, and may be lost.
    pub(crate) fn is_abandoned(&self, id: MessageId) -> bool {
        self.from_memory.contains(&id) && self.records_of(id).any(|record| self.abandoned.contains(&record))
    }

    pub(crate) fn is_on_any_disk(&self, id: MessageId) -> bool {
        self.stores.values().any(|store| self.records_of(id).any(|record| store.log.has_durably(record)))
    }

    pub(crate) fn has_other_store_written_since(&self, epoch: Epoch) -> bool {
        let store = self.writers.get(&epoch).map(|writer| writer.store);
        self.writers.range(epoch..).any(|(_, writer)| Some(writer.store) != store)
    }

    fn records_of(&self, id: MessageId) -> impl Iterator<Item = RecordId> {
        self.places.get(&id).into_iter().flatten().copied()
    }

    fn check_members<'a>(
        &self,
        lease: &Lease,
        all: &[Standing],
        ids: impl Iterator<Item = &'a MessageId> + Clone,
    ) -> Result<(), String> {
        for standing in all {
            let Some(member) = lease
                .in_sync()
                .iter()
                .find(|member| member.name == standing.name && Some(member.store) == standing.store)
            else {
                continue; // not a member, or one whose disk is gone
            };
            let of_process = member.process.is_some();
            if of_process && standing.identity.as_ref().is_none_or(|identity| !member.is(identity)) {
                continue; // its memory is gone
            }
            let Some(store) = self.stores.get(&standing.place) else { continue };
            for id in ids.clone() {
                let Some(places) = self.places.get(id) else { continue };
                let log = &store.log;
                let from_memory = self.from_memory.contains(id);
                let holds = places.iter().any(|record| match (from_memory, of_process) {
                    (true, _) => log.has(*record) || store.forgotten.contains(record),
                    (false, true) => log.has(*record),
                    (false, false) => log.has_durably(*record),
                });
                if !holds && !self.is_abandoned(*id) {
                    return Err(format!(
                        "message {id} is confirmed, and member {member} of the set of epoch {} does not hold it \
                         (records {places:?}, covered to {}, durable to {})",
                        lease.epoch(),
                        log.covered,
                        log.durable
                    ));
                }
            }
        }
        Ok(())
    }
}

/// Of the frame's position and content: its header carries the one and a checksum of the other.
fn checksum(frame: &Frame) -> u64 {
    // A message of an unreplicated queue is only in its primary's log. The others have a placeholder.
    let frame = frame.clone().for_followers().unwrap_or_else(|_| frame.clone());
    let header = frame.pieces().next().and_then(|head| head.get(..FRAME_HEADER_BYTES)).unwrap_or_default();
    let words = header.as_chunks().0.iter().map(|word| u64::from_le_bytes(*word));
    words.fold(0xcbf2_9ce4_8422_2325, |sum, word| (sum ^ word).wrapping_mul(0x9e37_79b9_7f4a_7c15).rotate_left(29))
}
