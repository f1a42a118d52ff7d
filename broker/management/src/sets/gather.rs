//! Asks all sets at once, and makes one answer of theirs.

use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, join_all};
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use http::StatusCode;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use tokio::time::Instant;
use understudy_group::SetState;

use super::figures::{self, Fragment};
use super::lists::{self, Part};
use super::scope::{Kind, Merge};
use super::{Asked, Members, Routed, SET_TIMEOUT, pause_before};
use crate::error::{ApiError, Result};
use crate::model::{self, History, ObjectFigures, Overview, QueueView};
use crate::request::list::{self, Query};
use crate::response::{self, Response};
use crate::state::placement::Placements;

/// For a set that the answer can do without. A set waits up to one second for its own replicas.
pub(super) const OPTIONAL_SET_TIMEOUT: Duration = Duration::from_secs(2);

/// One set's object or list of nodes. The largest is a queue with tens of thousands of consumers.
const MAX_OBJECT_BYTES: usize = 16 << 20;

/// Readings of this set's part while placements keep changing.
const MAX_READINGS: usize = 5;

/// A set's response, or why there is none.
type Answer<T = Response> = std::result::Result<T, String>;

type Question<'a> = BoxFuture<'a, Option<(&'a str, Answer)>>;

impl Routed<'_> {
    pub(super) async fn gather(&self, merge: Merge) -> Result<Response> {
        match merge {
            Merge::List(kind) => self.list(kind).await,
            Merge::Object(Kind::Queues) => self.object::<QueueView>().await,
            Merge::Object(_) => self.object::<ObjectFigures>().await,
            Merge::Find => self.find().await,
            Merge::Each => self.change_in_each(None).await,
            Merge::Check => self.check().await,
            Merge::Overview => self.sum::<Overview>().await,
            Merge::History => self.sum::<History>().await,
            Merge::Nodes => self.nodes().await,
            Merge::Reports => Ok(self.reports().await),
        }
    }

    /// Reads again if a virtual host has arrived or left during the reading.
    pub(super) async fn serve_part(&self) -> Result<Response> {
        let is_first = self.members.is_first();
        let read = || self.call.primary().inspect(move |core| Arc::new(Placements::read(core, is_first)));
        let mut before = read().await?;
        for _ in 0..MAX_READINGS {
            let response = self.run(Some(before.clone())).await?;
            let after = read().await?;
            if std::mem::replace(&mut before, after.clone()) == after {
                return Ok(response);
            }
        }
        Err(ApiError::unavailable("virtual hosts keep being created, deleted or moved; repeat the request"))
    }

    /// `first` is the first set's response, if it has been asked already. A set that lacks the object does not count.
    pub(super) async fn change_in_each(&self, first: Option<Response>) -> Result<Response> {
        let skipped = first.is_some().then_some(self.members.first.as_str());
        let answers = join_all(self.questions(Asked::Directly, SET_TIMEOUT, skipped)).await;
        let answers: Vec<_> = answers.into_iter().flatten().collect();
        let (mut done, mut problems) = (first.filter(|first| first.status().is_success()), Vec::new());
        let has_effect =
            done.is_some() || answers.iter().any(|(_, it)| it.as_ref().is_ok_and(|it| it.status().is_success()));
        for (set, answer) in answers {
            match answer {
                Ok(response) if response.status().is_success() => done = Some(response),
                Ok(response) if response.status() == StatusCode::NOT_FOUND => {}
                // A refusal says that nothing was done.
                Ok(response) if response.status().is_client_error() && !has_effect => return Ok(response),
                Ok(response) => problems.push(failure(set, response).await),
                Err(problem) => problems.push(problem),
            }
        }
        if !problems.is_empty() {
            let problems = problems.join("; ");
            return Err(ApiError::unavailable(format!("the change is incomplete, repeat the request: {problems}")));
        }
        done.ok_or_else(ApiError::not_found)
    }

    async fn list(&self, kind: Kind) -> Result<Response> {
        let (query, deadline) = (Query::parse(self.call.parsed_query())?, Instant::now() + SET_TIMEOUT);
        let may_omit: bool = self.call.flag("partial");
        loop {
            let (mut parts, mut omitted) = (Vec::new(), Vec::new());
            for (set, answer) in
                self.ask_all(Asked::ForPart, if may_omit { OPTIONAL_SET_TIMEOUT } else { SET_TIMEOUT }).await
            {
                let problem: String = match answer {
                    Ok(response) if response.status().is_success() => {
                        parts.push(Part::open(set, response).await?);
                        continue;
                    }
                    Ok(response) if response.status().is_client_error() => return Ok(response),
                    Ok(response) => failure(set, response).await,
                    Err(problem) => problem,
                };
                if !may_omit || set == self.members.own {
                    let remedy: &str = if may_omit { "" } else { "; partial=true, or --partial, lists the other sets" };
                    return Err(ApiError::unavailable(format!("{problem}{remedy}")));
                }
                omitted.push(format!("the list omits set '{set}': {problem}"));
            }
            if !omitted.is_empty() {
                omitted.iter().for_each(|warning| self.call.warn(warning));
                return lists::merge(kind, query, parts).await;
            }
            let user = self.call.user();
            let is_visible = |vhost: &str| user.is_monitor() || user.sees(vhost.as_bytes());
            let is_across_vhosts = kind != Kind::Clients && self.call.optional("vhost").is_none();
            let Some(vhost) = is_across_vhosts.then(|| lists::misplaced(&parts, is_visible)).flatten() else {
                return lists::merge(kind, query, parts).await;
            };
            if !pause_before(deadline).await {
                return Err(ApiError::unavailable(format!("vhost '{vhost}' is changing sets; repeat the request")));
            }
        }
    }

    async fn object<T: Fragment>(&self) -> Result<Response> {
        let mut whole: Option<Box<T>> = None;
        for (set, answer) in self.ask_all(Asked::ForPart, SET_TIMEOUT).await {
            match answer.map_err(ApiError::unavailable)? {
                response if response.status() == StatusCode::NOT_FOUND => {}
                response if response.status().is_client_error() => return Ok(response),
                response => {
                    let fragment = read(set, response).await.map_err(ApiError::unavailable)?;
                    figures::add_fragment(&mut whole, set, fragment);
                }
            }
        }
        Ok(list::respond_with_one(&self.call, (*whole.ok_or_else(ApiError::not_found)?).into()))
    }

    /// Does not wait for the other sets once one has succeeded.
    async fn find(&self) -> Result<Response> {
        let mut answers = FuturesUnordered::from_iter(self.questions(Asked::Directly, SET_TIMEOUT, None));
        let (mut refusal, mut problems) = (None, Vec::new());
        while let Some(answer) = answers.next().await {
            match answer {
                Some((_, Ok(response))) if response.status().is_success() => return Ok(response),
                Some((_, Ok(response))) if response.status() != StatusCode::NOT_FOUND => refusal = Some(response),
                Some((_, Err(problem))) => problems.push(problem),
                _ => {}
            }
        }
        refusal.ok_or_else(|| {
            if problems.is_empty() { ApiError::not_found() } else { self.not_done(&problems.join("; ")) }
        })
    }

    async fn check(&self) -> Result<Response> {
        for (set, answer) in self.ask_all(Asked::Directly, OPTIONAL_SET_TIMEOUT).await {
            let reason = match answer {
                Ok(response) if response.status().is_success() => continue,
                Ok(response) => failure(set, response).await,
                Err(problem) => problem,
            };
            let verdict = json!({"status": "failed", "reason": reason});
            return Ok(response::with_status(StatusCode::SERVICE_UNAVAILABLE, &verdict));
        }
        Ok(response::json(&json!({"status": "ok"})))
    }

    /// Adds the figures of the sets that answer to this set's, and names the others.
    async fn sum<T: model::Merge + Default + DeserializeOwned + Into<Value>>(&self) -> Result<Response> {
        let (mut own, mut others, mut missing) = (T::default(), Vec::new(), Vec::new());
        for (set, answer) in self.ask_all(Asked::ForPart, OPTIONAL_SET_TIMEOUT).await {
            let is_own = set == self.members.own;
            let part = match answer {
                Ok(response) if is_own && !response.status().is_success() => return Ok(response),
                Ok(response) => read(set, response).await,
                Err(problem) => Err(problem),
            };
            match part {
                Ok(part) if is_own => own = part,
                Ok(part) => others.push(part),
                Err(problem) => missing.push(json!({"name": set, "problem": problem})),
            }
        }
        others.into_iter().for_each(|other| own.merge(other));
        let mut own: Value = own.into();
        (own["group"], own["missing_sets"]) = (self.members.group.as_str().into(), missing.into());
        Ok(list::respond_with_one(&self.call, own))
    }

    /// A set that does not answer appears as one node that is not running.
    async fn nodes(&self) -> Result<Response> {
        let mut nodes = Vec::new();
        for (set, answer) in self.ask_all(Asked::ForPart, OPTIONAL_SET_TIMEOUT).await {
            let part = match answer {
                Ok(response) => read_json(set, response).await,
                Err(problem) => Err(problem),
            };
            match part {
                Ok(part) => nodes.extend(part.as_array().into_iter().flatten().cloned()),
                Err(problem) => nodes.push(json!({
                    "name": set, "set": set, "type": "disc", "running": false, "partitions": [], "problem": problem,
                })),
            }
        }
        list::respond(&self.call, nodes).await
    }

    /// In the group's order.
    pub(super) async fn ask_all(&self, asked: Asked, timeout: Duration) -> Vec<(&str, Answer)> {
        join_all(self.questions(asked, timeout, None)).await.into_iter().flatten().collect()
    }

    /// Leaves out joining sets, which may not run yet and have other users.
    fn questions(&self, asked: Asked, timeout: Duration, skipped: Option<&str>) -> Vec<Question<'_>> {
        let Members { own, first, sets, .. } = self.members;
        let joined = sets.iter().filter(|(set, state)| *state != SetState::Joining || set == own || set == first);
        let wanted = joined.filter(|(set, _)| Some(set.as_str()) != skipped);
        wanted.map(|(set, state)| self.ask_member(set, *state, asked, timeout).boxed()).collect()
    }

    /// `None` for a drained set that does not answer a read at once. A change must reach it, because it may become active again.
    async fn ask_member<'s>(
        &self,
        set: &'s str,
        state: SetState,
        asked: Asked,
        timeout: Duration,
    ) -> Option<(&'s str, Answer)> {
        if state == SetState::Drained && set != self.members.first && self.is_read() {
            let response = self.attempt(set, asked, Instant::now() + OPTIONAL_SET_TIMEOUT).await.ok()?;
            return Some((set, Ok(response)));
        }
        Some((set, self.ask(set, asked, Instant::now() + timeout).await))
    }
}

pub(super) async fn read_json(set: &str, response: Response) -> Answer<Value> {
    read(set, response).await
}

async fn read<T: DeserializeOwned>(set: &str, response: Response) -> Answer<T> {
    if !response.status().is_success() {
        return Err(failure(set, response).await);
    }
    body(response).await.map_err(|error| format!("cannot read the answer of set '{set}': {error}"))
}

/// Describes an error response.
pub(super) async fn failure(set: &str, response: Response) -> String {
    let status = response.status();
    let error: Value = body(response).await.unwrap_or_default();
    format!("set '{set}': {}", error["reason"].as_str().unwrap_or(status.as_str()))
}

async fn body<T: DeserializeOwned>(response: Response) -> Answer<T> {
    let text = tokio::time::timeout(SET_TIMEOUT, axum::body::to_bytes(response.into_body(), MAX_OBJECT_BYTES)).await;
    let text = text.map_err(|error| error.to_string())?.map_err(|error| error.to_string())?;
    serde_json::from_slice(&text).map_err(|error| error.to_string())
}
