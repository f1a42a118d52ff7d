//! Decides whether a link's new connection gets a session, once the other end is known.
//!
//! Sessions start in pairs. When one end fails, the other keeps its connection, so the source keeps its consumer and the
//! destination its receipts however long the outage lasts. That connection is replaced when the failed end is back.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Partner {
    /// Its last attempt has failed.
    Failed,
    Connecting,
    /// It is connected, and has no channels yet.
    New {
        offers_session: bool,
    },
    InUse {
        offers_session: bool,
        has_session: bool,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Decision {
    Wait,
    StartSessions,
    ReplacePartner,
    OpenWithoutSession,
}

pub(crate) fn decide(offers_session: bool, partner: Partner) -> Decision {
    match (offers_session, partner) {
        (true, Partner::New { offers_session: true }) => Decision::StartSessions,
        (true, Partner::InUse { offers_session: true, .. }) | (_, Partner::InUse { has_session: true, .. }) => {
            Decision::ReplacePartner
        }
        (true, Partner::Connecting) => Decision::Wait,
        _ => Decision::OpenWithoutSession,
    }
}
