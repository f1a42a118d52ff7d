//! An internal connection to the core with one channel, for the AMQP commands of one request.

use std::collections::VecDeque;
use std::sync::Arc;

use tokio::sync::{mpsc, oneshot};
use understudy_core::{ChannelId, Command, ConnectionId, ConnectionInfo, EffectKind};
use understudy_node::{ClientEvent, Outbox, Outgoing, Upload};
use understudy_protocol::ReplyCode;

use crate::error::{ApiError, Result};

const CHANNEL: ChannelId = ChannelId(1);

/// Dropping it closes the connection, which requeues unacknowledged messages.
pub(crate) struct Direct {
    id: ConnectionId,
    clients: mpsc::Sender<ClientEvent>,
    upload: Arc<Upload>,
    inbox: mpsc::UnboundedReceiver<Outgoing>,
    effects: VecDeque<EffectKind>,
}

impl Direct {
    pub(crate) async fn open(
        clients: mpsc::Sender<ClientEvent>,
        id: ConnectionId,
        info: ConnectionInfo,
    ) -> Result<Self> {
        let ((sender, inbox), (answer, answered)) = (mpsc::unbounded_channel(), oneshot::channel());
        let upload = Arc::new(Upload::beside(&Arc::default()));
        let outbox =
            Outbox { sender, pending_bytes: Arc::default(), congested: Arc::default(), upload: upload.clone() };
        let direct = Self { id, clients, upload, inbox, effects: VecDeque::new() };
        direct.send_event(ClientEvent::Opened { id, info, outbox, answer }).await?;
        answered.await.map_err(|_| ApiError::primary_changed())??;
        direct.send(vec![Command::ChannelOpen]).await?;
        Ok(direct)
    }

    /// Sends a command and returns its reply, which the core holds back until the commit.
    pub(crate) async fn call(&mut self, command: Command) -> Result<EffectKind> {
        self.send(vec![command]).await?;
        self.next().await
    }

    pub(crate) async fn send(&self, commands: Vec<Command>) -> Result<()> {
        for command in &commands {
            if let Command::PublishPart { body } = command {
                self.upload.add(body.len());
            }
        }
        let commands = commands.into_iter().map(|command| (CHANNEL, command)).collect();
        self.send_event(ClientEvent::Commands { id: self.id, commands }).await
    }

    pub(crate) async fn next(&mut self) -> Result<EffectKind> {
        self.receive().await?.ok_or_else(|| ApiError::internal("the channel was closed"))
    }

    /// Closes the channel, and returns once everything that was sent on it is committed.
    pub(crate) async fn close(mut self) -> Result<()> {
        self.send(vec![Command::ChannelClose]).await?;
        while self.receive().await?.is_some() {}
        Ok(())
    }

    /// `None` is the channel's `close-ok`.
    async fn receive(&mut self) -> Result<Option<EffectKind>> {
        loop {
            match self.effects.pop_front() {
                // A move closes connections whose commands are logged but not confirmed yet.
                Some(EffectKind::CloseConnection { mut error }) if error.code == ReplyCode::ConnectionForced => {
                    error.text = format!("{}; a change may or may not have been applied", error.text);
                    return Err(error.into());
                }
                Some(EffectKind::CloseChannel { error } | EffectKind::CloseConnection { error }) => {
                    return Err(error.into());
                }
                Some(effect) => return Ok(Some(effect)),
                None => {}
            }
            match self.inbox.recv().await.ok_or_else(ApiError::primary_changed)? {
                Outgoing::Effects(effects) => self.effects.extend(effects.into_iter().map(|effect| effect.kind)),
                Outgoing::ChannelOpenOk(_) => {}
                Outgoing::ChannelCloseOk(_) => return Ok(None),
                Outgoing::Force(reason) => {
                    return Err(ApiError::unavailable(format!("{reason}; a change may or may not have been applied")));
                }
            }
        }
    }

    async fn send_event(&self, event: ClientEvent) -> Result<()> {
        self.clients.send(event).await.map_err(|_| ApiError::primary_changed())
    }
}

impl Drop for Direct {
    fn drop(&mut self) {
        let (clients, id) = (self.clients.clone(), self.id);
        tokio::spawn(async move { clients.send(ClientEvent::Closed { id }).await.ok() });
    }
}
