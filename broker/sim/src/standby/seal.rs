//! An administrator seals the cluster for a while, and then unseals it. Requests are repeated until they are answered.

use std::time::Duration;

use rand::Rng;
use tokio::sync::oneshot::{self, error::TryRecvError};
use understudy_node::ControlEvent;
use understudy_record::{Index, Position};

use crate::report::Situation;
use crate::world::World;

type Answer = oneshot::Receiver<Result<Position, String>>;

pub(super) enum Seal {
    Open,
    Sealing(Answer),
    Sealed { at: Index, until: Duration },
    Unsealing(Answer),
}

impl World {
    pub(super) fn drive_seal(&mut self, seal: &mut Seal) -> Result<(), String> {
        match seal {
            Seal::Open if !self.is_calm && self.rng.random_ratio(1, 400) => {
                *seal = Seal::Sealing(self.request_seal(true))
            }
            Seal::Sealing(answer) => match answer.try_recv() {
                Ok(Ok(position)) => {
                    self.counts.situations.note(Situation::Sealed);
                    *seal = Seal::Sealed { at: position.index, until: self.schedule.now + self.span(100..1500) };
                }
                Err(TryRecvError::Empty) => {}
                Ok(Err(_)) | Err(TryRecvError::Closed) => *answer = self.request_seal(true),
            },
            Seal::Sealed { at, until } if self.schedule.now >= *until => {
                if let Some(message) = self.witness.confirmed_after(*at) {
                    return Err(format!("message {message} is confirmed, although it follows the seal at {at}"));
                }
                *seal = Seal::Unsealing(self.request_seal(false));
            }
            Seal::Unsealing(answer) => match answer.try_recv() {
                Ok(Ok(_)) => *seal = Seal::Open,
                Err(TryRecvError::Empty) => {}
                Ok(Err(_)) | Err(TryRecvError::Closed) => *answer = self.request_seal(false),
            },
            Seal::Open | Seal::Sealed { .. } => {}
        }
        Ok(())
    }

    /// Without a primary the request is dropped, which counts as a failure.
    fn request_seal(&mut self, sealed: bool) -> Answer {
        let (reply, answer) = oneshot::channel();
        if let Some(primary) = self.primary() {
            self.control(primary, ControlEvent::Seal(sealed, None, reply));
        }
        answer
    }
}
