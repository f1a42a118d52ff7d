//! Takes a request to the set that serves its virtual host.
//!
//! A set that is asked as the owner and is not answers 421, having changed nothing. Clients never see that status.

use http::{HeaderValue, StatusCode};
use tokio::time::Instant;
use understudy_record::ShortStr;

use super::scope::{InSpread, Scope};
use super::{Asked, Routed, SET_TIMEOUT, pause_before};
use crate::error::{ApiError, Result};
use crate::response::Response;
use crate::state::placement::Location;

/// In a 421: the set to ask next.
const HINT_HEADER: &str = "x-understudy-owner";

/// Hints that are followed without a pause. While a move commits, its source and its target name each other.
const MAX_HOPS: usize = 3;

impl Routed<'_> {
    pub(super) async fn at_owner(&self, in_spread: InSpread) -> Result<Response> {
        let (vhost, deadline) = (self.vhost()?, Instant::now() + SET_TIMEOUT);
        loop {
            let outcome = match self.locate().await? {
                Location::Deleted => return Err(ApiError::not_found()),
                Location::Spread { successor } => return self.in_spread_vhost(in_spread, successor).await,
                Location::Here => self.follow_hints(self.members.own.clone(), deadline).await,
                Location::At(set) => self.follow_hints(set, deadline).await,
                Location::Paused => Ok(None),
            };
            let problem = match outcome {
                Ok(Some(response)) => return Ok(response),
                Ok(None) => format!("vhost '{vhost}' is being moved or placed, and no set serves it yet"),
                Err(problem) => problem,
            };
            if !pause_before(deadline).await {
                return Err(self.not_done(&problem));
            }
        }
    }

    pub(super) async fn serve_as_owner(&self) -> Result<Response> {
        let mut location = self.locate().await?;
        if location == Location::Here {
            let response = self.run(None).await.unwrap_or_else(ApiError::into_response);
            // A refusal or a read is wrong if the virtual host has left meanwhile.
            if !self.may_repeat(response.status()) {
                return Ok(response);
            }
            location = self.locate().await?;
            if location == Location::Here && response.status() != StatusCode::MISDIRECTED_REQUEST {
                return Ok(response);
            }
        }
        let mut response = ApiError::misdirected().into_response();
        if let Location::At(set) = location {
            response.headers_mut().insert(HINT_HEADER, HeaderValue::try_from(set).map_err(ApiError::internal)?);
        }
        Ok(response)
    }

    /// `None` if no set serves the virtual host at present.
    async fn follow_hints(&self, mut set: String, deadline: Instant) -> std::result::Result<Option<Response>, String> {
        for _ in 0..MAX_HOPS {
            let response = self.attempt(&set, Asked::AsOwner, deadline).await?;
            if response.status() != StatusCode::MISDIRECTED_REQUEST {
                return Ok(Some(response));
            }
            let Some(hint) = response.headers().get(HINT_HEADER).and_then(|hint| hint.to_str().ok()) else { break };
            set = hint.to_owned();
        }
        Ok(None)
    }

    /// A rejected message may have reached other queues. No other refusal has an effect.
    fn may_repeat(&self, status: StatusCode) -> bool {
        let may_be_rejected = self.scope == Scope::Vhost(InSpread::Publish) && status == StatusCode::BAD_REQUEST;
        self.is_read() || (status.is_client_error() && !may_be_rejected)
    }

    pub(super) async fn locate(&self) -> Result<Location> {
        let vhost = self.vhost()?;
        self.call.primary().inspect(move |core| Location::read(core, &vhost)).await
    }

    /// The routes of a virtual host itself call it `name`.
    fn vhost(&self) -> Result<ShortStr> {
        self.call.optional("vhost").or_else(|| self.call.optional("name")).ok_or_else(ApiError::not_found)
    }
}
