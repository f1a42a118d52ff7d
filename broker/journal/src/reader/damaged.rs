//! Reading from a damaged store: first what is intact here, then the rest from peers. Also the answers to their requests.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use understudy_record::variant::{Variant, is_broken};
use understudy_record::{Frame, FrameKind, Index, LogId, Position};

use super::{Located, LogReader, MAX_READ_ATTEMPTS, ReadError, lock};
use crate::combine::combine;
use crate::damage::DamageReport;
use crate::locations::{Location, LocationTable};
use crate::peers::{CopyRequest, MAX_WANTED_MESSAGES, Peers, bytes_of, frames_in};
use crate::salvage::Salvage;
use crate::unverified::Unverified;

/// The records in one answer.
const COPIED_RECORD_BYTES: usize = 256 << 10;

/// Each readable message, or `None` if the store does not have it. Unreadable ones are absent.
type Available = BTreeMap<Index, Option<Frame>>;

impl LogReader {
    /// Like [`Self::messages_if_there`], but omits the damaged messages that no peer has supplied.
    ///
    /// # Errors
    /// If the system lacks a resource, or the log changed during the read.
    pub fn available_messages(&mut self, indexes: &[Index]) -> Result<Vec<(Index, Option<Frame>)>, ReadError> {
        match self.intact_messages(indexes) {
            Err(error) if error.is_damage() => Ok(self.recover_messages(indexes)?.0.into_iter().collect()),
            frames => Ok(indexes.iter().copied().zip(frames?).collect()),
        }
    }

    /// Tries the messages once more. Returns those that are unreadable, and whether every peer has said that it has no copy.
    ///
    /// # Errors
    /// As [`Self::available_messages`].
    pub fn confirm_unreadable(&mut self, indexes: &[Index]) -> Result<(Vec<Index>, bool), ReadError> {
        let (mut unreadable, mut is_certain): (Vec<Index>, bool) = (Vec::new(), true);
        for indexes in indexes.chunks(MAX_WANTED_MESSAGES) {
            let (available, have_answered): (Available, bool) = self.recover_messages(indexes)?;
            let before: usize = unreadable.len();
            unreadable.extend(indexes.iter().filter(|index| !available.contains_key(index)));
            is_certain &= have_answered || unreadable.len() == before;
        }
        Ok((unreadable, is_certain))
    }

    /// Answers a peer with what this store can read by itself. During a full resync, that comes from the old log.
    ///
    /// # Errors
    /// As [`Self::available_messages`].
    pub fn copies(&mut self, request: &CopyRequest) -> Result<Bytes, ReadError> {
        let (version, own, previous) = {
            let shared = lock(&self.shared);
            (shared.version, shared.log_id, shared.previous.clone())
        };
        let mut frames: Vec<Frame> = Vec::new();
        match (request, previous) {
            (_, Some(previous)) => {
                let copies: Bytes = Self::new(self.storage.clone(), self.store, previous).copies(request)?;
                return self.unchanged_since(version).map(|()| copies);
            }
            (CopyRequest::Unverified { log, index }, None) if own == Some(*log) => {
                return Ok(self.unverified(*index).unwrap_or_default());
            }
            (CopyRequest::Messages { log, positions }, None) if own == Some(*log) => {
                let wanted = positions.iter().take(MAX_WANTED_MESSAGES).filter(|position| self.has(**position));
                let mut indexes: Vec<Index> = wanted.map(|position| position.index).collect();
                indexes.sort_unstable();
                frames.extend(self.salvage_messages(&indexes)?.into_values().flatten());
            }
            (CopyRequest::Records { log, from }, None) if own == Some(*log) => {
                match self.read_into(&mut frames, *from, COPIED_RECORD_BYTES) {
                    Err(error) if !error.is_damage() && !matches!(error, ReadError::Gone { .. }) => return Err(error),
                    _ if frames.is_empty() => frames.extend(self.salvage_record(*from)?),
                    _ => {}
                }
            }
            _ => {}
        }
        self.unchanged_since(version).map(|()| bytes_of(&frames))
    }

    pub fn damage(&self) -> DamageReport {
        lock(&self.shared).damage.report()
    }

    /// Up to `limit` of the [unreadable](DamageReport::unreadable) indexes above `after`, ascending.
    pub fn unreadable(&self, after: Index, limit: usize) -> Vec<Index> {
        let shared = lock(&self.shared);
        let mut indexes = shared.damage.unreadable().iter();
        indexes.advance_to(after.0.saturating_add(1));
        indexes.take(limit).map(Index).collect()
    }

    /// The first error in each file that was found damaged since the last call.
    pub fn take_findings(&self) -> Vec<String> {
        lock(&self.shared).damage.take_unreported()
    }

    /// Also returns whether all peers that it asked have answered.
    pub(super) fn recover_messages(&self, indexes: &[Index]) -> Result<(Available, bool), ReadError> {
        let version: u64 = lock(&self.shared).version;
        let mut available: Available = self.salvage_messages(indexes)?;
        let mut have_answered: bool = self.fetch_messages(indexes, &mut available);
        for &index in indexes {
            if !available.contains_key(&index) {
                let (frame, is_certain) = self.reconstruct(index, |frame| frame.message_index() == Some(index));
                available.extend(frame.map(|frame| (index, Some(frame))));
                have_answered &= is_certain;
            }
        }
        self.unchanged_since(version)?;
        let mut shared = lock(&self.shared);
        indexes.iter().for_each(|index| shared.damage.set_unreadable(*index, !available.contains_key(index)));
        Ok((available, have_answered))
    }

    /// Consecutive records from one that a plain read cannot reach. Empty if there is no good copy.
    pub(super) fn recover_records(&self, from: Index) -> Result<Vec<Frame>, ReadError> {
        let version: u64 = lock(&self.shared).version;
        let mut frames: Vec<Frame> = self.salvage_record(from)?.into_iter().collect();
        if let Some((peers, log)) = self.peers().filter(|_| frames.is_empty()) {
            let is_own = |(frame, index): &(Frame, u64)| {
                frame.kind == FrameKind::Record && frame.position.index.0 == *index && self.has(frame.position)
            };
            let answers = (0..peers.count()).filter_map(|peer| peers.ask(peer, &CopyRequest::Records { log, from }));
            let own = |answer: Vec<Frame>| answer.into_iter().zip(from.0..).take_while(is_own).map(|it| it.0).collect();
            frames = answers
                .filter_map(frames_in)
                .map(own)
                .find(|frames: &Vec<Frame>| !frames.is_empty())
                .unwrap_or_default();
            lock(&self.shared).damage.note_fetched(frames.len());
        }
        if frames.is_empty() {
            frames.extend(self.reconstruct(from, |it| it.kind == FrameKind::Record && it.position.index == from).0);
        }
        self.unchanged_since(version).map(|()| frames)
    }

    fn fetch_messages(&self, indexes: &[Index], available: &mut Available) -> bool {
        let Some((peers, log)) = self.peers() else { return true };
        let mut have_answered: bool = true;
        for peer in to_ask(&*peers) {
            let missing = indexes.iter().filter(|index| !available.contains_key(index));
            let wanted: Vec<Position> = missing.filter_map(|index| lock(&self.shared).position_of(*index)).collect();
            for positions in wanted.chunks(MAX_WANTED_MESSAGES) {
                let request: CopyRequest = CopyRequest::Messages { log, positions: positions.to_vec() };
                let Some(frames) = peers.ask(peer, &request).and_then(frames_in) else {
                    have_answered = false;
                    break;
                };
                lock(&self.shared).damage.note_fetched(frames.len());
                let is_wanted = |index: &Index| positions.iter().any(|position| position.index == *index);
                let keyed = |frame: Frame| Some((frame.message_index().filter(is_wanted)?, Some(frame)));
                available.extend(frames.into_iter().filter_map(keyed));
            }
        }
        have_answered
    }

    /// Combines the damaged copy here with those of the peers, and also returns whether all of them have answered. Without
    /// a copy here, the peers combine theirs.
    fn reconstruct(&self, index: Index, is_wanted: impl Fn(&Frame) -> bool) -> (Option<Frame>, bool) {
        let Some(((peers, log), own)) = self.peers().zip(self.unverified(index)) else { return (None, true) };
        let answers = to_ask(&*peers).filter_map(|peer| peers.ask(peer, &CopyRequest::Unverified { log, index }));
        let mut copies: Vec<Bytes> = std::iter::once(own).chain(answers).collect();
        let have_answered: bool = copies.len() > peers.count();
        copies.retain(|copy| !copy.is_empty());
        let frame: Option<Frame> = combine(&copies, |frame| is_wanted(frame) && self.has(frame.position));
        lock(&self.shared).damage.note_fetched(frame.iter().len());
        (frame, have_answered)
    }

    /// The stored bytes of a message or record, if its frame can still be found.
    fn unverified(&self, index: Index) -> Option<Bytes> {
        let table: Option<Arc<LocationTable>> = lock(&self.shared).older.table.clone();
        let (id, offset) = match table.filter(|table| index <= table.last()) {
            Some(table) => table.find(&[index]).ok()?.pop().map(|(_, Location { id, offset, .. })| (id, offset))?,
            None => match self.locate(index).ok()?? {
                Located { id, offset, exact: true, .. } => (id, offset),
                Located { id, offset, until, end, .. } => {
                    let file = self.storage.open(&id.name()).ok()?;
                    return Salvage::new(file, self.store, id, offset..until.unwrap_or(end)).unverified(index);
                }
            },
        };
        Some(Unverified::read(&*self.storage.open(&id.name()).ok()?, offset)?.bytes())
    }

    fn peers(&self) -> Option<(Arc<dyn Peers>, LogId)> {
        let shared = lock(&self.shared);
        shared.peers.clone().zip(shared.log_id)
    }

    fn has(&self, position: Position) -> bool {
        lock(&self.shared).position_of(position.index) == Some(position)
    }

    fn salvage_record(&self, index: Index) -> Result<Option<Frame>, ReadError> {
        let frame: Option<Frame> = self.salvage(&[index])?.into_values().flatten().next();
        Ok(frame.filter(|frame| frame.kind == FrameKind::Record))
    }

    fn salvage_messages(&self, indexes: &[Index]) -> Result<Available, ReadError> {
        let mut available: Available = self.salvage(indexes)?;
        available.values_mut().for_each(|frame| _ = frame.take_if(|frame| frame.message_index().is_none()));
        Ok(available)
    }

    /// Reads the messages or other records that are intact here.
    fn salvage(&self, indexes: &[Index]) -> Result<Available, ReadError> {
        for _ in 0..MAX_READ_ATTEMPTS {
            let moves: u64 = lock(&self.shared).moves;
            let available: Result<Available, ReadError> = self.salvage_once(indexes);
            let is_whole: bool = available.as_ref().is_ok_and(|it| it.values().flatten().count() == indexes.len());
            if is_whole || lock(&self.shared).moves == moves {
                return available;
            }
        }
        Err(ReadError::Changed)
    }

    fn salvage_once(&self, indexes: &[Index]) -> Result<Available, ReadError> {
        let (mut available, mut scanned): (Available, Vec<(Index, Located)>) = Default::default();
        for &index in indexes {
            match self.locate(index)?.filter(|located| !located.exact) {
                Some(located) => scanned.push((index, located)),
                None => {
                    let frames: Option<Vec<Option<Frame>>> = unless_damaged(self.find_messages(&[index]))?;
                    available.extend(frames.into_iter().flatten().map(|frame| (index, frame)));
                }
            }
        }
        for run in scanned.chunk_by(|(_, one), (_, next)| (one.id, one.offset) == (next.id, next.offset)) {
            let Located { version, id, end, offset, until, .. } = run[run.len() - 1].1;
            let Some(file) = unless_damaged(self.open(id, version))? else { continue };
            let wanted: Vec<Index> = run.iter().map(|(index, _)| *index).collect();
            let (found, error) = Salvage::new(file, self.store, id, offset..until.unwrap_or(end)).find(&wanted);
            if unless_damaged(error.map_or(Ok(()), |error| Err(self.scan_error(error, version, id))))?.is_some() {
                available.extend(wanted.into_iter().map(|index| (index, None)));
            }
            available.extend(found.into_iter().map(|(index, frame)| (index, Some(frame))));
        }
        Ok(available)
    }
}

fn to_ask(peers: &dyn Peers) -> std::ops::Range<usize> {
    0..if is_broken(Variant::RepairFromOnePeer) { 1 } else { peers.count() }
}

pub(super) fn unless_damaged<T>(read: Result<T, ReadError>) -> Result<Option<T>, ReadError> {
    match read {
        Err(error) if error.is_damage() => Ok(None),
        read => read.map(Some),
    }
}
