//! Moves of a virtual host that exceeds a quota.

use super::{pair, size};
use crate::harness::*;
use crate::quotas::{MEMORY, STORED, cache, keyed, quota};
use crate::shares::blocked;

#[test]
fn a_vhost_beyond_its_quotas_moves_and_is_blocked_at_the_target() {
    let mut pair = pair();
    pair.a.say(1, 1, [declare("q", "durable"), publish("q", "m")]);
    for set in [&mut pair.a, &mut pair.b] {
        set.administer([quota(MEMORY, "0"), quota(STORED, "0")]);
    }
    assert!(blocked(&pair.b).is_empty());
    pair.start().finish();
    assert_eq!((size(&pair.b), blocked(&pair.b)), ((1, 1), vec!["/".to_owned()]));
}

#[test]
fn a_move_revives_no_dropped_key_and_its_stand_ins_expire() {
    let mut pair = pair();
    pair.a.say(1, 1, cache("c", "all")).say(1, 1, keyed(0..3));
    for set in [&mut pair.a, &mut pair.b] {
        set.administer([quota(MEMORY, "0")]);
    }
    pair.wait(1000);
    assert_eq!(pair.a.core.remembered_keys(), 0);
    pair.a.say(1, 1, [unbind("c", "amq.direct", "")]).administer([quota(MEMORY, "")]);
    pair.a.say(1, 1, cache("d", "all")).say(1, 1, keyed(10..13)).say(1, 1, [purge("d"), bind("c", "amq.direct", "")]);
    pair.start().finish();
    pair.b.say(8, 1, [unbind("d", "amq.direct", "")]).say(8, 1, keyed(2..3));
    assert_eq!(size(&pair.b), (2, 4));
    assert_eq!(pair.b.wait(1000).core.remembered_keys(), 0);
}
