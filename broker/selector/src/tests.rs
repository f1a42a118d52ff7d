use proptest::proptest;
use understudy_protocol::envelope::ENVELOPE_HEADER;
use understudy_protocol::{BasicProperties, FieldTable, FieldValue};

use crate::like::Pattern;
use crate::{APPLICATION_PROPERTIES_ARGUMENT, Candidate, Filter, PROPERTIES_ARGUMENT, SQL_ARGUMENT};

/// `None` is unknown: neither the selector nor its negation matches.
fn truth(selector: &str) -> Option<bool> {
    let headers = FieldTable::new().with("n", 7).with("f", 0.1_f32).with("s", "it's é_").with("b", true);
    let headers = headers.with("a-b", i64::MIN).with("JMSXUserID", "root");
    let properties = BasicProperties { headers: Some(headers), timestamp: Some(2), ..Default::default() };
    let message = Candidate::new(properties.encode().as_bytes());
    let matches = |text: &str| Filter::parse(text).unwrap().matches(&message);
    if matches(selector) { Some(true) } else { matches(&format!("NOT ({selector})")).then_some(false) }
}

#[test]
fn selectors_have_three_truth_values() {
    let holds = r#" ; b; n = 7.0; n = 0x7L; n + 1 = 010; 0xe-7 = n; n = .7E+1; f = 0.1f; 1 + 2 * 3 = n; 9 - 1 - 1 = n; n / 2 = 3;
        -n < - -1; "a-b" = -9223372036854775808; n between 7 and 8 and b; n NOT BETWEEN 8 AND none; s IN ('x', 'it''s é_');
        s LIKE '%''_ _!_' ESCAPE '!'; s NOT LIKE 'it'; N IS NULL; s IS NOT NULL; none OR b; b OR b AND FALSE; NOT n = 8;
        JMSPriority = 4; JMSTimestamp = 2000; JMSDeliveryMode = 'NON_PERSISTENT'; JMSType IS NULL; JMSXUserID IS NULL"#;
    let fails = "n = '7'; n <> '7'; s >= s; f = 0.1; n LIKE '7'; n NOT IN ('7'); none AND FALSE; s NOT BETWEEN 1 AND 2";
    let unknown =
        r#"none; none = none; none <> 1; none NOT LIKE '%'; none IN ('a'); none AND b; n / 0 = 1; -"a-b" < 0; n"#;
    for (selectors, expected) in [(holds, Some(true)), (fails, Some(false)), (unknown, None)] {
        selectors.split(';').for_each(|selector| assert_eq!(truth(selector), expected, "{selector}"));
    }
}

#[test]
fn ids_match_in_the_form_that_jms_shows() {
    let (message_id, correlation_id) = ("7".try_into().ok(), "urn:uuid:0a-1b".try_into().ok());
    let message =
        Candidate::new(BasicProperties { message_id, correlation_id, ..Default::default() }.encode().as_bytes());
    let holds = "JMSCorrelationID = 'ID:AMQP_UUID:0A-1B'; 'ID:AMQP_UUID:0a-1b' = JMSCorrelationID; JMSMessageID = '7';
        JMSCorrelationID = 'urn:uuid:0a-1b'; JMSMessageID IN ('x', 'ID:AMQP_ULONG:7'); JMSMessageID <> 'ID:AMQP_ULONG:8'";
    holds.split(';').for_each(|selector| assert!(Filter::parse(selector).unwrap().matches(&message), "{selector}"));
}

#[test]
fn a_consumers_selector_can_list_a_thousand_requests() {
    let ids = Vec::from_iter((0..1000).map(|number| format!("JMSCorrelationID='Camel-{number:032}'")));
    let correlation_id = format!("Camel-{:032}", 999).as_str().try_into().ok();
    let message = Candidate::new(BasicProperties { correlation_id, ..Default::default() }.encode().as_bytes());
    let arguments = FieldTable::new().with(crate::SELECTOR_ARGUMENT, ids.join(" OR ").as_str());
    assert!(Filter::of_arguments(&arguments).unwrap().unwrap().matches(&message));
    assert_eq!(Filter::of_binding(&arguments).unwrap_err().reason(), "it is over 8192 bytes long");
}

#[test]
fn errors_name_their_cause() {
    let cases = [
        ("n =", "expected a value at the end"),
        ("n == 1", "expected a value at \"= 1\""),
        ("n != 1", "expected an operator at \"!= 1\""),
        ("n + 1", "expected a condition at \"n + 1\""),
        ("s > 'a'", "expected a number at \"'a'\""),
        ("s = 'a\n", "expected a value at \"'a\\n\""),
        ("n IN (1)", "expected a string at \"1)\""),
        ("n = 9223372036854775808", "expected a 64-bit number"),
        ("n = NULL", "write IS NULL"),
        ("s LIKE 'a!' ESCAPE '!'", "ESCAPE needs one character"),
        ("JMSRedelivered", "cannot be selected"),
        (&"(".repeat(8000), "nested over 32 deep"),
        (&"-".repeat(8000), "nested over 32 deep"),
        (&"NOT ".repeat(2000), "nested over 32 deep"),
        (&"n".repeat(65_537), "over 65536 bytes"),
        (&format!("s LIKE '%{}%'", "_".repeat(65)), "too long to match"),
    ];
    for (selector, expected) in cases {
        let error = Filter::parse(selector).unwrap_err().to_string();
        assert!(error.contains(expected), "{selector}: {error}");
    }
}

#[test]
fn a_long_chain_is_not_nested() {
    assert_eq!(truth(&format!("{}0 = 4000", "1+".repeat(4000))), Some(true));
}

fn expression(argument: &'static str, value: impl AsRef<[u8]>) -> Result<Filter, String> {
    let arguments = FieldTable::new().with(argument, FieldValue::Text(value.as_ref().to_vec().into()));
    Filter::of_arguments(&arguments).map(Option::unwrap).map_err(|error| error.to_string())
}

fn compound(code: u8, items: &[&[u8]]) -> Vec<u8> {
    let content = items.concat();
    [&[code][..], &(content.len() as u32 + 4).to_be_bytes(), &(items.len() as u32).to_be_bytes(), &content].concat()
}

fn string(text: &str) -> Vec<u8> {
    [&[0xa1, text.len() as u8], text.as_bytes()].concat()
}

/// Its message ID is the largest ulong, and its envelope has a false user ID.
fn enveloped(application: &[&[u8]]) -> Candidate {
    let properties =
        compound(0xd0, &[b"\x80\xff\xff\xff\xff\xff\xff\xff\xff", b"\xa0\x04root", b"\x40", &string("&order")]);
    let envelope = [b"\x01\0\0\x53\x73", &properties[..], b"\0\x53\x74", &compound(0xd1, application)].concat();
    let headers = FieldTable::new().with(ENVELOPE_HEADER, FieldValue::Binary(envelope.into()));
    Candidate::new(BasicProperties { headers: Some(headers), ..Default::default() }.encode().as_bytes()).at(2000)
}

fn sample() -> Candidate {
    enveloped(&[&string("n"), b"\x54\xf9", &string("[a b]"), b"\x41", &string("t"), b"\x83\0\0\0\0\0\0\x03\xe9"])
}

fn check_sql(message: &Candidate, texts: &str, expected: Option<bool>) {
    let matches = |text: &str| expression(SQL_ARGUMENT, text).unwrap().matches(message);
    for text in texts.split(';') {
        let found = [matches(text), matches(&format!("NOT ({text})"))];
        assert_eq!(found, [expected == Some(true), expected == Some(false)], "{text}");
    }
}

#[test]
fn sql_filters_have_three_truth_values() {
    let holds = r#"n = -7; a.n / 2 = -3.5; application_properties.n % 4 = -3; n != 'x'; 010 = 1.0E1; [[[a b]]] = TRUE;
        p.subject = "&order"; properties.subject > '&a'; p.subject LIKE '%rd%'; 'JK' = 0x4A4B; n IN ('a', none, 1 - 8);
        n NOT IN (none); h.priority = 4; t = UTC() - 999; p.message_id = 18446744073709551615; p.user_id IS NULL;
        p.group_id IS NULL; [p.subject] IS NULL; between IS NULL; JMSPriority IS NULL; TRUE OR none IN (1, 2, 3)"#;
    check_sql(&sample(), holds, Some(true));
    check_sql(&sample(), "n = '-7'; n < 'a'; TRUE >= TRUE; p.message_id = 18446744073709551614; n IN (7)", Some(false));
    check_sql(&sample(), "none != 1; n = none; none IN (1); n LIKE '%'; n / 0 > 1; n % 0 = 1; n % 2.0 = 1", None);
}

#[test]
fn an_amqp_0_9_1_message_is_matched_as_it_is_delivered() {
    let properties = BasicProperties {
        headers: Some(FieldTable::new().with("n", 1).with("n2", 2).with("x-n", 1).with("table", FieldTable::new())),
        message_id: "urn:uuid:00112233-4455-6677-8899-aabbccddeeff".try_into().ok(),
        correlation_id: "c".try_into().ok(),
        reply_to: "a/b".try_into().ok(),
        app_id: "g".try_into().ok(),
        timestamp: Some(2),
        ..Default::default()
    };
    let holds = "n = 1; n2 = 2; [x-n] IS NULL; table IS NULL; p.message_id = 0x00112233445566778899AABBCCDDEEFF;
        p.correlation_id = 'c'; p.reply_to = '/queues/a%2Fb'; p.group_id = 'g'; p.creation_time = 2000; p.to IS NULL";
    check_sql(&Candidate::new(properties.encode().as_bytes()), holds, Some(true));
}

#[test]
fn a_property_filter_needs_every_entry_to_match() {
    let matches = |argument, items: &[&[u8]]| expression(argument, compound(0xd1, items)).unwrap().matches(&sample());
    for (values, expected) in [(["&&order", "&p:&or", "&s:der"], true), (["order", "&p:der", "&s:&or"], false)] {
        assert_eq!(
            values.map(|value| matches(PROPERTIES_ARGUMENT, &[&string("subject"), &string(value)])),
            [expected; 3]
        );
    }
    // The first entry is -7 as a float.
    let with = |name, value: &[u8]| {
        matches(APPLICATION_PROPERTIES_ARGUMENT, &[&string("n"), b"\x72\xc0\xe0\0\0", &string(name), value])
    };
    assert_eq!([with("[a b]", b"\x56\x01"), with("t", b"\x40")], [true; 2]);
    assert_eq!([with("[a b]", b"\x42"), with("none", b"\x40"), with("t", &string("&p:"))], [false; 3]);
}

#[test]
fn invalid_expressions_are_refused() {
    let sql = |text: &str| expression(SQL_ARGUMENT, text);
    let property = |name, value: &[u8]| expression(PROPERTIES_ARGUMENT, compound(0xd1, &[&string(name), value]));
    let cases = [
        (sql(""), "expected a value"),
        (sql("h.durable"), "expected header.priority"),
        (sql("p.message-id = 1"), "expected header.priority"),
        (sql("n = 0x123"), "expected a value"),
        (sql("[n = 1"), "expected a value"),
        (sql(&"n IN ((".repeat(1000)), "nested over 32 deep"),
        (sql(&"n".repeat(8193)), "over 8192 bytes"),
        (property("colour", b"\x41"), "no property \"colour\""),
        (property("to", &string("&x")), "unknown modifier"),
        (property("to", b"\x45"), "simple type"),
        (property("to", b"\xa1\x09"), "must be a map"),
        (property("to", &[0x40; 8192]), "over 8192 bytes"),
    ];
    for (result, expected) in cases {
        assert!(result.as_ref().is_err_and(|error| error.contains(expected)), "{expected}: {result:?}");
    }
}

#[test]
fn the_steps_of_a_long_expression_and_a_large_message_are_added() {
    let message = enveloped(&[&b"\xa1\0"[..]; 20_000]);
    assert!(!expression(SQL_ARGUMENT, format!("1 IN ({}n)", "n,".repeat(4000))).unwrap().matches(&message));
    assert!((14_000..20_000).contains(&message.steps()), "{}", message.steps());
}

proptest! {
    #[test]
    fn like_agrees_with_a_regular_expression(pattern in "[aé%_]{0,7}", texts in ["[aé]{0,6}"; 16]) {
        let expected = regex::Regex::new(&format!("^{}$", pattern.replace('%', ".*").replace('_', "."))).unwrap();
        for text in texts {
            assert_eq!(Pattern::parse(&pattern, None).unwrap().matches(&text), expected.is_match(&text), "{text}");
        }
    }
}
