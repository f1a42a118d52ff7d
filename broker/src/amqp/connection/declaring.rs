//! Holds a command that [concerns the group](Command::concerns_group) in a spread virtual host, until its [`Request`] has ended.
//! The connection's later commands wait meanwhile, while deliveries and heartbeats continue.

use std::sync::Arc;

use tokio::runtime::Handle;
use tokio_util::task::AbortOnDropHandle;
use understudy_core::{ChannelId, Command, SessionCommand};
use understudy_protocol::discovery::declaration_number;
use understudy_protocol::{MethodId, ReplyCode};
use understudy_record::ShortStr;

use super::Connection;
use super::spread_request::{Outcome, Request};

#[derive(Default)]
pub(super) struct Declaring {
    vhost: ShortStr,
    /// The virtual host is known not to be spread. That stays true, because spreading it closes its connections.
    is_ordinary: bool,
    waiting: Option<Waiting>,
}

struct Waiting {
    channel: ChannelId,
    command: Command,
    request: Arc<Request>,
    /// `None` until the connection's earlier commands have been sent to the core.
    task: Option<AbortOnDropHandle<Outcome>>,
}

impl Declaring {
    pub(super) fn new(vhost: ShortStr) -> Self {
        Self { vhost, ..Self::default() }
    }

    pub(super) fn is_waiting(&self) -> bool {
        self.waiting.is_some()
    }

    /// Starts the waiting command's request. Call it when no earlier command is left to send.
    pub(super) fn start(&mut self, runtime: &Handle) {
        if let Some(Waiting { request, task, .. }) = &mut self.waiting {
            task.get_or_insert_with(|| AbortOnDropHandle::new(runtime.spawn(request.clone().run())));
        }
    }

    /// Returns the waiting command once it may go to the core, or `None` if it must not. Cancel-safe.
    pub(super) async fn finish(&mut self) -> Option<(ChannelId, Command)> {
        let Some(task) = &mut self.waiting.as_mut()?.task else { return std::future::pending().await };
        let outcome = task.await.unwrap_or(Outcome::Undecided);
        self.is_ordinary = outcome == Outcome::Ordinary;
        self.waiting.take().filter(|_| outcome != Outcome::Undecided).map(|waiting| (waiting.channel, waiting.command))
    }
}

impl Connection {
    /// Takes the result of [`Declaring::finish`].
    pub(super) fn finish_declaration(&mut self, finished: Option<(ChannelId, Command)>) {
        if let Some((channel, command)) = finished {
            return self.push(channel, command);
        }
        if self.traffic.is_session() {
            self.push(ChannelId::CONNECTION, Command::Session(SessionCommand::Abort));
        }
        let text = "a set of the group has not confirmed a declaration in this spread vhost; check that all sets are \
                    available, and connect again";
        self.protocol.close_connection(self.now(), ReplyCode::ConnectionForced, text, MethodId::NONE);
    }

    /// Queues a command for the core. One that the group may need to see first is held instead.
    pub(super) fn submit(&mut self, channel: ChannelId, mut command: Command) {
        let number = self.traffic.is_session().then(|| take_declaration_number(&mut command)).flatten();
        let is_local = self.declaring.is_ordinary || self.amqp.group.own_set().is_none() || self.is_pull();
        if is_local || !command.concerns_group() {
            return self.push(channel, command);
        }
        let (vhost, upload) = (self.declaring.vhost.clone(), self.outbox.upload.clone());
        let random = number.map_or_else(rand::random, u128::from);
        let request =
            Arc::new(Request::new(self.amqp.clone(), vhost, (self.id, channel), command.clone(), upload, random));
        self.declaring.waiting = Some(Waiting { channel, command, request, task: None });
    }
}

/// Turns a session's numbered declaration into an ordinary one of a server-named queue.
fn take_declaration_number(command: &mut Command) -> Option<u64> {
    let Command::QueueDeclare { name, passive: false, .. } = command else { return None };
    declaration_number(name).inspect(|_| *name = ShortStr::EMPTY)
}
