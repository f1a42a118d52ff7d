//! A recursive descent parser, with one method for each level of precedence. It also checks the types of literals.

use std::cmp::Ordering;
use std::collections::BTreeSet;

use crate::Error;
use crate::identifiers;
use crate::like::Pattern;
use crate::operation::{Operation, Value};
use crate::sql::{self, Operator};
use crate::token::{self, Token};

/// Nested parentheses, signs and negations. The parser recurses for each.
const MAX_DEPTH: usize = 32;

/// The sum of [`Pattern::passes`]. It bounds the time for a message with the largest possible property.
const MAX_PASSES: usize = 64;

/// JMS excludes these from selectors or leaves them undefined. Treating them as missing would select the wrong messages.
const UNAVAILABLE: [&str; 7] = [
    "JMSDeliveryTime",
    "JMSDestination",
    "JMSExpiration",
    "JMSRedelivered",
    "JMSReplyTo",
    "JMSXDeliveryCount",
    "JMSXGroupSeq",
];

#[derive(Clone, Copy, PartialEq, Eq)]
enum Type {
    Condition,
    Number,
    Text,
    /// An identifier.
    Any,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Dialect {
    Jms,
    Sql,
}

struct Parser<'a> {
    dialect: Dialect,
    token: Token<'a>,
    /// The text from `token` on.
    position: &'a str,
    /// The text after `token`.
    rest: &'a str,
    operations: Vec<Operation>,
    depth: usize,
    passes: usize,
}

type Parsed = Result<Type, Error>;

pub(crate) fn compile(text: &str, dialect: Dialect) -> Result<Vec<Operation>, Error> {
    let mut parser =
        Parser { dialect, token: Token::End, position: text, rest: text, operations: Vec::new(), depth: 0, passes: 0 };
    parser.advance();
    if parser.token != Token::End || dialect == Dialect::Sql {
        parser.operand(Type::Condition, Parser::disjunction)?;
    }
    parser.operations.shrink_to_fit();
    if parser.token == Token::End { Ok(parser.operations) } else { Err(parser.expected("an operator")) }
}

impl Parser<'_> {
    fn disjunction(&mut self) -> Parsed {
        self.chain(Type::Condition, Self::conjunction, |word| (word == "OR").then_some(Operation::Or))
    }

    fn conjunction(&mut self) -> Parsed {
        self.chain(Type::Condition, Self::negation, |word| (word == "AND").then_some(Operation::And))
    }

    fn negation(&mut self) -> Parsed {
        if !self.take("NOT") {
            return self.comparison();
        }
        self.operand(Type::Condition, |parser| parser.nested(Self::negation))?;
        self.operations.push(Operation::Not);
        Ok(Type::Condition)
    }

    fn comparison(&mut self) -> Parsed {
        let (start, left, negated) = (self.position, self.sum()?, self.take("NOT"));
        let is_sql: bool = self.dialect == Dialect::Sql;
        let (wanted, operation) = if self.take("BETWEEN") {
            self.operand(Type::Number, Self::sum)?;
            self.require("AND")?;
            self.operand(Type::Number, Self::sum)?;
            (Type::Number, Operation::Between { negated })
        } else if is_sql && self.take("IN") {
            (Type::Any, Operation::Sql(Operator::In { count: self.expressions()?, negated }))
        } else if self.take("IN") {
            (Type::Text, Operation::In { texts: self.list()?, negated })
        } else if self.take("LIKE") {
            self.operations.extend(is_sql.then_some(Operation::Sql(Operator::KeepText)));
            (Type::Text, Operation::Like { pattern: self.pattern()?, negated })
        } else if negated {
            return Err(self.expected(if is_sql { "IN or LIKE" } else { "BETWEEN, IN or LIKE" }));
        } else if self.take("IS") {
            let negated = self.take("NOT");
            self.require("NULL")?;
            (Type::Any, Operation::IsNull { negated })
        } else if is_sql && let Some(operator) = self.take_with(Operator::comparator) {
            self.sum()?;
            (Type::Any, Operation::Sql(operator))
        } else {
            let Some((wanted, operation)) = self.take_with(comparator) else { return Ok(left) };
            self.operand(wanted, Self::sum)?;
            (wanted, operation)
        };
        check(left, wanted, start)?;
        self.operations.push(operation);
        if !is_sql {
            identifiers::convert_literals(&mut self.operations);
        }
        Ok(Type::Condition)
    }

    fn sum(&mut self) -> Parsed {
        self.chain(Type::Number, Self::product, additive)
    }

    fn product(&mut self) -> Parsed {
        let dialect: Dialect = self.dialect;
        self.chain(Type::Number, Self::signed, |sign| match sign {
            "*" => Some(Operation::Arithmetic(i64::checked_mul, |a, b| a * b)),
            "%" => Some(Operation::Sql(Operator::Remainder)),
            "/" if dialect == Dialect::Sql => Some(Operation::Sql(Operator::Divide)),
            "/" => Some(Operation::Arithmetic(i64::checked_div, |a, b| a / b)),
            _ => None,
        })
    }

    fn signed(&mut self) -> Parsed {
        let Some((sign, operation)) = self.take_with(|sign| Some((sign, additive(sign)?))) else {
            return self.value("+");
        };
        if matches!(self.token, Token::Number(_)) {
            return self.value(sign);
        }
        self.operations.push(Operation::Constant(Value::Exact(0)));
        self.operand(Type::Number, |parser| parser.nested(Self::signed))?;
        self.operations.push(operation);
        Ok(Type::Number)
    }

    fn value(&mut self, sign: &str) -> Parsed {
        if self.take("(") {
            let found = self.nested(Self::disjunction)?;
            return self.require(")").map(|()| found);
        }
        if self.take("UTC") {
            self.operations.push(Operation::Now);
            self.require("(")?;
            return self.require(")").map(|()| Type::Number);
        }
        let (found, operation) = match self.token.clone() {
            Token::Identifier(name) if UNAVAILABLE.contains(&name.as_str()) => {
                return Err(Error(format!("{name} cannot be selected; copy it into a property")));
            }
            Token::Identifier(name) => (Type::Any, Operation::Identifier(name)),
            Token::Text(text) => (Type::Text, Operation::Text(text.into_bytes())),
            Token::Binary(bytes) => (Type::Text, Operation::Text(bytes)),
            Token::Field(field) => (Type::Any, Operation::Field(field)),
            Token::UnknownField => return Err(self.expected("header.priority, a property or an application property")),
            Token::Number(literal) => {
                let convert = if self.dialect == Dialect::Sql { sql::number } else { token::number };
                let number = convert(sign, literal).ok_or_else(|| self.expected("a 64-bit number"))?;
                (Type::Number, Operation::Constant(number))
            }
            Token::Fixed(word @ ("TRUE" | "FALSE")) => {
                (Type::Condition, Operation::Constant(Value::Bool(word == "TRUE")))
            }
            Token::Fixed("NULL") => return Err(Error("write IS NULL to test for a missing property".to_owned())),
            _ => return Err(self.expected("a value")),
        };
        self.operations.push(operation);
        self.advance();
        Ok(found)
    }

    fn list(&mut self) -> Result<BTreeSet<Vec<u8>>, Error> {
        self.require("(")?;
        let mut texts = BTreeSet::new();
        while texts.is_empty() || self.take(",") {
            texts.insert(self.text()?.into_bytes());
        }
        self.require(")").map(|()| texts)
    }

    /// Returns the length of the list.
    fn expressions(&mut self) -> Result<usize, Error> {
        self.require("(")?;
        let mut count: usize = 0;
        while count == 0 || self.take(",") {
            self.sum()?;
            count += 1;
        }
        self.require(")").map(|()| count)
    }

    fn pattern(&mut self) -> Result<Pattern, Error> {
        let text = self.text()?;
        let escape = if self.take("ESCAPE") { Some(self.text()?.parse()) } else { None };
        let pattern = escape.transpose().ok().and_then(|escape| Pattern::parse(&text, escape));
        let pattern =
            pattern.ok_or_else(|| Error("ESCAPE needs one character that does not end the pattern".to_owned()))?;
        self.passes += pattern.passes();
        if self.passes > MAX_PASSES {
            return Err(Error(
                "its LIKE patterns take too long to match; use fewer, or avoid _ between two %".to_owned(),
            ));
        }
        Ok(pattern)
    }

    fn text(&mut self) -> Result<String, Error> {
        let Token::Text(text) = self.token.clone() else { return Err(self.expected("a string")) };
        self.advance();
        Ok(text)
    }

    /// Operands of one type, joined from the left.
    fn chain(
        &mut self,
        wanted: Type,
        parse: fn(&mut Self) -> Parsed,
        operator: impl Fn(&str) -> Option<Operation> + Copy,
    ) -> Parsed {
        let (start, mut found) = (self.position, parse(self)?);
        while let Some(operation) = self.take_with(operator) {
            check(std::mem::replace(&mut found, wanted), wanted, start)?;
            self.operand(wanted, parse)?;
            self.operations.push(operation);
        }
        Ok(found)
    }

    fn operand(&mut self, wanted: Type, parse: fn(&mut Self) -> Parsed) -> Result<(), Error> {
        let start = self.position;
        check(parse(self)?, wanted, start)
    }

    fn nested(&mut self, parse: fn(&mut Self) -> Parsed) -> Parsed {
        if self.depth == MAX_DEPTH {
            return Err(Error(format!("it is nested over {MAX_DEPTH} deep")));
        }
        self.depth += 1;
        parse(self).inspect(|_| self.depth -= 1)
    }

    fn require(&mut self, fixed: &str) -> Result<(), Error> {
        if self.take(fixed) { Ok(()) } else { Err(self.expected(fixed)) }
    }

    fn take(&mut self, fixed: &str) -> bool {
        self.take_with(|found| (found == fixed).then_some(())).is_some()
    }

    fn take_with<T>(&mut self, recognise: impl FnOnce(&'static str) -> Option<T>) -> Option<T> {
        let Token::Fixed(fixed) = self.token else { return None };
        recognise(fixed).inspect(|_| self.advance())
    }

    fn advance(&mut self) {
        self.position = self.rest.trim_start();
        (self.token, self.rest) = match self.dialect {
            Dialect::Jms => token::split(self.position),
            Dialect::Sql => sql::split(self.position),
        };
    }

    fn expected(&self, what: &str) -> Error {
        expected(what, self.position)
    }
}

fn additive(sign: &str) -> Option<Operation> {
    match sign {
        "+" => Some(Operation::Arithmetic(i64::checked_add, |a, b| a + b)),
        "-" => Some(Operation::Arithmetic(i64::checked_sub, |a, b| a - b)),
        _ => None,
    }
}

/// Also returns the type of the operands.
fn comparator(sign: &str) -> Option<(Type, Operation)> {
    Some(match sign {
        "=" => (Type::Any, Operation::Equal),
        "<>" => (Type::Any, Operation::NotEqual),
        "<" => (Type::Number, Operation::Order(Ordering::is_lt)),
        "<=" => (Type::Number, Operation::Order(Ordering::is_le)),
        ">" => (Type::Number, Operation::Order(Ordering::is_gt)),
        ">=" => (Type::Number, Operation::Order(Ordering::is_ge)),
        _ => return None,
    })
}

fn check(found: Type, wanted: Type, position: &str) -> Result<(), Error> {
    match wanted {
        _ if found == wanted || found == Type::Any => Ok(()),
        Type::Any => Ok(()),
        Type::Condition => Err(expected("a condition", position)),
        Type::Number => Err(expected("a number", position)),
        Type::Text => Err(expected("a string", position)),
    }
}

fn expected(what: &str, position: &str) -> Error {
    match &position[..position.floor_char_boundary(24)] {
        "" => Error(format!("expected {what} at the end")),
        excerpt => Error(format!("expected {what} at {excerpt:?}")),
    }
}
