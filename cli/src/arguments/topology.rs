//! Arguments of the commands that change the topology, and that publish or trace a message.

use std::path::PathBuf;

use clap::builder::NonEmptyStringValueParser;
use clap::{Args, Subcommand};
use serde_json::Value;

use super::administration::TargetOptions;
use super::queues::ListOptions;

/// An entry of an AMQP table.
pub(crate) type TableField = (String, Value);

#[derive(Debug, Subcommand)]
pub(crate) enum ExchangeCommand {
    /// List exchanges
    List(ListOptions),
    /// Create an exchange, unless it exists with the same settings
    Create {
        #[command(flatten)]
        exchange: OneExchange,
        /// Type of the exchange, such as direct, fanout, topic or headers
        #[arg(long = "type", value_name = "TYPE", default_value = "direct")]
        kind: String,
        /// Accept messages only from other exchanges
        #[arg(long)]
        internal: bool,
        #[command(flatten)]
        declaration: Declaration,
    },
    /// Delete an exchange with its bindings and delayed messages
    Delete {
        #[command(flatten)]
        exchange: OneExchange,
        /// Fail if the exchange is the source of a binding
        #[arg(long)]
        if_unused: bool,
        /// Do not ask for confirmation
        #[arg(long)]
        yes: bool,
    },
    /// Show the delayed messages of an x-delayed-message exchange, oldest first
    Peek {
        #[command(flatten)]
        exchange: OneExchange,
        /// Maximum number of messages, from 1 to 500
        #[arg(long, value_name = "N", default_value_t = 10, value_parser = clap::value_parser!(u16).range(1..=500))]
        count: u16,
        /// Start after the message with this ID
        #[arg(long, value_name = "ID")]
        after: Option<u64>,
        /// Maximum number of bytes to print of each body
        #[arg(long, value_name = "BYTES", default_value_t = 4096)]
        truncate: u32,
    },
    /// Delete the delayed messages of an x-delayed-message exchange
    Purge {
        #[command(flatten)]
        exchange: OneExchange,
        /// Do not ask for confirmation
        #[arg(long)]
        yes: bool,
    },
    /// Publish one message and wait for its confirm; fails if the message is unroutable
    Publish {
        #[command(flatten)]
        exchange: OneExchange,
        /// Routing key of the message
        #[arg(long, value_name = "KEY", default_value = "")]
        routing_key: String,
        #[command(flatten)]
        message: NewMessage,
    },
    /// Show where a message would go, without publishing it
    Trace {
        #[command(flatten)]
        exchange: OneExchange,
        /// Routing key of the message
        #[arg(long, value_name = "KEY", default_value = "")]
        routing_key: String,
        /// Header of the message, whose value is JSON or else text; can be repeated
        #[arg(long = "header", value_name = "NAME=VALUE", value_parser = typed_field)]
        headers: Vec<TableField>,
    },
}

#[derive(Debug, Subcommand)]
pub(crate) enum BindingCommand {
    /// List bindings
    List(ListOptions),
    /// Bind a queue or an exchange to an exchange
    Create(OneBinding),
    /// Delete the binding with exactly this routing key and these arguments
    Delete {
        #[command(flatten)]
        binding: OneBinding,
        /// Do not ask for confirmation
        #[arg(long)]
        yes: bool,
    },
}

#[derive(Debug, Args)]
pub(crate) struct OneExchange {
    /// Name of the exchange; the default exchange is amq.default
    #[arg(value_name = "EXCHANGE")]
    pub(crate) name: String,
    /// Virtual host of the exchange
    #[arg(long, value_name = "VHOST", default_value = "/", value_parser = NonEmptyStringValueParser::new())]
    pub(crate) vhost: String,
    /// Print JSON instead of text
    #[arg(long)]
    pub(crate) json: bool,
    #[command(flatten)]
    pub(crate) target: TargetOptions,
}

#[derive(Debug, Args)]
pub(crate) struct OneBinding {
    #[command(flatten)]
    pub(crate) source: OneExchange,
    /// Name of the queue that receives the messages
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    pub(crate) destination: String,
    /// The destination is an exchange instead of a queue
    #[arg(long)]
    pub(crate) to_exchange: bool,
    /// Routing key or pattern of the binding
    #[arg(long, value_name = "KEY", default_value = "")]
    pub(crate) routing_key: String,
    /// Argument such as x-match=any, whose value is JSON or else text; can be repeated
    #[arg(long = "argument", value_name = "NAME=VALUE", value_parser = typed_field)]
    pub(crate) arguments: Vec<TableField>,
}

#[derive(Debug, Args)]
pub(crate) struct VhostUpdate {
    /// Name of the virtual host
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    pub(crate) name: String,
    /// New description
    #[arg(long, value_name = "TEXT", required_unless_present_any = ["tags", "protected"])]
    pub(crate) description: Option<String>,
    /// New tags, separated by commas; an empty value removes all tags
    #[arg(long, value_name = "TAGS")]
    pub(crate) tags: Option<String>,
    /// Whether deleting the virtual host is refused
    #[arg(long, value_name = "BOOL")]
    pub(crate) protected: Option<bool>,
    #[command(flatten)]
    pub(crate) target: TargetOptions,
}

/// The settings that queues and exchanges share.
#[derive(Debug, Args)]
pub(crate) struct Declaration {
    /// Declare it as not durable (default: durable)
    #[arg(long)]
    pub(crate) transient: bool,
    /// Delete a queue when its last consumer leaves, or an exchange when its last binding is removed
    #[arg(long)]
    pub(crate) auto_delete: bool,
    /// Argument, whose value is JSON or else text; can be repeated. Examples for queues: x-max-length=1000,
    /// x-message-ttl=60000, x-dead-letter-exchange=dead. For exchanges: alternate-exchange=unrouted
    #[arg(long = "argument", value_name = "NAME=VALUE", value_parser = typed_field)]
    pub(crate) arguments: Vec<TableField>,
}

#[derive(Debug, Args)]
pub(crate) struct NewMessage {
    /// Body of the message; required unless --file is set
    #[arg(long, value_name = "TEXT", required_unless_present = "file", conflicts_with = "file")]
    pub(crate) body: Option<String>,
    /// Read the body from this file, or from standard input for -
    #[arg(long, value_name = "FILE")]
    pub(crate) file: Option<PathBuf>,
    /// Header of the message, whose value is JSON or else text; can be repeated
    #[arg(long = "header", value_name = "NAME=VALUE", value_parser = typed_field)]
    pub(crate) headers: Vec<TableField>,
    /// Property such as content_type=application/json; can be repeated. The message is persistent unless delivery_mode=1
    #[arg(long = "property", value_name = "NAME=VALUE", value_parser = text_field)]
    pub(crate) properties: Vec<TableField>,
}

fn text_field(text: &str) -> Result<TableField, &'static str> {
    let (name, value) = text.split_once('=').filter(|(name, _)| !name.is_empty()).ok_or("expected NAME=VALUE")?;
    Ok((name.to_owned(), value.into()))
}

/// A number that would not read back as typed, such as the ID `12e4` or the version `1.10`, stays text.
fn typed_field(text: &str) -> Result<TableField, &'static str> {
    let (name, value) = text_field(text)?;
    let typed: &str = value.as_str().unwrap_or_default();
    let is_exact = |parsed: &Value| parsed.as_number().is_none_or(|number| number.to_string() == typed);
    let parsed: Option<Value> = serde_json::from_str(typed).ok().filter(is_exact);
    Ok((name, parsed.unwrap_or(value)))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_value_is_json_or_else_text() {
        let values = ["5", "true", "\"5\"", "a=b", "", "007", "12e4", "1.10", "[1]"];
        let values = values.map(|value| typed_field(&format!("name={value}")).unwrap().1);
        assert_eq!(json!(values), json!([5, true, "5", "a=b", "", "007", "12e4", "1.10", [1]]));
        assert!(typed_field("name").is_err() && typed_field("=5").is_err());
    }
}
