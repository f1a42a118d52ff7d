//! What a session reports about a consumer on a queue with `x-single-active-consumer`, so that it keeps its turn.

/// The argument of `session.restore-consumer` that carries [`ConsumerTicket::encode`].
pub const TICKET_ARGUMENT: &str = "x-understudy-ticket";

/// A consumer's place in line. The broker issues it with `basic.consume-ok`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ConsumerTicket {
    number: u32,
    active: u32,
}

impl ConsumerTicket {
    pub fn new(number: u32, active: u32) -> Self {
        Self { number, active }
    }

    /// Rises with each consumer of the queue, from 1.
    pub fn number(self) -> u32 {
        self.number
    }

    /// The number of the consumer that was active once this one had subscribed. 0: none. `u32::MAX`: one without a ticket.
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
