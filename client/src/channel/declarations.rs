//! Declaring, binding and deleting queues and exchanges.

use understudy_protocol::{FieldTable, Method, exchange, queue};

use super::{Channel, queue_name};
use crate::error::{Error, Result, short};
use crate::options::{ExchangeKind, ExchangeOptions, Queue, QueueDeleteOptions, QueueOptions};
use crate::state::Reply;

impl Channel {
    /// Creates a queue, or checks that an existing one has the same options. If `name` is empty, the broker chooses one.
    ///
    /// ```no_run
    /// # async fn example(channel: understudy_client::Channel) -> understudy_client::Result<()> {
    /// use understudy_client::{ExchangeKind, ExchangeOptions, FieldTable, QueueOptions};
    ///
    /// channel.exchange_declare("news", ExchangeKind::Topic, ExchangeOptions::durable()).await?;
    /// let queue = channel.queue_declare("", QueueOptions::exclusive()).await?;
    /// channel.queue_bind(&queue.name, "news", "sport.#", FieldTable::new()).await?;
    /// # Ok(()) }
    /// ```
    pub async fn queue_declare(&self, name: &str, options: QueueOptions) -> Result<Queue> {
        let QueueOptions { passive, durable, exclusive, auto_delete, arguments } = options;
        let queue = if passive { queue_name(name)? } else { short("queue name", name)? };
        let declare = queue::Declare { queue, passive, durable, exclusive, auto_delete, no_wait: false, arguments };
        match self.call(declare).await? {
            Reply::Method(Method::QueueDeclareOk(queue::DeclareOk { queue, message_count, consumer_count })) => {
                Ok(Queue { name: queue.to_text().into_owned(), message_count, consumer_count })
            }
            _ => Err(Error::unexpected_reply("queue.declare")),
        }
    }

    /// Binds a queue to an exchange. Most exchanges need no `arguments`; a headers exchange matches them.
    pub async fn queue_bind(
        &self,
        queue: &str,
        exchange: &str,
        routing_key: &str,
        arguments: FieldTable,
    ) -> Result<()> {
        let (queue, exchange) = (queue_name(queue)?, short("exchange name", exchange)?);
        let routing_key = short("routing key", routing_key)?;
        self.call(queue::Bind { queue, exchange, routing_key, no_wait: false, arguments }).await.map(drop)
    }

    /// Removes the binding that [`queue_bind`](Self::queue_bind) made with the same arguments.
    pub async fn queue_unbind(
        &self,
        queue: &str,
        exchange: &str,
        routing_key: &str,
        arguments: FieldTable,
    ) -> Result<()> {
        let (queue, exchange) = (queue_name(queue)?, short("exchange name", exchange)?);
        let routing_key = short("routing key", routing_key)?;
        self.call(queue::Unbind { queue, exchange, routing_key, arguments }).await.map(drop)
    }

    /// Removes the messages that are ready for delivery, and returns their number.
    pub async fn queue_purge(&self, name: &str) -> Result<u32> {
        match self.call(queue::Purge { queue: queue_name(name)?, no_wait: false }).await? {
            Reply::Method(Method::QueuePurgeOk(ok)) => Ok(ok.message_count),
            _ => Err(Error::unexpected_reply("queue.purge")),
        }
    }

    /// Deletes a queue, and returns the number of messages that it held.
    pub async fn queue_delete(&self, name: &str, options: QueueDeleteOptions) -> Result<u32> {
        let QueueDeleteOptions { if_unused, if_empty } = options;
        match self.call(queue::Delete { queue: queue_name(name)?, if_unused, if_empty, no_wait: false }).await? {
            Reply::Method(Method::QueueDeleteOk(ok)) => Ok(ok.message_count),
            _ => Err(Error::unexpected_reply("queue.delete")),
        }
    }

    /// Creates an exchange, or checks that an existing one has the same type and options.
    pub async fn exchange_declare(&self, name: &str, kind: ExchangeKind, options: ExchangeOptions) -> Result<()> {
        let ExchangeOptions { passive, durable, auto_delete, internal, arguments } = options;
        let (exchange, kind) = (short("exchange name", name)?, short("exchange type", kind.name())?);
        let no_wait = false;
        let declare = exchange::Declare { exchange, kind, passive, durable, auto_delete, internal, no_wait, arguments };
        self.call(declare).await.map(drop)
    }

    /// Makes the exchange `source` route to the exchange `destination`.
    pub async fn exchange_bind(
        &self,
        destination: &str,
        source: &str,
        routing_key: &str,
        arguments: FieldTable,
    ) -> Result<()> {
        let (destination, source) = (short("exchange name", destination)?, short("exchange name", source)?);
        let routing_key = short("routing key", routing_key)?;
        self.call(exchange::Bind { destination, source, routing_key, no_wait: false, arguments }).await.map(drop)
    }

    /// Removes the binding that [`exchange_bind`](Self::exchange_bind) made with the same arguments.
    pub async fn exchange_unbind(
        &self,
        destination: &str,
        source: &str,
        routing_key: &str,
        arguments: FieldTable,
    ) -> Result<()> {
        let (destination, source) = (short("exchange name", destination)?, short("exchange name", source)?);
        let routing_key = short("routing key", routing_key)?;
        self.call(exchange::Unbind { destination, source, routing_key, no_wait: false, arguments }).await.map(drop)
    }

    /// Deletes an exchange and its bindings. With `if_unused`, an exchange that has bindings stays, and the broker closes
    /// the channel with 406.
    pub async fn exchange_delete(&self, name: &str, if_unused: bool) -> Result<()> {
        self.call(exchange::Delete { exchange: short("exchange name", name)?, if_unused, no_wait: false })
            .await
            .map(drop)
    }
}
