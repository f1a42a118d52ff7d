//! Tickets keep a session's consumer in its place on a queue with `x-single-active-consumer` when the session resumes.

/// The argument of `session.restore-consumer` that carries [`ConsumerTicket::encode`].
pub const TICKET_ARGUMENT: &str = "x-understudy-ticket";

/// A consumer's place in the waiting order. The broker issues it with `basic.consume-ok`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ConsumerTicket {
    number: u32,
    active: u32,
}

impl ConsumerTicket {
    pub fn new(number: u32, active: u32) -> Self {
        Self { number, active }
    }

    /// Increases with each consumer of the queue, starting at 1.
    pub fn number(self) -> u32 {
        self.number
    }

    /// The number of the consumer that was active after this one subscribed: 0 if none, `u32::MAX` if it had no ticket.
    pub fn active(self) -> u32 {
        self.active
    }

    pub fn encode(self) -> u64 {
        (u64::from(self.number) << 32) | u64::from(self.active)
    }

    pub fn decode(bits: u64) -> Self {
        let [a, b, c, d, e, f, g, h] = bits.to_be_bytes();
        Self { number: u32::from_be_bytes([a, b, c, d]), active: u32::from_be_bytes([e, f, g, h]) }
    }
}
