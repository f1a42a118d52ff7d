//! The types of the replicated log, and their encoding. The crate decides nothing: it has no state machine, file, clock
//! or AMQP grammar, so properties and argument tables are raw bytes here.
//!
//! The primary's core describes each change as a [`Record`]. [`Frame::record`] encodes it once, with its [`Position`]
//! and a checksum. The journal and the replication streams carry those bytes unchanged, except for unreplicated data
//! ([`Frame::for_followers`]). A reader verifies them with [`Frame::take`] and decodes them with
//! [`Frame::decode_record`]. A snapshot, called a *base* in identifiers, is a sequence of [`BasePiece`]s in frames of
//! the same format. [`version`] says when each kind may be written. Rule numbers refer to `docs/replication.md`.

mod admin;
mod alarms;
mod body;
pub mod branch;
mod cursor;
mod deferral;
mod fields;
mod frame;
mod ids;
mod keys;
mod marks;
mod packet;
mod placement;
mod quota;
mod record;
mod rejections;
mod retained;
mod scrub;
mod seal;
mod session;
mod snapshot;
pub mod stream;
mod topology;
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
pub use deferral::Deferral;
pub use frame::{FRAME_HEADER_BYTES, Frame, FrameError, FrameKind, MAX_BODY_BYTES, MAX_META_BYTES, peek_header};
pub use ids::{
    Epoch, Identity, Index, LogId, Member, ParseIdError, Position, ProcessId, QueueId, ReplicaName, ShortStr, StoreId,
    VhostId,
};
pub use keys::{MessageKey, SeenKey};
pub use marks::DeliveryMark;
pub use packet::{MAX_PACKET_BYTES, Packet, PacketError};
pub use placement::{VhostPlacement, VhostRole};
pub use quota::Quota;
pub use record::{Message, PartRef, Record, RecordError, Settled};
pub use rejections::Rejection;
pub use retained::DeathReason;
pub use scrub::StateDigest;
pub use seal::SealClaim;
pub use session::{Outcome, OutcomeKind, SessionChange, SessionId, SessionImage, SessionKey, Stamp};
pub use snapshot::{BasePiece, HeldKey, HeldMessage, KeyedBy};
pub use topology::{Binding, Destination, ExchangeKind, ExchangeSpec, QueueSpec, Replicate};
