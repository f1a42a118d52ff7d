//! Asks peers for the records that recovery lacks. A record has the same bytes on every replica.
//!
//! A copy is taken only if the stored checksum, or everything else, still equals that of the copy. For a larger hole, the
//! peer must have the next intact record, and therefore the same ones before it.

use std::collections::BTreeMap;

use bytes::Bytes;
use understudy_record::{Frame, FrameKind, Index, LogId, Position};

use crate::StorageFile;
use crate::combine::{combine, majority};
use crate::peers::{CopyRequest, Peers, bytes_of, frames_in};
use crate::storage::read_full;
use crate::unverified::{CHECKSUM_BYTES, Unverified};

pub(super) struct Supply<'a> {
    peers: &'a dyn Peers,
    log: Option<LogId>,
    lacks_answer: bool,
    has_met_damage: bool,
    voted_head: Option<Vec<u8>>,
}

impl<'a> Supply<'a> {
    pub(super) fn new(peers: &'a dyn Peers, log: Option<LogId>) -> Self {
        Self { peers, log, lacks_answer: false, has_met_damage: false, voted_head: None }
    }

    pub(super) fn lacks_answer(&self) -> bool {
        self.lacks_answer
    }

    /// Whether a peer's copy was damaged too.
    pub(super) fn has_met_damage(&self) -> bool {
        self.has_met_damage
    }

    /// After [`Self::single`] has failed: the header and metadata as most copies have them, if that differs from the own.
    pub(super) fn voted_head(&self) -> Option<&[u8]> {
        self.voted_head.as_deref()
    }

    /// The record `index`, of which `file` has a damaged form at `offset`.
    pub(super) fn single(&mut self, index: Index, file: &dyn StorageFile, offset: u64) -> Option<Vec<u8>> {
        // The primary that wrote a record may have more in it than its backups.
        let own_form = |frame: Frame| {
            let mut forms = [Ok(frame.clone()), frame.for_followers()].into_iter().flatten().map(|it| bytes_of(&[it]));
            forms.find(|form| was_stored(file, offset, form)).map(Vec::from)
        };
        let all: Vec<usize> = (0..self.peers.count()).collect();
        all.iter().find_map(|peer| own_form(self.records(*peer, index).remove(&index)?)).or_else(|| {
            let mut copies: Vec<Bytes> = self.stored(&all, index);
            if let Some(own) = Unverified::read(file, offset) {
                let own_bytes: Bytes = own.bytes();
                copies.push(own_bytes.clone());
                let head: Vec<u8> = majority(&own_bytes, &copies)[..own.head_len()].to_vec();
                let is_same_record: bool = head[..CHECKSUM_BYTES] == own_bytes[..CHECKSUM_BYTES];
                self.voted_head = Some(head).filter(|head| is_same_record && !own_bytes.starts_with(head));
            }
            own_form(combine(&copies, |frame| own_form(frame.clone()).is_some())?)
        })
    }

    /// The records between `last` and `next`. `None` if one is missing, or they have more than `limit` bytes.
    pub(super) fn between(&mut self, last: Index, next: Position, limit: u64) -> Option<Vec<u8>> {
        let all = 0..self.peers.count();
        let peers: Vec<usize> =
            all.filter(|peer| self.records(*peer, next.index).values().any(|it| it.position == next)).collect();
        let (mut bytes, mut fetched): (Vec<u8>, BTreeMap<Index, Frame>) = Default::default();
        for index in (last.next().0..next.index.0).map(Index) {
            if !fetched.contains_key(&index) {
                let mut answers = peers.iter().map(|peer| self.records(*peer, index));
                fetched = answers.find(|it| it.contains_key(&index)).unwrap_or_default();
            }
            let is_wanted = |frame: &Frame| frame.kind == FrameKind::Record && frame.position.index == index;
            let frame: Frame = fetched.remove(&index).or_else(|| combine(&self.stored(&peers, index), is_wanted))?;
            bytes.extend(frame.for_followers().ok()?.pieces().flatten());
            limit.checked_sub(bytes.len() as u64)?;
        }
        Some(bytes)
    }

    fn records(&mut self, peer: usize, from: Index) -> BTreeMap<Index, Frame> {
        let frames = self.ask(peer, |log| CopyRequest::Records { log, from }).and_then(frames_in).into_iter().flatten();
        frames.filter(|it| it.kind == FrameKind::Record).map(|it| (it.position.index, it)).collect()
    }

    fn stored(&mut self, peers: &[usize], index: Index) -> Vec<Bytes> {
        let answers = peers.iter().filter_map(|peer| self.ask(*peer, |log| CopyRequest::Unverified { log, index }));
        let copies: Vec<Bytes> = answers.filter(|copy| !copy.is_empty()).collect();
        self.has_met_damage |= copies.iter().any(|copy| frames_in(copy.clone()).is_none());
        copies
    }

    fn ask(&mut self, peer: usize, request: impl FnOnce(LogId) -> CopyRequest) -> Option<Bytes> {
        let answer: Option<Bytes> = self.peers.ask(peer, &request(self.log?));
        self.lacks_answer |= answer.is_none();
        answer
    }
}

/// Whether the bytes at `offset` are a damaged form of `item`.
pub(super) fn was_stored(file: &dyn StorageFile, offset: u64, item: &[u8]) -> bool {
    let mut stored: Vec<u8> = vec![0; item.len()];
    read_full(file, &mut stored, offset).is_ok_and(|len| len == item.len())
        && (stored[..CHECKSUM_BYTES] == item[..CHECKSUM_BYTES]) != (stored[CHECKSUM_BYTES..] == item[CHECKSUM_BYTES..])
}
