//! A server and a client that call each other through direct reply-to.
//!
//! ```sh
//! cargo run -p understudy-client --example rpc -- amqp://127.0.0.1:5672
//! ```

use std::error::Error;

use understudy_client::{Channel, Connection, ConsumeOptions, Consumer, DIRECT_REPLY_TO, Message, QueueOptions};

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let url = std::env::args().nth(1).ok_or("usage: rpc URL")?;

    let server = Connection::connect(&url).await?;
    let channel = server.channel().await?;
    let queue = channel.queue_declare("", QueueOptions::exclusive()).await?;
    let requests = channel.consume(&queue.name, ConsumeOptions::default()).await?;
    let serving = tokio::spawn(serve(channel, requests));

    let client = Connection::connect(&url).await?;
    let channel = client.channel().await?;
    let mut replies = channel.direct_replies().await?;
    for word in ["to", "be", "continued"] {
        channel.publish("", &queue.name, Message::new(word).reply_to(DIRECT_REPLY_TO).correlation_id(word)).await?;
        let reply = replies.recv().await.ok_or("the channel was closed")??;
        println!("{} -> {}", reply.correlation_id().unwrap_or("?"), reply.body().escape_ascii());
    }

    client.close().await?;
    server.close().await?;
    Ok(serving.await??)
}

/// Answers each request with its body in upper case, until the connection is closed.
async fn serve(channel: Channel, mut requests: Consumer) -> understudy_client::Result<()> {
    while let Some(request) = requests.recv().await {
        let request = request?;
        request.ack()?;
        if let (Some(reply_to), Some(id)) = (request.reply_to(), request.correlation_id()) {
            channel.publish("", reply_to, Message::new(request.body().to_ascii_uppercase()).correlation_id(id)).await?;
        }
    }
    Ok(())
}
