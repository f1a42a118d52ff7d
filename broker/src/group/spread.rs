//! Clients' commands in spread virtual hosts that are more than a lasting declaration: temporary objects, removals and purges
//! (rule 15). A client's set asks the first set, and for counts and purges every set.

use tonic::Status;
use understudy_core::{AdminCommand, MESSAGES_PER_SLICE, SpreadObject};
use understudy_group::{Coordinator, SetState};
use understudy_proto::spread_commands_client::SpreadCommandsClient;
use understudy_proto::spread_request::Action;
use understudy_proto::{AdminChange, SetAddress, SpreadReply, SpreadRequest};

use super::Group;
use crate::admin::command_from_wire;

impl Group {
    /// The sets whose fragments may have messages or consumers.
    pub(crate) fn sets_with_fragments(&self) -> Result<Vec<String>, String> {
        let view = self.view.borrow().clone().ok_or("this broker is not the primary of a set")?;
        let sets = view.sets.iter().filter(|set| matches!(set.state, SetState::Active | SetState::Draining));
        Ok(sets.map(|set| set.name.clone()).collect())
    }

    /// Asks a set, or with `None` the first one. After an error, the action may have taken effect.
    pub(crate) async fn ask_spread(&self, set: Option<&str>, action: Action) -> Result<SpreadReply, String> {
        let view = self.view.borrow().clone().ok_or("this broker is not the primary of a set")?;
        let set = set.or(view.sets.first().map(|first| first.name.as_str())).unwrap_or_default();
        if Some(set) == self.own_set() {
            return self.run_spread(action).await.map_err(|status| status.message().to_owned());
        }
        let to = Some(SetAddress { group_id: view.id.clone(), set: set.to_owned() });
        let call = |channel| async move {
            let request = SpreadRequest { to, action: Some(action) };
            SpreadCommandsClient::new(channel).run(request).await.map(tonic::Response::into_inner)
        };
        self.call(set, call).await.map_err(|status| status.message().to_owned())
    }

    pub(super) async fn run_spread(&self, action: Action) -> Result<SpreadReply, Status> {
        if let Action::Count(key) | Action::Purge(key) = &action {
            return self.read_fragment(object(key)?, matches!(action, Action::Purge(_))).await;
        }
        let term = self.board.await_check(Coordinator::check_change).await?;
        let refusal = match action {
            Action::Declare(change) => self.declare_temporary(change).await?,
            Action::Remove(key) => self.remove_everywhere(&object(&key)?).await?,
            Action::Claim(key) => self.claim(&object(&key)?, false).await.map(|()| None)?,
            Action::Review(key) => self.claim(&object(&key)?, true).await.map(|()| None)?,
            Action::Count(_) | Action::Purge(_) => None,
        };
        self.board.with(|coordinator| coordinator.check_lasted(term))?.map_err(Status::unavailable)?;
        Ok(reply(refusal))
    }

    /// Returns the reason for a refusal. Clients declare such objects all the time, so there is no audit entry.
    async fn declare_temporary(&self, change: AdminChange) -> Result<Option<String>, Status> {
        let command = command_from_wire(change).map_err(Status::invalid_argument)?;
        let object =
            SpreadObject::declared_by(&command).ok_or_else(|| Status::invalid_argument("not a declaration"))?;
        self.board.await_check(Coordinator::check_contacts).await?;
        let vhost = object.vhost().to_text();
        let (lock, mark) =
            self.lock_when(|it, _, state| it.begin_declarations(state, std::iter::once(&*vhost))).await?;
        if let Some(refusal) = self.node.run(vec![mark]).await?.pop() {
            return Err(Status::unavailable(refusal));
        }
        let refusal = self.node.run(vec![command]).await?.pop();
        drop(lock);
        self.board.await_every_set().await.map(|()| refusal)
    }

    /// Returns the reason for a refusal.
    async fn remove_everywhere(&self, object: &SpreadObject) -> Result<Option<String>, Status> {
        let (lock, begun) = self.lock_when(|it, _, state| it.begin_removal(state, object)).await?;
        let refusal = match begun {
            Ok(command) => self.node.run(vec![command]).await?.pop(),
            Err(refusal) => Some(refusal),
        };
        drop(lock);
        if refusal.is_none() {
            self.board.announce();
            let late = || "not every set has made the deletion yet".to_owned();
            drop(self.lock_when(|_, _, state| (!state.is_removing(object)).then_some(()).ok_or_else(late)).await?);
        }
        Ok(refusal)
    }

    async fn claim(&self, object: &SpreadObject, is_review: bool) -> Result<(), Status> {
        let review_after = is_review.then(|| self.board.with(|coordinator| coordinator.sequence())).transpose()?;
        if is_review {
            self.settle().await;
            self.board.announce();
        }
        self.lock_when(|coordinator, local, _| coordinator.claim(local, object, review_after)).await.map(drop)
    }

    async fn read_fragment(&self, queue: SpreadObject, purges: bool) -> Result<SpreadReply, Status> {
        let purge = AdminCommand::PurgeFragment(queue.clone());
        let counts = self.node.inspect(move |core| core.fragment_counts(&queue)).await?.unwrap_or_default();
        let (messages, consumers, unconsumed) = (counts.ready, counts.consumers, counts.is_unconsumed);
        if purges {
            for _ in 0..messages.div_ceil(MESSAGES_PER_SLICE as u64) {
                self.node.run(vec![purge.clone()]).await?;
            }
            // An uncommitted purge may be the reason that nothing is ready.
            self.node.await_earlier_changes().await?;
        }
        Ok(SpreadReply { refusal: None, messages, consumers, unconsumed })
    }
}

fn object(key: &str) -> Result<SpreadObject, Status> {
    SpreadObject::from_key(key).ok_or_else(|| Status::invalid_argument("this broker version does not know the object"))
}

fn reply(refusal: Option<String>) -> SpreadReply {
    SpreadReply { refusal, ..SpreadReply::default() }
}
