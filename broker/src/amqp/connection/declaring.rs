//! Holds a command until a task has prepared it: one that [concerns the group](Command::concerns_group) in a spread virtual host,
//! or a session's question for a proxy's route. The connection's later commands wait meanwhile, while deliveries and heartbeats
//! continue.

use std::sync::Arc;

use futures::FutureExt;
use futures::future::BoxFuture;
use tokio::runtime::Handle;
use tokio::sync::Mutex;
use tokio_util::task::AbortOnDropHandle;
use understudy_core::{ChannelId, Command, ConnectionInfo, SessionCommand};
use understudy_node::wire;
use understudy_protocol::discovery::declaration_number;
use understudy_protocol::extension::Extension;
use understudy_protocol::{Method, MethodId, ReplyCode};
use understudy_record::ShortStr;

use super::Connection;
use super::spread_request::{Outcome, Request};
use crate::amqp::proxy::SessionRoutes;

#[derive(Default)]
pub(super) struct Declaring {
    vhost: ShortStr,
    /// The virtual host is known not to be spread. That stays true, because spreading it closes its connections.
    is_ordinary: bool,
    /// Created for the first route.
    routes: Option<Arc<Mutex<SessionRoutes>>>,
    waiting: Option<Waiting>,
}

enum Waiting {
    /// The connection's earlier commands have not all been sent to the core.
    Planned(BoxFuture<'static, Prepared>),
    Running(AbortOnDropHandle<Prepared>),
}

pub(super) enum Prepared {
    Ready {
        channel: ChannelId,
        command: Box<Command>,
        is_ordinary: bool,
    },
    /// The command must not go to the core, because another set may lack its object or may delete it.
    Undecided,
    /// The session repeats the command on the next primary.
    PrimaryChanged,
}

impl Declaring {
    pub(super) fn new(vhost: ShortStr) -> Self {
        Self { vhost, ..Self::default() }
    }

    pub(super) fn is_waiting(&self) -> bool {
        self.waiting.is_some()
    }

    /// Starts the waiting command's task. Call it when no earlier command is left to send.
    pub(super) fn start(&mut self, runtime: &Handle) {
        if let Some(Waiting::Planned(work)) = self.waiting.take_if(|it| matches!(it, Waiting::Planned(_))) {
            self.waiting = Some(Waiting::Running(AbortOnDropHandle::new(runtime.spawn(work))));
        }
    }

    /// Cancel-safe.
    pub(super) async fn finish(&mut self) -> Prepared {
        let Some(Waiting::Running(task)) = &mut self.waiting else { return std::future::pending().await };
        let prepared: Prepared = task.await.unwrap_or(Prepared::Undecided);
        self.waiting = None;
        prepared
    }
}

impl Connection {
    /// Takes the result of [`Declaring::finish`].
    pub(super) fn finish_declaration(&mut self, prepared: Prepared) {
        let text: &str = match prepared {
            Prepared::Ready { channel, command, is_ordinary } => {
                self.declaring.is_ordinary |= is_ordinary;
                return self.push(channel, *command);
            }
            Prepared::PrimaryChanged => "the primary has changed",
            Prepared::Undecided => {
                if self.traffic.is_session() {
                    self.push(ChannelId::CONNECTION, Command::Session(SessionCommand::Abort));
                }
                "a set of the group has not confirmed a declaration in this spread vhost; check that all sets are \
                 available, and connect again"
            }
        };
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
        let work = request.run().map(move |outcome| match outcome {
            Outcome::Undecided => Prepared::Undecided,
            _ => Prepared::Ready { channel, command: Box::new(command), is_ordinary: outcome == Outcome::Ordinary },
        });
        self.declaring.waiting = Some(Waiting::Planned(work.boxed()));
    }

    /// Returns whether the method asks for a route, and is held until that is known.
    #[inline]
    pub(super) fn hold_route(&mut self, channel: ChannelId, method: &Method) -> bool {
        let Method::SessionRestoreConsumer(carrier) = method else { return false };
        let may_ask: bool = self.translated.is_none() && self.traffic.is_session();
        let Some(Extension::Route(method)) = may_ask.then(|| Extension::decode(&carrier.arguments)).flatten() else {
            return false;
        };
        let new = || {
            let (user, vhost) = (self.user.clone(), self.vhost.clone());
            let client = ConnectionInfo { user, account: self.account, vhost, consumer_cancel_notify: true };
            Arc::new(Mutex::new(SessionRoutes::new(self.amqp.clone(), client)))
        };
        let routes: Arc<Mutex<SessionRoutes>> = self.declaring.routes.get_or_insert_with(new).clone();
        let work = async move {
            let answer = routes.lock().await.answer(*method).await;
            let command: Option<Command> = answer.and_then(|it| wire::command(Extension::Routed(Box::new(it)).into()));
            command.map_or(Prepared::PrimaryChanged, |it| Prepared::Ready {
                channel,
                command: Box::new(it),
                is_ordinary: false,
            })
        };
        self.declaring.waiting = Some(Waiting::Planned(work.boxed()));
        true
    }
}

/// Turns a session's numbered declaration into an ordinary one of a server-named queue.
fn take_declaration_number(command: &mut Command) -> Option<u64> {
    let Command::QueueDeclare { name, passive: false, .. } = command else { return None };
    declaration_number(name).inspect(|_| *name = ShortStr::EMPTY)
}
