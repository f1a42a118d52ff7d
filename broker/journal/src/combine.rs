//! Reconstructs a frame from copies that are damaged in different places. A stream's chunk holds many messages, each of
//! which may be intact on another replica. Only a result with a valid checksum counts.
//!
//! Copies are aligned at their ends, because a record and a snapshot piece differ only before the message.

use std::collections::BTreeSet;
use std::ops::Range;

use bytes::Bytes;
use understudy_record::Frame;
use understudy_record::variant::{Variant, is_broken};

use crate::peers::frames_in;

/// The differences between two copies form at most this many regions. Each one doubles the candidates, and with them the
/// chance that a wrong one has the right checksum.
const MAX_REGIONS: usize = 6;

/// Returns the first valid frame that `is_wanted` accepts.
pub(crate) fn combine(copies: &[Bytes], is_wanted: impl Fn(&Frame) -> bool) -> Option<Frame> {
    let votes = copies.iter().map(|base| majority(base, copies));
    let pairs = copies.iter().flat_map(|base| copies.iter().flat_map(move |other| mixtures(base, other)));
    let mut frames = votes.chain(pairs).filter_map(|bytes| frames_in(bytes.into())?.pop());
    frames.find(is_wanted).filter(|_| !is_broken(Variant::RepairOnlyFromIntactCopy))
}

/// The byte of `other` that corresponds to `base[at]`.
fn aligned(base: &[u8], at: usize, other: &[u8]) -> Option<u8> {
    (at + other.len()).checked_sub(base.len()).map(|at| other[at])
}

/// `base`, with each byte that most of `copies` agree on.
pub(crate) fn majority(base: &[u8], copies: &[Bytes]) -> Vec<u8> {
    let mut result: Vec<u8> = base.to_vec();
    for (at, byte) in copies.iter().flat_map(|other| differences(base, other)) {
        if 2 * copies.iter().filter(|it| aligned(base, at, it) == Some(byte)).count() > copies.len() {
            result[at] = byte;
        }
    }
    result
}

/// The offsets in `base` at which `other` differs, with its bytes.
fn differences(base: &[u8], other: &[u8]) -> impl Iterator<Item = (usize, u8)> {
    let len: usize = if base == other { 0 } else { base.len() };
    (0..len).filter_map(move |at| Some((at, aligned(base, at, other).filter(|byte| *byte != base[at])?)))
}

/// `base`, with each choice of regions taken from `other`.
fn mixtures(base: &[u8], other: &[u8]) -> impl Iterator<Item = Vec<u8>> {
    let regions: Vec<Range<usize>> = regions(differences(base, other).map(|(at, _)| at));
    (1..1_usize << regions.len()).map(move |choice| {
        let mut result: Vec<u8> = base.to_vec();
        for (_, region) in regions.iter().enumerate().filter(|(at, _)| choice >> at & 1 == 1) {
            result[region.clone()].copy_from_slice(&other[region.start + other.len() - base.len()..][..region.len()]);
        }
        result
    })
}

/// Splits ascending offsets at their widest gaps.
fn regions(mut offsets: impl Iterator<Item = usize>) -> Vec<Range<usize>> {
    let Some(first) = offsets.next() else { return Vec::new() };
    let (mut widest, mut last): (BTreeSet<(usize, usize)>, usize) = (BTreeSet::new(), first);
    for at in offsets {
        widest.insert((at - last, at));
        if widest.len() == MAX_REGIONS {
            widest.pop_first();
        }
        last = at;
    }
    let bounds: BTreeSet<usize> = widest.into_iter().map(|(_, at)| at).chain([first, last + 1]).collect();
    bounds.iter().zip(bounds.iter().skip(1)).map(|(start, end)| *start..*end).collect()
}
