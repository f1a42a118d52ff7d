//! Tells a session that has moved to another set which IDs it and its deliveries have there.
//!
//! A relocation is a series of outcomes, so it is logged, arrives once, and keeps its order among those of further moves. Each
//! is of the kind `Declared`, on channel 0. Its text is a tag and then numbers in LEB128. The numbers of a delivery are
//! zigzag-encoded differences from those of the previous one.

use understudy_record::{Index, Outcome, OutcomeKind, QueueId, ShortStr};

use crate::claim::DeliveryId;

const DELIVERIES: u8 = 1;
const END: u8 = 2;

/// One outcome of a relocation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Relocation {
    /// Deliveries, each with its ID at the source and at the target.
    Deliveries(Vec<(DeliveryId, DeliveryId)>),
    /// The last outcome. A delivery that was not listed had been settled at the source.
    End {
        /// The session's ID at the target.
        session: u64,
        /// The session's generation when it left the source.
        generation: u64,
    },
}

impl Relocation {
    /// The deliveries that one session takes to another set.
    pub const MAX_DELIVERIES: usize = 1 << 16;

    /// The outcomes of one move. Deliveries in ascending order take about six bytes each.
    pub fn encode(deliveries: &[(DeliveryId, DeliveryId)], session: u64, generation: u64) -> Vec<Outcome> {
        let (mut texts, mut previous) = (Vec::<Vec<u8>>::new(), [0; 6]);
        for (from, to) in deliveries {
            let ([a, b, c], [d, e, f]) = (numbers_of(from), numbers_of(to));
            let numbers = [a, b, c, d, e, f];
            let next = differences(previous, numbers);
            match texts.last_mut().filter(|text| text.len() + next.len() <= usize::from(u8::MAX)) {
                Some(text) => text.extend(next),
                None => texts.push([vec![DELIVERIES], differences([0; 6], numbers)].concat()),
            }
            previous = numbers;
        }
        let mut end = vec![END];
        [session, generation].into_iter().for_each(|number| write_number(&mut end, number));
        let outcome = |text: Vec<u8>| {
            let name = ShortStr::new(text.into()).expect("each text was limited to 255 bytes");
            Outcome { sequence: 0, channel: 0, kind: OutcomeKind::Declared { name } }
        };
        texts.into_iter().chain([end]).map(outcome).collect()
    }

    /// `None` if the text of the outcome is malformed.
    pub fn decode(text: &ShortStr) -> Option<Self> {
        let (tag, mut rest) = text.as_bytes().split_first()?;
        match *tag {
            END => {
                let (session, generation) = (read_number(&mut rest)?, read_number(&mut rest)?);
                rest.is_empty().then_some(Self::End { session, generation })
            }
            DELIVERIES => {
                let (mut deliveries, mut numbers) = (Vec::new(), [0_u64; 6]);
                while !rest.is_empty() {
                    for number in &mut numbers {
                        let zigzag = read_number(&mut rest)?;
                        *number = number.wrapping_add((zigzag >> 1) ^ (zigzag & 1).wrapping_neg());
                    }
                    let [a, b, c, d, e, f] = numbers;
                    deliveries.push((delivery_of([a, b, c])?, delivery_of([d, e, f])?));
                }
                Some(Self::Deliveries(deliveries))
            }
            _ => None,
        }
    }
}

fn numbers_of(delivery: &DeliveryId) -> [u64; 3] {
    [delivery.queue.0.0, delivery.index.0, delivery.requeues.into()]
}

fn delivery_of([queue, index, requeues]: [u64; 3]) -> Option<DeliveryId> {
    Some(DeliveryId { queue: QueueId(Index(queue)), index: Index(index), requeues: requeues.try_into().ok()? })
}

fn differences(previous: [u64; 6], numbers: [u64; 6]) -> Vec<u8> {
    let mut bytes = Vec::new();
    for (previous, number) in previous.into_iter().zip(numbers) {
        let difference = number.wrapping_sub(previous);
        write_number(&mut bytes, (difference << 1) ^ (difference >> 63).wrapping_neg());
    }
    bytes
}

fn write_number(bytes: &mut Vec<u8>, mut number: u64) {
    while number >= 0x80 {
        bytes.push(number as u8 | 0x80);
        number >>= 7;
    }
    bytes.push(number as u8);
}

fn read_number(bytes: &mut &[u8]) -> Option<u64> {
    let mut number = 0;
    for shift in (0..u64::BITS).step_by(7) {
        let byte = *bytes.split_off_first()?;
        number |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some(number);
        }
    }
    None
}
