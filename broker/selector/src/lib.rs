//! JMS message selectors (Jakarta Messaging 3.1, section 3.8), no-local, and AMQP 1.0 filter expressions as RabbitMQ 4.2
//! evaluates them. The crate knows no queues, and reads only a message's stored properties.
//!
//! Every filter is compiled into postfix operations, so that matching does not recurse.

mod candidate;
pub mod encoding;
mod fields;
mod identifiers;
mod like;
mod operation;
mod parser;
mod property_filter;
mod sql;
mod token;

use understudy_protocol::FieldTable;

pub use crate::candidate::Candidate;
pub use crate::fields::group_id;
use crate::fields::{Field, Fields};
use crate::operation::{Operation, evaluate};
use crate::parser::Dialect;

/// The argument of a binding, or of an AMQP 1.0 client's consumer, that holds a selector.
pub const SELECTOR_ARGUMENT: &str = "x-understudy-selector";

/// The argument that excludes the messages of one [origin](understudy_protocol::envelope::Summary::origin), in hexadecimal.
pub const NO_LOCAL_ARGUMENT: &str = "x-understudy-no-local";

/// The argument that holds an SQL filter expression.
pub const SQL_ARGUMENT: &str = "x-understudy-sql-filter";

/// The argument that holds a properties filter, as a map in the AMQP 1.0 encoding. A field table would lose types.
pub const PROPERTIES_ARGUMENT: &str = "x-understudy-properties-filter";

/// The same for application properties.
pub const APPLICATION_PROPERTIES_ARGUMENT: &str = "x-understudy-application-properties-filter";

/// The size of each expression, and of a binding's selector, which every release must be able to compile.
const MAX_BYTES: usize = 8192;

/// The size of a consumer's selector. Camel lists each outstanding request in about 60 bytes.
const MAX_SELECTOR_BYTES: usize = 64 << 10;

/// The default accepts every message.
#[derive(Debug, Default)]
pub struct Filter {
    selector: Vec<Operation>,
    expressions: Vec<Vec<Operation>>,
    excluded_origin: Option<u64>,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid selector: {0}")]
pub struct Error(String);

impl Error {
    /// The message without its introduction.
    pub fn reason(&self) -> &str {
        &self.0
    }
}

impl Filter {
    /// An empty selector accepts every message.
    pub fn parse(selector: &str) -> Result<Self, Error> {
        check_size(selector.as_bytes(), MAX_SELECTOR_BYTES)?;
        Ok(Self { selector: parser::compile(selector, Dialect::Jms)?, ..Self::default() })
    }

    /// `None` if the arguments exclude nothing.
    pub fn of_arguments(arguments: &FieldTable) -> Result<Option<Self>, Error> {
        let text = |name| {
            arguments.get(name).map(|it| it.as_str().ok_or_else(|| Error(format!("{name} must be text")))).transpose()
        };
        let origin = text(NO_LOCAL_ARGUMENT)?.map(|digits| u64::from_str_radix(digits, 16)).transpose();
        let excluded_origin = origin.map_err(|_| Error(format!("{NO_LOCAL_ARGUMENT} must be a hexadecimal number")))?;
        let mut expressions: Vec<Vec<Operation>> = Vec::new();
        if let Some(sql) = text(SQL_ARGUMENT)? {
            check_size(sql.as_bytes(), MAX_BYTES)?;
            expressions.push(parser::compile(sql, Dialect::Sql)?);
        }
        expressions.extend(compile_map(arguments, PROPERTIES_ARGUMENT, Field::property)?);
        expressions.extend(compile_map(arguments, APPLICATION_PROPERTIES_ARGUMENT, |name| {
            Some(Field::Application(name.to_owned()))
        })?);
        let filter =
            Self { expressions, excluded_origin, ..Self::parse(text(SELECTOR_ARGUMENT)?.unwrap_or_default())? };
        Ok((excluded_origin.is_some() || !filter.selector.is_empty() || !filter.expressions.is_empty())
            .then_some(filter))
    }

    /// Like [`Self::of_arguments`], with the smaller limit of a binding.
    pub fn of_binding(arguments: &FieldTable) -> Result<Option<Self>, Error> {
        let selector: Option<&str> = arguments.get(SELECTOR_ARGUMENT).and_then(|it| it.as_str());
        check_size(selector.unwrap_or_default().as_bytes(), MAX_BYTES)?;
        Self::of_arguments(arguments)
    }

    pub fn matches(&self, message: &Candidate) -> bool {
        self.excluded_origin.is_none_or(|origin| origin != message.summary().origin)
            && (self.selector.is_empty() || evaluate(&self.selector, message, None))
            && (self.expressions.is_empty() || self.matches_expressions(message))
    }

    fn matches_expressions(&self, message: &Candidate) -> bool {
        let fields: Fields<'_> = Fields::new(message);
        self.expressions.iter().all(|expression| evaluate(expression, message, Some(&fields)))
    }
}

fn compile_map(
    arguments: &FieldTable,
    name: &str,
    field_named: fn(&str) -> Option<Field>,
) -> Result<Option<Vec<Operation>>, Error> {
    let Some(value) = arguments.get(name) else { return Ok(None) };
    let encoded: &[u8] = value.as_bytes().ok_or_else(|| Error(format!("{name} must be binary")))?;
    check_size(encoded, MAX_BYTES)?;
    property_filter::compile(encoded, field_named).map(Some)
}

fn check_size(filter: &[u8], max_bytes: usize) -> Result<(), Error> {
    if filter.len() > max_bytes { Err(Error(format!("it is over {max_bytes} bytes long"))) } else { Ok(()) }
}

#[cfg(test)]
mod tests;
