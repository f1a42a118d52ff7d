//! The vocabulary of the log: who wrote a record, where it stands, what it says, and the bytes it is.
//!
//! Every other crate of the broker speaks in these types: the core produces [`Record`]s, the journal stores [`Frame`]s,
//! replication carries the same frames unchanged. This crate decides nothing: it holds no state machine, opens no file,
//! knows no clock and no AMQP grammar (properties and argument tables are raw bytes here).

mod admin;
mod alarms;
mod body;
mod cursor;
mod fields;
mod frame;
mod ids;
mod keys;
mod marks;
mod placement;
mod record;
mod rejections;
mod retained;
mod scrub;
mod session;
mod snapshot;
pub mod variant;
pub mod version;
mod wire;

pub use admin::{
    Admin, ApplyTo, HashAlgorithm, ParameterSpec, PasswordHash, Permission, PolicySpec, QueueType, TopicPermission,
    UNLIMITED, UserLimits, UserSpec, VhostLimits, VhostSpec,
};
pub use alarms::{Alarms, Shortage};
pub use body::{Body, Rope};
pub use cursor::BacklogCursor;
pub use frame::{FRAME_HEADER_BYTES, Frame, FrameError, FrameKind, MAX_BODY_BYTES, MAX_META_BYTES, peek_header};
pub use ids::{
    Epoch, Identity, Index, LogId, Member, ParseIdError, Position, ProcessId, QueueId, ReplicaName, ShortStr, StoreId,
    VhostId,
};
pub use marks::DeliveryMark;
pub use placement::{VhostPlacement, VhostRole};
pub use record::{
    Binding, Destination, ExchangeKind, ExchangeSpec, Message, MessageKey, PartRef, QueueSpec, Record, RecordError,
    Replicate, SeenKey, Settled,
};
pub use rejections::Rejection;
pub use retained::DeathReason;
pub use scrub::StateDigest;
pub use session::{Outcome, OutcomeKind, SessionChange, SessionId, SessionImage, SessionKey, Stamp};
pub use snapshot::{BasePiece, HeldKey, HeldMessage, KeyedBy};
