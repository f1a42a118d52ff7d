//! Reads the topology part of a snapshot: everything but the messages, as pieces in an order that
//! [`super::apply_snapshot`] can apply.
//!
//! A [`TopologyReader`] reads it in slices while the state keeps changing, and shows the state as of its creation.

use std::collections::{BTreeMap, VecDeque};

use understudy_record::variant::{Variant, is_broken};
use understudy_record::{
    Admin, BasePiece, Binding, Destination, Index, PartRef, QueueId, QueueType, ShortStr, VhostId, VhostLimits,
    VhostSpec,
};

use crate::queue::image::{QueueImage, SnapshotScope};
use crate::queue::scan::ScanHandle;
use crate::state::State;
use crate::state::vhost::{DEFAULT_DESCRIPTION, Vhost};

type Pieces = Box<dyn Iterator<Item = BasePiece> + Send + Sync>;

/// The unread part of a topology. Dropping it abandons the snapshot.
pub struct TopologyReader {
    /// The pieces that come before the queues.
    head: VecDeque<BasePiece>,
    /// `None` once all queues are read.
    queues: Option<ScanHandle>,
    /// The bindings, and then the sessions and branches. `None` once all are read.
    bindings: Option<Pieces>,
    backlogs: Vec<(QueueId, u64, u64)>,
}

impl TopologyReader {
    /// Whether [`crate::Core::read_topology`] has returned every piece.
    pub fn is_done(&self) -> bool {
        self.bindings.is_none()
    }

    /// What [`Self::into_backlogs`] would return now.
    pub fn backlogs(&self) -> &[(QueueId, u64, u64)] {
        &self.backlogs
    }

    /// The queues that have been read, oldest first, each with the number and bytes of its messages within the scope.
    pub fn into_backlogs(self) -> Vec<(QueueId, u64, u64)> {
        self.backlogs
    }
}

impl std::fmt::Debug for TopologyReader {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("TopologyReader").field("queues_read", &self.backlogs.len()).finish_non_exhaustive()
    }
}

impl State {
    /// Begins to read the topology as of [`Self::last_index`]. This step copies the exchanges, users, policies and
    /// sessions, and the IDs of the queues.
    pub(crate) fn begin_topology(&mut self, scope: SnapshotScope) -> TopologyReader {
        let mut head: VecDeque<_> = self.vhosts.iter().flat_map(Vhost::head).collect();
        head.extend(self.limits_and_accounts().map(BasePiece::Admin));
        head.extend(self.vhosts.iter().flat_map(Vhost::key_pieces));
        head.extend(self.cluster_pieces());
        head.extend(self.writer().filter(|_| scope == SnapshotScope::Local));
        let bindings: Vec<_> = self.vhosts.iter().map(|vhost| (vhost.id, vhost.binding_snapshot())).collect();
        let bindings = bindings
            .into_iter()
            .flat_map(|(vhost, bindings)| bindings.map(move |binding| BasePiece::Binding(binding).within(vhost)));
        self.sessions.end_stamp();
        let branches = self.branches.pieces().filter(|_| !is_broken(Variant::SnapshotWithoutBranches));
        let bindings = bindings.chain(self.sessions.pieces()).chain(branches);
        let backlogs = Vec::with_capacity(self.queues.len());
        let queues = Some(self.queues.begin_scan(scope));
        TopologyReader { head, queues, bindings: Some(Box::new(bindings)), backlogs }
    }

    /// Returns the next pieces, for at most `count` exchanges, queues and bindings.
    ///
    /// # Panics
    /// If the reader was started on another state.
    pub(crate) fn read_topology(&mut self, reader: &mut TopologyReader, count: usize) -> Vec<BasePiece> {
        let mut pieces: Vec<_> = reader.head.drain(..count.min(reader.head.len())).collect();
        let mut room = count - pieces.len();
        if let Some(scan) = reader.queues.as_ref().filter(|_| room > 0) {
            let (images, is_done) = self.queues.scan(scan, room);
            reader.queues.take_if(|_| is_done);
            room = if is_done { room - images.len() } else { 0 };
            reader.backlogs.extend(images.iter().map(QueueImage::backlog));
            let (declarations, further) = QueueImage::into_pieces(images);
            pieces.extend(declarations.into_iter().chain(further));
        }
        if let Some(bindings) = &mut reader.bindings {
            let before = pieces.len();
            pieces.extend(bindings.take(room));
            reader.bindings.take_if(|_| pieces.len() - before < room);
        }
        pieces
    }

    /// The replicated topology in one step, in an order that does not depend on how this replica was built.
    pub(crate) fn topology(&self) -> Vec<BasePiece> {
        let mut images: BTreeMap<VhostId, Vec<QueueImage>> = BTreeMap::new();
        for queue in self.queues.oldest_first() {
            images.entry(queue.vhost).or_default().push(QueueImage::of(queue, SnapshotScope::Replicated));
        }
        let (mut pieces, mut of_queues) = (Vec::new(), Vec::new());
        for vhost in self.vhosts.iter() {
            let (declarations, further) = QueueImage::into_pieces(images.remove(&vhost.id).unwrap_or_default());
            of_queues.extend(further);
            let mut bindings: Vec<Binding> = vhost.binding_snapshot().collect();
            bindings.sort_unstable_by(|one, other| binding_order(one).cmp(&binding_order(other)));
            pieces.extend(vhost.head().chain(declarations));
            pieces.extend(bindings.into_iter().map(|binding| BasePiece::Binding(binding).within(vhost.id)));
        }
        pieces.extend(self.limits_and_accounts().map(BasePiece::Admin));
        pieces.extend(self.vhosts.iter().flat_map(Vhost::key_pieces).chain(of_queues).chain(self.cluster_pieces()));
        pieces.extend(self.sessions.pieces());
        pieces.extend(self.branches.pieces());
        pieces
    }

    /// The store that owns the unreplicated messages. Every checkpoint needs it, because later records may add such messages.
    pub(crate) fn writer(&self) -> Option<BasePiece> {
        self.writers[1].filter(|_| !is_broken(Variant::ForgetWriter)).map(|store| BasePiece::Writer { store })
    }

    /// The changes that recreate virtual host limits, users, permissions and stored settings, in an order that can be
    /// applied.
    pub(crate) fn limits_and_accounts(&self) -> impl Iterator<Item = Admin> {
        let limits = self.vhosts.iter().filter(|vhost| vhost.limits != VhostLimits::default());
        let limits = limits.map(|vhost| Admin::VhostLimits { vhost: vhost.id, limits: vhost.limits });
        limits.chain(self.accounts.changes()).chain(self.settings())
    }

    /// The changes that recreate the policies.
    pub(crate) fn policies(&self) -> impl Iterator<Item = Admin> {
        self.vhosts.iter().flat_map(|vhost| vhost.policies.changes(vhost.id))
    }

    /// The changes that recreate these settings, in a fixed order.
    fn settings(&self) -> impl Iterator<Item = Admin> {
        let vhosts = self.vhosts.iter().filter(|vhost| vhost.default_queue_type != QueueType::Classic);
        let types =
            vhosts.map(|vhost| Admin::DefaultQueueType { vhost: vhost.id, queue_type: vhost.default_queue_type });
        let parameters = self.global_parameters.iter();
        let parameters =
            parameters.map(|(name, value)| Admin::GlobalParameter { name: name.clone(), value: value.clone() });
        // Only if changed, so that the snapshot and the digest of an older cluster stay the same. Other virtual hosts have a
        // piece of their own.
        let VhostSpec { description, tags, .. } = self.vhost(VhostId::DEFAULT).spec.clone();
        let is_described = description != DEFAULT_DESCRIPTION || !tags.is_empty();
        let description =
            is_described.then_some(Admin::VhostDescription { vhost: VhostId::DEFAULT, description, tags });
        let of_vhosts = self.parameters.iter().map(|(vhost, it)| Admin::Parameter { vhost, parameter: it.clone() });
        let placements = self.vhosts.iter();
        let placements =
            placements.filter_map(|it| Some(Admin::Placement { vhost: it.id, placement: it.placement.clone()? }));
        types
            .chain(parameters)
            .chain(description)
            .chain(of_vhosts)
            .chain(placements)
            .chain(self.group.clone().map(|state| Admin::Group { state }))
            .chain(self.is_sealed.then_some(Admin::Seal { sealed: true }))
    }

    /// The start of cluster version 4, the parts that no message has claimed, and the time.
    fn cluster_pieces(&self) -> impl Iterator<Item = BasePiece> {
        let parts: Vec<PartRef> = self.parts.unclaimed().collect();
        let pieces = [
            self.unmarked_up_to.map(|unmarked_up_to| BasePiece::MarksBegin { unmarked_up_to }),
            (!parts.is_empty()).then_some(BasePiece::Parts { message: Index(0), parts }),
            (self.wall_ms > 0).then_some(BasePiece::Time { wall_ms: self.wall_ms }),
            self.displaced_piece(),
            self.seal_claimant_piece(),
        ];
        pieces.into_iter().flatten()
    }
}

impl Vhost {
    /// The virtual host, its policies, and then the exchanges that they apply to.
    fn head(&self) -> impl Iterator<Item = BasePiece> {
        let own = (self.id != VhostId::DEFAULT).then(|| BasePiece::Vhost { id: self.id, spec: self.spec.clone() });
        let mut exchanges: Vec<_> = self.exchanges.values().filter(|exchange| !exchange.is_built_in()).collect();
        exchanges.sort_unstable_by_key(|exchange| &exchange.spec.name);
        let exchanges =
            exchanges.into_iter().map(|exchange| BasePiece::Exchange(exchange.spec.clone()).within(self.id));
        own.into_iter().chain(self.policies.changes(self.id).map(BasePiece::Admin)).chain(exchanges)
    }
}

fn binding_order(binding: &Binding) -> (&ShortStr, Option<QueueId>, Option<&ShortStr>, &ShortStr, &bytes::Bytes) {
    let (queue, exchange) = match &binding.destination {
        Destination::Queue(queue) => (Some(*queue), None),
        Destination::Exchange(name) => (None, Some(name)),
    };
    (&binding.source, queue, exchange, &binding.routing_key, &binding.arguments)
}
