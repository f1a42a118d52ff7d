//! Deliberate bugs in the rules of a group, which the simulator enables one at a time. They need the Cargo feature `variants`,
//! like those in [`understudy_record::variant`].

/// A deliberate bug. Each comment describes the faulty behaviour.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GroupVariant {
    /// Rule 12: a set that has lost data serves clients and continues its move before its review.
    ServeBeforeReview,
    /// Rule 12: a review does not wait for the sets that are unreachable.
    ReviewWithSome,
    /// Rule 12: a review uses reports from before the loss.
    ReviewOldReports,
    /// Rule 12: a restored set's generation outranks that of a healthy owner.
    TrustRestoredGeneration,
    /// Rule 13: a set applies a catalog that is older than one it has.
    ApplyOlderCatalog,
    /// Rule 13: a restored first set keeps its own catalog.
    KeepRestoredCatalog,
    /// Rule 13: an empty first set forms a new group with the sets that answer first.
    FormWithSome,
    /// Rule 13: a recovered first set continues its term.
    KeepTerm,
    /// Rule 14: a declaration is answered once the reachable sets have it.
    AnswerWithoutUnreachable,
    /// Rule 14: a repeated declaration is answered by one set, although others may lack it.
    AnswerRepeatAtOnce,
    /// Rule 14: a set admits the clients of a spread virtual host before it has the topology.
    AdmitBeforeTopology,
    /// Rule 15: a temporary queue is deleted without a current report from every set.
    CollectWithSome,
}

impl GroupVariant {
    pub const ALL: &[Self] = &[
        Self::ServeBeforeReview,
        Self::ReviewWithSome,
        Self::ReviewOldReports,
        Self::TrustRestoredGeneration,
        Self::ApplyOlderCatalog,
        Self::KeepRestoredCatalog,
        Self::FormWithSome,
        Self::KeepTerm,
        Self::AnswerWithoutUnreachable,
        Self::AnswerRepeatAtOnce,
        Self::AdmitBeforeTopology,
        Self::CollectWithSome,
    ];

    /// Enables this variant on this thread.
    #[cfg(feature = "variants")]
    pub fn enable(self) {
        BROKEN.set(Some(self));
    }

    #[cfg(feature = "variants")]
    pub(crate) fn is_enabled(self) -> bool {
        BROKEN.get() == Some(self)
    }

    #[cfg(not(feature = "variants"))]
    pub(crate) const fn is_enabled(self) -> bool {
        false
    }
}

#[cfg(feature = "variants")]
thread_local! {
    static BROKEN: std::cell::Cell<Option<GroupVariant>> = const { std::cell::Cell::new(None) };
}
