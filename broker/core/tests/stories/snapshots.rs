//! A topology that is read in slices shows the state as of its first moment.

use understudy_core::{Core, Outputs, SnapshotScope, TopologyReader};
use understudy_record::{Admin, BasePiece, Epoch, Position, Record, StoreId};

use crate::desk::Desk;
use crate::harness::*;

/// A reading in progress, with what one step would have read at its start.
pub(crate) struct SlicedTopology {
    reader: TopologyReader,
    pieces: Vec<BasePiece>,
    expected: Vec<BasePiece>,
    backlogs: Vec<(understudy_record::QueueId, u64, u64)>,
    position: Position,
}

impl SlicedTopology {
    pub(crate) fn begin(core: &mut Core, scope: SnapshotScope) -> Self {
        let (mut expected, mut backlogs) = (core.snapshot_topology(), core.backlogs());
        if scope == SnapshotScope::Local {
            expected.extend(core.unreplicated_keys().into_iter().chain(core.unreplicated_rejections()));
            expected.extend(core.writer());
            backlogs = core.queues();
        }
        let position = Position::new(Epoch(1), core.last_index());
        Self { reader: core.begin_topology(scope), pieces: Vec::new(), expected, backlogs, position }
    }

    /// Returns `true` once everything is read.
    pub(crate) fn read(&mut self, core: &mut Core, count: usize) -> bool {
        self.pieces.extend(core.read_topology(&mut self.reader, count));
        self.reader.is_done()
    }

    pub(crate) fn check(self) {
        assert_eq!(facts(&self.pieces), facts(&self.expected));
        assert_eq!(self.reader.into_backlogs(), self.backlogs);
        let mut replica = Core::new(9);
        let start = BasePiece::Start { sync_point: self.position, epochs: vec![], in_sync: vec![] };
        std::iter::once(start).chain(self.pieces).for_each(|piece| replica.apply_base(piece).unwrap());
        replica.assert_consistent();
    }
}

/// Sorted, and independent of how marks are grouped.
fn facts(pieces: &[BasePiece]) -> Vec<String> {
    let of_piece = |piece: &BasePiece| match piece {
        BasePiece::Marks { marks } => marks.iter().map(|mark| format!("{mark:?}")).collect(),
        piece => vec![format!("{piece:?}")],
    };
    let mut facts: Vec<String> = pieces.iter().flat_map(of_piece).collect();
    facts.sort();
    facts
}

#[test]
fn changes_between_slices_are_not_shown() {
    let mut desk = Desk::new();
    desk.say(exchange("x", "topic", ""));
    for name in ["a", "b", "c", "d"] {
        [declare(name, ""), bind(name, "x", name), publish(name, "m")].into_iter().for_each(|it| desk.say(it));
    }
    let mut sliced = SlicedTopology::begin(&mut desk.core, SnapshotScope::Replicated);
    let changes = [
        delete("d", ""),
        purge("c"),
        declare("e", ""),
        bind("e", "x", "e"),
        unbind("b", "x", "b"),
        delete_exchange("x", ""),
        delete("a", ""),
    ];
    for change in changes {
        desk.say(change);
        assert!(!sliced.read(&mut desk.core, 1));
    }
    while !sliced.read(&mut desk.core, 1) {}
    sliced.check();
}

#[test]
fn the_claim_on_a_seal_survives_a_snapshot_and_ends_with_the_seal() {
    let (mut core, standby) = (story().core, Some(StoreId(7)));
    let seal = |sealed| Record::Admin(Admin::Seal { sealed });
    for (record, expected) in
        [(seal(true), None), (Record::SealClaimant { standby }, standby), (seal(true), standby), (seal(false), None)]
    {
        core.append(record, &mut Outputs::default());
        assert_eq!([core.seal_claimant(), from_checkpoint(&core).seal_claimant()], [expected; 2]);
    }
}
