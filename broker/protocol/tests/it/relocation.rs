//! The outcomes that give a moved session its new IDs.

use proptest::prelude::*;
use understudy_protocol::{DeliveryId, Relocation};
use understudy_record::{Index, Outcome, OutcomeKind, QueueId, ShortStr};

fn texts(deliveries: &[(DeliveryId, DeliveryId)]) -> Vec<ShortStr> {
    let text = |outcome: Outcome| if let OutcomeKind::Declared { name } = outcome.kind { Some(name) } else { None };
    Relocation::encode(deliveries, 300, 2).into_iter().filter_map(text).collect()
}

fn id([queue, index, requeues]: [u64; 3]) -> DeliveryId {
    DeliveryId { queue: QueueId(Index(queue)), index: Index(index), requeues: requeues.try_into().unwrap() }
}

#[test]
fn the_encoding_is_pinned() {
    let texts = texts(&[(id([5, 9, 1]), id([7, 64, 1])), (id([5, 10, 0]), id([7, 66, 0]))]);
    let expected: [&[u8]; 2] = [&[1, 10, 18, 2, 14, 128, 1, 2, 0, 2, 1, 0, 4, 1], &[2, 172, 2, 2]];
    assert_eq!(Vec::from_iter(texts.iter().map(ShortStr::as_bytes)), expected);
}

proptest! {
    #[test]
    fn any_deliveries_are_decoded_again(numbers: Vec<[(u64, u64, u32); 2]>) {
        let pairs = numbers.into_iter().map(|pair| pair.map(|(queue, index, count)| id([queue, index, count.into()])));
        let deliveries: Vec<_> = pairs.map(|[from, to]| (from, to)).collect();
        let mut parts: Vec<_> = texts(&deliveries).iter().map(Relocation::decode).collect();
        prop_assert_eq!(parts.pop(), Some(Some(Relocation::End { session: 300, generation: 2 })));
        let listed = |part| if let Some(Relocation::Deliveries(listed)) = part { listed } else { Vec::new() };
        prop_assert_eq!(parts.into_iter().flat_map(listed).collect::<Vec<_>>(), deliveries);
    }

    #[test]
    fn any_text_is_refused_or_lists_few_deliveries(tag in 0..3_u8, rest: Vec<u8>) {
        let text = ShortStr::new([vec![tag], rest.clone()].concat().into()).unwrap();
        if let Some(Relocation::Deliveries(listed)) = Relocation::decode(&text) {
            prop_assert!(6 * listed.len() <= rest.len());
        }
    }
}
