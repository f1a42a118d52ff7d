//! The keys of a policy, and the values that each accepts.

use understudy_protocol::stream::interval_ms;
use understudy_protocol::{FieldTable, FieldValue};
use understudy_record::ShortStr;

use crate::arguments::{
    DEAD_LETTER_STRATEGIES, DELIVERY_SETTINGS, Overflow, REPLICATE, check_delivery_setting, replicate_named,
};
use crate::bounds::MAX_POLICY_VALUES;

/// With the value [`TOPIC`], AMQP 1.0 takes the matching plain names for topics.
pub(crate) const ADDRESS: &str = "understudy-address";
pub(crate) const TOPIC: &str = "topic";
pub(crate) const ALTERNATE_EXCHANGE: &str = "alternate-exchange";
pub(crate) const CONSUMER_TIMEOUT: &str = "consumer-timeout";
pub(crate) const DEAD_LETTER_EXCHANGE: &str = "dead-letter-exchange";
pub(crate) const DEAD_LETTER_ROUTING_KEY: &str = "dead-letter-routing-key";
pub(crate) const DEAD_LETTER_STRATEGY: &str = "dead-letter-strategy";
pub(crate) const DELIVERY_LIMIT: &str = "delivery-limit";
pub(crate) const EXPIRES: &str = "expires";
pub(crate) const MAX_AGE: &str = "max-age";
pub(crate) const MAX_DELAYED: &str = "max-delayed-messages";
pub(crate) const SEGMENT_SIZE: &str = "stream-max-segment-size-bytes";
pub(crate) const MAX_LENGTH: &str = "max-length";
pub(crate) const MAX_LENGTH_BYTES: &str = "max-length-bytes";
pub(crate) const MESSAGE_TTL: &str = "message-ttl";
pub(crate) const OVERFLOW: &str = "overflow";
pub(crate) const LEADER_LOCATOR: &str = "queue-leader-locator";
pub(crate) const PROXY_UPSTREAM: &str = "proxy-upstream";
pub(crate) const UPSTREAM_PATTERN: &str = "federation-upstream-pattern";

/// RabbitMQ 4.3's time to wait for a consumer's unreachable node.
const DISCONNECTED_TIMEOUT: &str = "consumer-disconnected-timeout";

/// Keys that the broker's links act on. Earlier releases accepted any value for them.
pub(crate) const FEDERATION: [&str; 3] = ["federation-upstream", UPSTREAM_PATTERN, "federation-upstream-set"];

/// Numeric keys, each with its minimum and its name in error messages.
const NUMBERS: [(&str, i64, &str); 10] = [
    (CONSUMER_TIMEOUT, 0, "consumer timeout"),
    (DELIVERY_LIMIT, i64::MIN, "delivery limit"),
    (EXPIRES, 1, "queue expiry"),
    (MAX_DELAYED, 0, "maximum number of delayed messages"),
    (MAX_LENGTH, 0, "maximum length"),
    (MAX_LENGTH_BYTES, 0, "maximum length in bytes"),
    ("max-in-memory-length", 0, "maximum memory in bytes"),
    ("max-in-memory-bytes", 0, "maximum memory in bytes"),
    (MESSAGE_TTL, 0, "message TTL"),
    ("initial-cluster-size", 0, "cluster size"),
];

const TEXTS: [(&str, &str); 4] = [
    (PROXY_UPSTREAM, "upstream name"),
    (ALTERNATE_EXCHANGE, "alternate exchange name"),
    (DEAD_LETTER_EXCHANGE, "dead letter exchange name"),
    (DEAD_LETTER_ROUTING_KEY, "dead letter routing key"),
];

/// Keys that are accepted with any value, stored and listed, but have no effect: every queue is replicated, pages
/// automatically and is served by the primary.
const WITHOUT_EFFECT: [&str; 13] = [
    DISCONNECTED_TIMEOUT,
    "ha-mode",
    "ha-params",
    "ha-promote-on-failure",
    "ha-promote-on-shutdown",
    "ha-sync-batch-size",
    "ha-sync-mode",
    LEADER_LOCATOR,
    "queue-master-locator",
    "queue-mode",
    "queue-version",
    "stream-filter-size-bytes",
    "target-group-size",
];

/// Numeric keys that are validated as in RabbitMQ but have no effect.
const NUMBERS_WITHOUT_EFFECT: [&str; 3] = ["initial-cluster-size", "max-in-memory-bytes", "max-in-memory-length"];

/// The keys that an operator policy may set: those of RabbitMQ 4, and the mirroring keys of RabbitMQ 3.
const OPERATORS: [&str; 14] = [
    DELIVERY_LIMIT,
    EXPIRES,
    "ha-mode",
    "ha-params",
    "ha-sync-mode",
    "max-in-memory-bytes",
    "max-in-memory-length",
    MAX_LENGTH,
    MAX_LENGTH_BYTES,
    MESSAGE_TTL,
    OVERFLOW,
    "queue-master-locator",
    "queue-version",
    "target-group-size",
];

pub(crate) fn keys_without_effect(definition: &FieldTable) -> Vec<&'static str> {
    let invalid_age: Option<&str> = check_max_age(definition).is_err().then_some(MAX_AGE);
    WITHOUT_EFFECT
        .into_iter()
        .chain(NUMBERS_WITHOUT_EFFECT)
        .chain(invalid_age)
        .filter(|key| definition.contains(key))
        .collect()
}

/// Only for an administrator's change. Earlier releases stored any value, and a group must still pass those policies on.
pub(crate) fn check_max_age(definition: &FieldTable) -> Result<(), String> {
    const FORMS: &str = "use a positive whole number with the unit Y, M, D, h, m or s, such as \"7D\"";
    let invalid: Option<&FieldValue> = definition.get(MAX_AGE).filter(|it| it.as_str().and_then(interval_ms).is_none());
    invalid.map_or(Ok(()), |value| Err(format!("{} is not a valid max age; {FORMS}", term(value))))
}

/// # Errors
/// RabbitMQ's error text, if the definition is empty or has an unknown key or an invalid value.
pub(crate) fn check_definition(definition: &FieldTable, operator: bool) -> Result<(), String> {
    if definition.is_empty() {
        return Err("no policy provided".to_owned());
    }
    if definition.iter().map(|(_, value)| count_values(value)).sum::<usize>() > MAX_POLICY_VALUES {
        return Err(format!("the definition has more than {MAX_POLICY_VALUES} values"));
    }
    let (mut unknown, mut wrong) = (Vec::new(), None);
    for (name, value) in definition.iter() {
        let key = std::str::from_utf8(name.as_bytes()).unwrap_or_default();
        let invalid = |what: &str| Some(format!("{} is not a valid {what}", term(value)));
        let verdict = if let Some(checked) = check_delivery_setting(&format!("x-{key}"), value) {
            Ok(checked.err().and_then(|allowed| invalid(&format!("{key} value; {allowed}"))))
        } else if operator && !OPERATORS.contains(&key) {
            Err(())
        } else if let Some((_, least, what)) = NUMBERS.iter().find(|(known, ..)| *known == key) {
            Ok(if value.as_int().is_some_and(|value| value >= *least) { None } else { invalid(what) })
        } else if let Some((_, what)) = TEXTS.iter().find(|(known, _)| *known == key) {
            let short = value.as_str().is_some_and(|text| text.len() <= ShortStr::MAX_BYTES);
            Ok(if short { None } else { invalid(what) })
        } else if key == OVERFLOW {
            let known = value.as_str().and_then(Overflow::from_name);
            Ok(if known.is_some() { None } else { invalid("overflow value") })
        } else if key == DEAD_LETTER_STRATEGY {
            let known = value.as_str().is_some_and(|strategy| DEAD_LETTER_STRATEGIES.contains(&strategy));
            Ok(if known { None } else { invalid("dead letter strategy") })
        } else if key == ADDRESS {
            Ok(if value.as_str() == Some(TOPIC) { None } else { invalid("understudy-address value; use \"topic\"") })
        } else if key == replicate_key() {
            let known = value.as_str().and_then(replicate_named);
            Ok(if known.is_some() { None } else { invalid("understudy-replicate value") })
        } else if WITHOUT_EFFECT.contains(&key) || FEDERATION.contains(&key) || [MAX_AGE, SEGMENT_SIZE].contains(&key) {
            Ok(None)
        } else {
            Err(())
        };
        match verdict {
            Ok(why) => wrong = wrong.or(why),
            Err(()) => unknown.push(format!("{{<<\"{key}\">>,{}}}", term(value))),
        }
    }
    match wrong {
        Some(why) => Err(why),
        None if !unknown.is_empty() => Err(format!("[{}] are not recognised policy settings", unknown.join(","))),
        None => Ok(()),
    }
}

fn count_values(value: &FieldValue) -> usize {
    1 + match value {
        FieldValue::Array(values) => values.iter().map(count_values).sum(),
        FieldValue::Table(table) => table.iter().map(|(_, value)| count_values(value)).sum(),
        _ => 0,
    }
}

/// Formats a value as an Erlang term.
fn term(value: &FieldValue) -> String {
    let list = |items: Vec<String>| format!("[{}]", items.join(","));
    if let Some(number) = value.as_int() {
        return number.to_string();
    }
    match value {
        FieldValue::Text(text) | FieldValue::Binary(text) => format!("<<\"{}\">>", String::from_utf8_lossy(text)),
        FieldValue::F64(number) => format!("{number:?}"),
        FieldValue::Void => "null".to_owned(),
        FieldValue::Array(values) => list(values.iter().map(term).collect()),
        FieldValue::Table(table) => {
            list(table.iter().map(|(name, value)| format!("{{<<\"{name}\">>,{}}}", term(value))).collect())
        }
        value => value.to_string(),
    }
}

/// The policy key with the same meaning.
pub(crate) fn of_argument(name: &str) -> &str {
    name.trim_start_matches("x-")
}

pub(crate) fn replicate_key() -> &'static str {
    of_argument(REPLICATE)
}

/// The first key that needs cluster version 6.
pub(crate) fn delivery_setting(definition: &FieldTable) -> Option<&'static str> {
    DELIVERY_SETTINGS.into_iter().map(of_argument).find(|key| definition.contains(key))
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    fn refusal(name: &'static str, value: impl Into<FieldValue>, operator: bool) -> String {
        check_definition(&FieldTable::new().with(name, value), operator).err().unwrap_or_default()
    }

    fn text(text: &'static str) -> FieldValue {
        FieldValue::Text(Bytes::from_static(text.as_bytes()))
    }

    #[test]
    fn what_cannot_be_set_is_refused_in_rabbitmq_s_words() {
        assert_eq!(check_definition(&FieldTable::new(), false), Err("no policy provided".to_owned()));
        assert_eq!(refusal("foo", 1_i32, false), r#"[{<<"foo">>,1}] are not recognised policy settings"#);
        let both = FieldTable::new().with("bar", text("a")).with("foo", 1_i32);
        assert_eq!(
            check_definition(&both, false).unwrap_err(),
            r#"[{<<"bar">>,<<"a">>},{<<"foo">>,1}] are not recognised policy settings"#
        );
        let both = FieldTable::new().with("foo", 1_i32).with("max-length", -1_i32);
        assert_eq!(check_definition(&both, false).unwrap_err(), "-1 is not a valid maximum length");
        assert_eq!(refusal("max-length", text("a"), false), r#"<<"a">> is not a valid maximum length"#);
        assert_eq!(refusal("max-length", FieldValue::F64(1.5), false), "1.5 is not a valid maximum length");
        assert_eq!(refusal("message-ttl", -1_i32, false), "-1 is not a valid message TTL");
        assert_eq!(refusal("delivery-limit", -1_i32, false), "", "no limit");
        assert_eq!(refusal("delivery-limit", text("a"), true), r#"<<"a">> is not a valid delivery limit"#);
        assert_eq!(refusal("expires", 0_i32, false), "0 is not a valid queue expiry");
        assert_eq!(refusal("dead-letter-exchange", 1_i32, false), "1 is not a valid dead letter exchange name");
        assert_eq!(refusal("overflow", text("spill"), false), r#"<<"spill">> is not a valid overflow value"#);
        assert_eq!(refusal("overflow", text("drop-head"), false), "");
        let unknown = r#"[{<<"dead-letter-exchange">>,<<"x">>}] are not recognised policy settings"#;
        assert_eq!(refusal("dead-letter-exchange", text("x"), true), unknown);
        assert_eq!(refusal("max-length", 0_i32, true), "");
        assert_eq!(refusal("understudy-replicate", text("none"), false), "");
        assert_ne!(refusal("understudy-replicate", text("no"), false), "");
    }

    #[test]
    fn an_invalid_max_age_is_refused_unless_it_is_stored_already() {
        assert_eq!(check_max_age(&FieldTable::new().with(MAX_AGE, "7D")), Ok(()));
        for value in [text("7d"), text("0s"), text(""), text("1.5h"), 7_i32.into()] {
            let definition = FieldTable::new().with(MAX_AGE, value);
            assert!(check_max_age(&definition).is_err(), "{definition:?}");
            assert_eq!(
                (check_definition(&definition, false), keys_without_effect(&definition)),
                (Ok(()), vec![MAX_AGE])
            );
        }
    }

    #[test]
    fn what_has_no_effect_is_taken() {
        for key in WITHOUT_EFFECT.into_iter().chain(FEDERATION) {
            let table: FieldTable = [(ShortStr::from_static(key), text("x"))].into_iter().collect();
            assert_eq!(check_definition(&table, false), Ok(()), "{key}");
        }
    }
}
