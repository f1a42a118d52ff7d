//! The manual's examples compile.

#[expect(dead_code, reason = "running them needs a broker")]
mod examples {
    use understudy_client::{Channel, Vote, Xid};

    // The example's own imports follow.
    use understudy_client::{Connection, ConsumeOptions, Message, QueueOptions};

    #[tokio::main]
    async fn main() -> understudy_client::Result<()> {
        let connection = Connection::connect("amqp://guest:guest@127.0.0.1:5672,127.0.0.1:5673").await?;
        let channel = connection.channel().await?;
        channel.queue_declare("orders", QueueOptions::durable()).await?;

        channel.confirm_select().await?;
        let confirm = channel.publish("", "orders", Message::new("order 7").persistent()).await?;
        assert!(confirm.await?.is_ack());

        let mut consumer = channel.consume("orders", ConsumeOptions::default()).await?;
        if let Some(delivery) = consumer.recv().await {
            delivery?.ack()?;
        }
        connection.close().await
    }

    async fn xa(channel: Channel) -> understudy_client::Result<()> {
        let xid = Xid::new(1, b"order-7", b"broker").expect("both IDs have at most 64 bytes");
        let branch = channel.xa_start(&xid).await?;
        channel.publish("", "invoices", Message::new("invoice 7").persistent()).await?;
        if branch.prepare().await? == Vote::Prepared {
            // Prepare the other resources and store the decision first.
            channel.xa_commit(&xid).await?;
        }
        Ok(())
    }
}

#[test]
fn this_file_has_every_rust_example_of_the_manual() {
    let words = |text: &str| text.split_whitespace().collect::<String>();
    let blocks = include_str!("../../docs/client-library.md").split("```rust\n").skip(1);
    let examples: Vec<String> = blocks.map(|rest| words(rest.split_once("```").unwrap().0)).collect();
    assert_eq!(examples.len(), 2);
    for example in examples {
        assert!(words(include_str!("manual.rs")).contains(&example), "not compiled: {example}");
    }
}
