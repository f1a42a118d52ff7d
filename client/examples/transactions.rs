//! Moves messages between two queues in transactions, with automatic failover. Kill the primary while it runs: the
//! interrupted transaction is rolled back, and every message still ends up in the second queue once.
//!
//! ```sh
//! cargo run -p understudy-client --example transactions -- amqp://127.0.0.1:5672,127.0.0.1:5673,127.0.0.1:5674 [COUNT]
//! ```

use understudy_client::{Channel, Connection, Error, Failover, Message, QueueDeleteOptions, QueueOptions};

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let mut arguments = std::env::args().skip(1);
    let url = arguments.next().ok_or("usage: transactions URL [COUNT]")?;
    let count: u32 = arguments.next().map_or(Ok(2000), |text| text.parse()).map_err(|_| "COUNT must be a number")?;
    let builder = Connection::builder().url(&url).on_failure(|failure| eprintln!("failure: {}", failure.error));

    // The set-up uses the default mode, in which no call needs to be repeated.
    let admin = builder.connect().await?;
    let setup = admin.channel().await?;
    let orders = setup.queue_declare("", QueueOptions::durable()).await?.name;
    let invoices = setup.queue_declare("", QueueOptions::durable()).await?.name;
    for number in 0..count {
        setup.publish("", &orders, Message::new(number.to_string()).persistent()).await?;
    }
    setup.queue_declare(&orders, QueueOptions::passive()).await?;

    let worker = builder.failover(Failover::Automatic).connect().await?;
    let channel = worker.channel().await?;
    channel.tx_select().await?;
    loop {
        match move_one(&channel, &orders, &invoices).await {
            Ok(true) => {}
            Ok(false) => break,
            // The order was either moved or requeued, so the next `get` continues in the right place.
            Err(error @ (Error::RolledBack | Error::OutcomeUnknown(_))) => eprintln!("continuing: {error}"),
            Err(error) => return Err(error.into()),
        }
    }
    worker.close().await?;

    let left = setup.queue_delete(&orders, QueueDeleteOptions::default()).await?;
    let moved = setup.queue_delete(&invoices, QueueDeleteOptions::default()).await?;
    admin.close().await?;
    println!("{moved} of {count} orders were moved, and {left} are left");
    Ok(())
}

/// Returns `false` if there is no order.
async fn move_one(channel: &Channel, orders: &str, invoices: &str) -> Result<bool, Error> {
    let Some(order) = channel.get(orders).await? else { return Ok(false) };
    channel.publish("", invoices, Message::new(order.body().clone()).persistent()).await?;
    order.ack()?;
    channel.tx_commit().await.map(|()| true)
}
