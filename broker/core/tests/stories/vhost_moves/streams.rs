//! Streams keep their offsets in a move.

use super::*;
use crate::streams::{append, bounds, declare_stream, named, read, subscribe};

#[test]
fn a_stream_is_packed_and_shortened_during_the_copy() {
    for (waited_ms, first) in [(0, 0), (6000, 10), (11_000, 37)] {
        let mut pair = pair();
        declare_stream(&mut pair.a, &[("x-max-age", text_value("10s"))]);
        append(&mut pair.a, 0..15);
        pair.a.say(2, 1, [qos(15, false), subscribe(&named())]).say(2, 1, [ack_to(12)]);
        pair.start().steps(2).wait(5000);
        append(&mut pair.a, 15..37);
        pair.wait(waited_ms);
        pair.finish();
        assert_eq!(bounds(&pair.b.core), first..37);
        append(&mut pair.b, 37..50);
        assert_eq!(read(&mut pair.b, &named()), Vec::from_iter(first.max(12)..50));
        assert_eq!(bounds(&pair.b.wait(11_000).core), 50..50);
    }
}
