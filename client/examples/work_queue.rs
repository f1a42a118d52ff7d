//! Publishes numbered messages with confirms, consumes them, and checks that each arrives once and in order.
//! Kill the primary while it runs: there is no reconnect logic here.
//!
//! ```sh
//! cargo run -p understudy-client --example work_queue -- amqp://127.0.0.1:5672,127.0.0.1:5673,127.0.0.1:5674 [COUNT]
//! ```

use std::error::Error;

use understudy_client::{Connection, ConsumeOptions, Message, QueueOptions};

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let mut arguments = std::env::args().skip(1);
    let url = arguments.next().ok_or("usage: work_queue URL [COUNT]")?;
    let count: u32 = arguments.next().map_or(Ok(5000), |text| text.parse()).map_err(|_| "COUNT must be a number")?;

    let builder = Connection::builder().url(&url).on_failure(|failure| eprintln!("failure: {}", failure.error));
    let connection = builder.connect().await?;
    let channel = connection.channel().await?;
    let queue = channel.queue_declare("", QueueOptions::exclusive()).await?;
    channel.confirm_select().await?;
    let mut consumer = channel.consume(&queue.name, ConsumeOptions::default()).await?;

    let publish = async {
        for number in 0..count {
            let confirm = channel.publish("", &queue.name, Message::new(number.to_string()).persistent()).await?;
            if !confirm.await?.is_ack() {
                return Err(format!("the broker refused message {number}").into());
            }
        }
        Ok::<_, Box<dyn Error>>(())
    };
    let consume = async {
        for number in 0..count {
            let delivery = consumer.recv().await.ok_or("the channel was closed")??;
            if *delivery.body() != number.to_string() {
                return Err(format!("expected message {number}, got {:?}", delivery.body()).into());
            }
            delivery.ack()?;
        }
        Ok(())
    };
    tokio::try_join!(publish, consume)?;

    connection.close().await?;
    println!("{count} messages were confirmed and consumed, each once and in order");
    Ok(())
}
