//! Converts the message IDs in a selector from the form that JMS shows to the form in which they are stored.

use crate::operation::Operation;

const FIELDS: [&str; 2] = ["JMSMessageID", "JMSCorrelationID"];

/// The type prefixes of the AMQP JMS mapping, and their replacements.
const PREFIXES: [(&str, &str); 4] =
    [("ID:AMQP_UUID:", "urn:uuid:"), ("ID:AMQP_ULONG:", ""), ("ID:AMQP_STRING:", ""), ("ID:AMQP_NO_PREFIX:", "")];

/// Call it after each comparison, which is the last of the operations.
pub(crate) fn convert_literals(operations: &mut [Operation]) {
    let is_id = |name: &str| FIELDS.contains(&name);
    match operations {
        [.., Operation::Identifier(name), Operation::Text(text), Operation::Equal | Operation::NotEqual]
        | [.., Operation::Text(text), Operation::Identifier(name), Operation::Equal | Operation::NotEqual]
            if is_id(name) =>
        {
            *text = stored_form(std::mem::take(text));
        }
        [.., Operation::Identifier(name), Operation::In { texts, .. }] if is_id(name) => {
            *texts = std::mem::take(texts).into_iter().map(stored_form).collect();
        }
        _ => {}
    }
}

fn stored_form(id: Vec<u8>) -> Vec<u8> {
    let convert = |(prefix, stored): &(&str, &str)| {
        let rest: &[u8] = id.strip_prefix(prefix.as_bytes())?;
        Some(if stored.is_empty() { rest.to_vec() } else { [stored.as_bytes(), &rest.to_ascii_lowercase()].concat() })
    };
    PREFIXES.iter().find_map(convert).unwrap_or(id)
}
