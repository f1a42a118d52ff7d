use serde_json::{Value, json};
use understudy_group::{GroupSpec, Hints, SetState};

use crate::{active, spec, state, vhosts};

#[test]
fn an_invalid_spec_is_refused_with_its_mistake() {
    let rule = |rule: Value| ("/rules", json!([rule]));
    let cases = [
        (("/name", json!("")), "1 to 63 letters"),
        (("/id", json!("")), "id must have"),
        (("/sets", json!([])), "1 to 256 sets"),
        (("/sets", json!([{"name": "a", "addresses": ["h:1"], "draining": true}])), "every set is draining"),
        (("/sets/1/name", json!("a")), "listed twice"),
        (("/sets/1/name", json!("it's")), "1 to 63 letters"),
        (("/sets/1/addresses", json!([])), "HOST:PORT"),
        (("/sets/1/addresses", json!(["host"])), "HOST:PORT"),
        (rule(json!({"pattern": "(", "set": "a"})), "not a valid regular expression"),
        (rule(json!({"pattern": "x"})), "either 'set' or 'spread'"),
        (rule(json!({"pattern": "x", "set": "a", "spread": true})), "either 'set' or 'spread'"),
        (rule(json!({"pattern": "x", "set": "z"})), "not in the group"),
        (rule(json!({"pattern": "x".repeat(200_000), "set": "a"})), "larger than"),
    ];
    assert_eq!(spec(json!([{"pattern": "^eu-", "set": "b"}])).validate(), Ok(()));
    for ((pointer, value), expected) in cases {
        let mut changed = serde_json::to_value(spec(json!([]))).unwrap();
        *changed.pointer_mut(pointer).unwrap() = value;
        let error = serde_json::from_value::<GroupSpec>(changed).unwrap().validate().unwrap_err().to_string();
        assert!(error.contains(expected), "{pointer}: {error}");
    }
}

#[test]
fn a_set_that_may_hold_messages_is_never_removed() {
    let mut smaller = spec(json!([]));
    smaller.sets.pop();
    let (joining, draining) = (state(json!([]), "b", ""), state(json!([]), "bc", "c"));
    let mut drained = draining.clone();
    drained.set_drained("c", true);
    let cases = [
        (&active(), "", false),
        (&draining, "", false),
        (&joining, "v elsewhere:c 1", false),
        (&joining, "", true),
        (&drained, "", true),
    ];
    for (state, first, is_allowed) in cases {
        assert_eq!(state.with_spec(smaller.clone(), &Hints::of("a", &vhosts(first))).is_ok(), is_allowed, "{state:?}");
    }
    let none = Hints::default();
    let returned = drained.with_spec(smaller, &none).unwrap().with_spec(spec(json!([])), &none).unwrap();
    assert_eq!(returned.state_of("c"), Some(SetState::Joining));
    let again = drained.with_drain("c", false).unwrap().with_drain("c", true).unwrap();
    assert_eq!(again.state_of("c"), Some(SetState::Draining), "it may have received a vhost in between");
}
