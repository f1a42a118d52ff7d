//! One pass of an inspection. It reads the directory, the segment headers and the checkpoint, and then `walk` reads the
//! frames. Segments are opened one at a time, so their number is not limited by file descriptors.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use understudy_record::version::ClusterVersion;
use understudy_record::{BasePiece, Index, Position};

use super::live::{Census, Range};
use super::walk;
use super::{
    CheckpointSeen, Damage, Depth, InspectError, Inspection, Leftover, SegmentRole, SegmentSeen, Stopped, StoreSeen,
};
use crate::Storage;
use crate::checkpoint::{CHECKPOINT_NAME, Entry, FindError, Found, Manifest};
use crate::error::Failure;
use crate::files::{Checkpoint, FileName, Files, Missing, has_frames, len_of};
use crate::order::SequenceCheck;
use crate::recovery;
use crate::segment::{HeaderError, SegmentHeader, SegmentId, SegmentKind};
use crate::store::{STORE_NAME, StoreMeta};

/// A segment in use, with its header.
pub(super) struct Segment {
    pub(super) id: SegmentId,
    pub(super) role: SegmentRole,
    /// Its manifest entry, if it is a kept segment.
    pub(super) entry: Option<Entry>,
    /// The file's length.
    pub(super) len: u64,
    pub(super) header: Result<SegmentHeader, HeaderFault>,
}

pub(super) enum HeaderFault {
    Wrong(HeaderError),
    Unreadable(Damage),
}

pub(super) fn read(storage: &dyn Storage, depth: Depth) -> Result<Inspection, Stopped> {
    let mut names = list(storage)?;
    names.sort_unstable();
    let mut found = Inspection {
        place: storage.place(),
        depth,
        store: None,
        checkpoint: None,
        segments: Vec::new(),
        last: None,
        committed: Index(0),
        cut: None,
        leftovers: Vec::new(),
        damage: Vec::new(),
        bytes_read: 0,
    };
    if !FileName::Store.is_in(&names) {
        found.damage.push(store_missing(storage, &names)?);
        list_unclassified(storage, &names, &mut found)?;
        return Ok(found);
    }
    let meta = match StoreMeta::read(storage) {
        Ok(meta) => meta,
        Err(error) => {
            found.damage.push(Damage::of_opening(STORE_NAME, error)?);
            list_unclassified(storage, &names, &mut found)?;
            return Ok(found);
        }
    };
    let meta = &meta;
    let StoreMeta { id, epoch: known_epoch, generation, version, .. } = *meta;
    found.store = Some(StoreSeen { id, known_epoch, generation, version });
    if let Err(error) = recovery::check_version(storage, meta, ClusterVersion::NEWEST) {
        found.damage.push(Damage::of_opening(STORE_NAME, error)?);
    }

    let checkpoint = find_checkpoint(storage, meta, &names, &mut found)?;
    let files = Files::sort(&names, meta, &checkpoint);
    let segments = open_segments(storage, meta, &files, &mut found)?;
    found.leftovers = leftovers(storage, files);
    let (order, census) = match &checkpoint {
        Checkpoint::Current(checkpoint) => match read_checkpoint(storage, checkpoint, &segments, &mut found)? {
            Some((order, census)) => (Some(order), Some(census)),
            None => (None, None),
        },
        Checkpoint::None => (Some(SequenceCheck::of_log(meta.generation)), None),
        Checkpoint::Damaged => (None, None),
    };
    walk::all(storage, meta, &segments, order, census.as_ref(), &mut found)?;
    Ok(found)
}

fn list(storage: &dyn Storage) -> Result<Vec<String>, Stopped> {
    let not_a_store = |why| Stopped::Error(InspectError::NotAStore { place: storage.place(), why });
    storage.list().map_err(|error| match error.kind() {
        io::ErrorKind::NotFound => not_a_store("there is no such directory"),
        io::ErrorKind::NotADirectory => not_a_store("it is not a directory"),
        _ => Failure::of(storage, "list", "the files")(error).into(),
    })
}

/// Handles a missing `store` file. That is damage if the directory holds a log, and otherwise it is not a store.
fn store_missing(storage: &dyn Storage, names: &[String]) -> Result<Damage, Stopped> {
    let is_segment = |name: &&String| matches!(FileName::of(name), FileName::Segment(_));
    let mut holds_log = FileName::Checkpoint.is_in(names);
    for name in names.iter().filter(is_segment) {
        holds_log |= has_frames(storage, name)?;
    }
    if holds_log {
        return Ok(Damage::missing(
            STORE_NAME,
            0,
            "the directory contains a log, but this file, which identifies it, is missing",
        ));
    }
    let why = match names {
        [] => "it is empty",
        names if names.iter().any(|name| is_segment(&name)) || FileName::Lock.is_in(names) => {
            "a broker has opened it but has not written anything yet"
        }
        _ => "it contains no `store` file and no log",
    };
    Err(Stopped::Error(InspectError::NotAStore { place: storage.place(), why }))
}

/// Lists all segments without reading them. Without a valid `store` file, it is unknown which are in use.
fn list_unclassified(storage: &dyn Storage, names: &[String], found: &mut Inspection) -> Result<(), Stopped> {
    for name in names {
        let FileName::Segment(id) = FileName::of(name) else { continue };
        let role = match id.kind {
            SegmentKind::Log => SegmentRole::Log,
            SegmentKind::Kept => SegmentRole::Kept,
        };
        found.segments.push(SegmentSeen::unread(name.clone(), role, len_of(storage, name)?));
    }
    Ok(())
}

fn find_checkpoint(
    storage: &dyn Storage,
    meta: &StoreMeta,
    names: &[String],
    found: &mut Inspection,
) -> Result<Checkpoint, Stopped> {
    Checkpoint::find(storage, meta, names).or_else(|error| {
        found.damage.push(checkpoint_damage(error)?);
        Ok(Checkpoint::Damaged)
    })
}

fn checkpoint_damage(error: FindError) -> Result<Damage, Stopped> {
    Ok(match error {
        FindError::Io(error) => Damage::unreadable(CHECKPOINT_NAME, 0, &error)?,
        FindError::Newer { found } => Damage::newer(CHECKPOINT_NAME, 0, found),
        FindError::Bad { offset, reason } => Damage::bytes(CHECKPOINT_NAME, offset, reason),
    })
}

/// Lists leftovers and foreign files, sorted by name.
fn leftovers(storage: &dyn Storage, files: Files) -> Vec<Leftover> {
    let ours = files.leftovers.into_iter().filter_map(|leftover| {
        // Skip a file that has been removed since the listing.
        let bytes = len_of(storage, &leftover.name).ok()?;
        Some(Leftover { name: leftover.name, bytes, what: leftover.what, is_removed_at_opening: true })
    });
    // A foreign entry is not opened: it may be a directory, for example.
    let foreign = files.foreign.into_iter();
    let foreign =
        foreign.map(|name| Leftover { name, bytes: 0, what: "not an Understudy file", is_removed_at_opening: false });
    let mut seen: Vec<_> = ours.chain(foreign).collect();
    seen.sort_unstable_by(|a, b| a.name.cmp(&b.name));
    seen
}

/// Reads the headers of all segments in use, and records missing segments and invalid headers as damage.
fn open_segments(
    storage: &dyn Storage,
    meta: &StoreMeta,
    files: &Files,
    found: &mut Inspection,
) -> Result<Vec<Segment>, Stopped> {
    let mut segments = Vec::new();
    for (id, entry) in &files.kept {
        let role = match id.kind {
            SegmentKind::Log => SegmentRole::KeptLog,
            SegmentKind::Kept => SegmentRole::Kept,
        };
        match open_segment(storage, meta, *id, role) {
            Ok(segment) => {
                let segment = Segment { entry: *entry, ..segment };
                found
                    .damage
                    .extend(entry.and_then(|entry| Missing::end_of(&entry, segment.len)).map(Damage::of_missing));
                segments.push(segment);
            }
            Err(Stopped::Changed) => found.damage.push(Damage::of_missing(Missing::named(*id))),
            Err(other) => return Err(other),
        }
    }
    found.damage.extend(files.gaps().map(Damage::of_missing));
    for id in &files.log {
        segments.push(open_segment(storage, meta, *id, SegmentRole::Log)?);
    }
    for (at, segment) in segments.iter().enumerate() {
        // An invalid header in the last log segment may be a torn tail. `walk` decides that.
        if at + 1 < segments.len() || segment.role != SegmentRole::Log {
            found.damage.extend(segment.header_damage());
        }
        let mut seen = SegmentSeen::unread(segment.id.name(), segment.role, segment.len);
        seen.range = segment.entry.map(|entry| (entry.first, entry.last));
        found.segments.push(seen);
    }
    Ok(segments)
}

fn open_segment(storage: &dyn Storage, meta: &StoreMeta, id: SegmentId, role: SegmentRole) -> Result<Segment, Stopped> {
    let name = id.name();
    let file = storage.open(&name).map_err(Failure::of(storage, "open", &name))?;
    let len = file.len().map_err(Failure::of(storage, "measure", &name))?;
    let header = match SegmentHeader::read(&*file, meta.id, id) {
        Ok(header) => header.map_err(HeaderFault::Wrong),
        Err(error) => Err(HeaderFault::Unreadable(Damage::unreadable(&name, 0, &error)?)),
    };
    Ok(Segment { id, role, entry: None, len, header })
}

impl Segment {
    pub(super) fn header_damage(&self) -> Option<Damage> {
        match &self.header {
            Ok(_) => None,
            Err(HeaderFault::Wrong(HeaderError::Bad(reason))) => Some(Damage::bytes(self.id.name(), 0, *reason)),
            Err(HeaderFault::Wrong(HeaderError::Newer { found })) => Some(Damage::newer(self.id.name(), 0, *found)),
            Err(HeaderFault::Wrong(HeaderError::Another(reason))) => Some(Damage::bytes(self.id.name(), 0, &**reason)),
            Err(HeaderFault::Unreadable(damage)) => Some(damage.clone()),
        }
    }

    /// The last record before this segment, if its header is valid.
    pub(super) fn before(&self) -> Option<Position> {
        self.header.as_ref().ok().map(|header| header.before)
    }
}

/// The range of indexes that each segment covers, according to the headers and the manifest.
fn ranges(segments: &[Segment], manifest: &Manifest) -> Vec<Range> {
    let mut ranges = Vec::new();
    let snapshot: BTreeSet<SegmentId> = manifest.snapshot.iter().map(|entry| entry.id).collect();
    // Iterate backwards, because a log segment's range ends where the next one's begins.
    let mut last = Index(u64::MAX);
    for (at, segment) in segments.iter().enumerate().rev().filter(|(_, segment)| !snapshot.contains(&segment.id)) {
        match (segment.entry, segment.before()) {
            (Some(entry), _) => ranges.push(Range { first: entry.first, last: entry.last, segment: at }),
            (None, Some(before)) => {
                let first = before.index.next().max(manifest.first_record);
                ranges.push(Range { first, last, segment: at });
                last = before.index;
            }
            (None, None) => {}
        }
    }
    ranges
}

/// Reads the checkpoint's pieces. If they are invalid or incomplete, records the damage and returns `None`.
fn read_checkpoint(
    storage: &dyn Storage,
    checkpoint: &Found,
    segments: &[Segment],
    found: &mut Inspection,
) -> Result<Option<(SequenceCheck, Census)>, Stopped> {
    let mut census: Census = Census::new(ranges(segments, &checkpoint.manifest), segments.len());
    let Manifest { log_start, first_record, .. } = checkpoint.manifest;
    let bytes = len_of(storage, CHECKPOINT_NAME)?;
    found.bytes_read += bytes;
    let mut seen = CheckpointSeen { bytes, log_start, first_record, ..CheckpointSeen::default() };
    let mut unlocated_at = None;
    let order = SequenceCheck::of_checkpoint(checkpoint, &mut |offset, frame| {
        let piece = frame.decode_base().map_err(|error| Damage::undecodable(CHECKPOINT_NAME, offset, &error))?;
        seen.count(&piece, &mut census);
        if census.unlocated > 0 {
            unlocated_at.get_or_insert(offset);
        }
        Ok(())
    });
    let order = match order {
        Ok(order) => order,
        Err(unread) => {
            found.damage.push(Damage::of_unread(CHECKPOINT_NAME, unread)?);
            return Ok(None);
        }
    };
    let positions: BTreeMap<SegmentId, usize> = segments.iter().map(|segment| segment.id).zip(0..).collect();
    if let Err(error) = checkpoint.table().and_then(|table| table.map_or(Ok(()), |it| census.locate(&it, &positions))) {
        found.damage.push(checkpoint_damage(error)?);
        return Ok(None);
    }
    // Earlier damage would explain the missing messages, so do not report them again.
    if let Some(offset) = unlocated_at.filter(|_| census.unlocated > 0 && found.damage.is_empty()) {
        let reason = format!("{} of the messages referenced from this offset on are in no segment", census.unlocated);
        found.damage.push(Damage::missing(CHECKPOINT_NAME, offset, reason));
    }
    let Census { messages, message_bytes, held, .. } = census;
    // After the checkpoint's last piece, `head.last` is the checkpoint's position.
    let (sync_point, floor) = (order.state.head.last, order.state.floor());
    found.checkpoint = Some(CheckpointSeen { sync_point, floor, messages, message_bytes, held, ..seen });
    Ok(Some((order, census)))
}

impl CheckpointSeen {
    fn count(&mut self, piece: &BasePiece, census: &mut Census) {
        match piece {
            BasePiece::In { piece, .. } => self.count(piece, census),
            BasePiece::Exchange(_) => self.exchanges += 1,
            BasePiece::Queue { .. } => self.queues += 1,
            BasePiece::Binding(_) => self.bindings += 1,
            BasePiece::Held { messages, .. } => messages.iter().for_each(|message| census.count(message)),
            BasePiece::Parts { message, parts } => census.count_parts(*message, parts),
            BasePiece::Start { .. }
            | BasePiece::Vhost { .. }
            | BasePiece::Admin(_)
            | BasePiece::Keys { .. }
            | BasePiece::TopologyEnd
            | BasePiece::Writer { .. }
            | BasePiece::Time { .. }
            | BasePiece::Rejections { .. }
            | BasePiece::Marks { .. }
            | BasePiece::MarksBegin { .. }
            | BasePiece::Consumed { .. }
            | BasePiece::Session(_)
            | BasePiece::Tracked { .. }
            | BasePiece::Retained { .. }
            | BasePiece::Stream(_)
            | BasePiece::Branch(_)
            | BasePiece::Record(_)
            | BasePiece::PropertySizes { .. }
            | BasePiece::Unreplicated { .. }
            | BasePiece::Message { .. }
            | BasePiece::Part { .. }
            | BasePiece::QueueDone { .. }
            | BasePiece::End { .. } => {}
        }
    }
}

impl SegmentSeen {
    fn unread(name: String, role: SegmentRole, bytes: u64) -> Self {
        Self { name, role, range: None, bytes, counts: None, live: None, lost: 0, gone: false }
    }
}
