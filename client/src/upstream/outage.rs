//! The time without an attached link: when to try again, when to give up, and what to say then.

use std::time::{Duration, Instant};

use understudy_protocol::{ClientEnd, MethodId, ReplyCode};
use understudy_session::Fault;

use super::{Failure, FailureKind};

/// The wait after the first failed attempt. It doubles with each further one.
const FIRST_BACKOFF: Duration = Duration::from_millis(10);

/// The longest wait between attempts. A new primary ends the wait early.
const MAX_BACKOFF: Duration = Duration::from_millis(500);

pub(super) struct Outage {
    since: Instant,
    timeout: Duration,
    /// The text with which the broker closed the link, if it did.
    close_text: Option<String>,
    last_error: Option<String>,
}

impl Outage {
    pub(super) fn begin(timeout: Duration, close_text: Option<String>) -> Box<Self> {
        Box::new(Self { since: Instant::now(), timeout, close_text, last_error: None })
    }

    pub(super) fn elapsed(&self) -> Duration {
        self.since.elapsed()
    }

    /// `None` if the timeout is too long to represent.
    pub(super) fn gives_up_at(&self) -> Option<Instant> {
        self.since.checked_add(self.timeout)
    }

    pub(super) fn note_error(&mut self, error: String) {
        self.last_error = Some(error);
    }

    pub(super) fn last_error(&self) -> Option<&str> {
        self.last_error.as_deref()
    }

    /// `problem`: why the locator knows no primary, if it knows none.
    pub(super) fn timed_out(&self, problem: Option<String>) -> Failure {
        let error = problem.as_deref().or(self.last_error.as_deref()).unwrap_or("the primary does not answer");
        let text = format!("no primary was available for {} ms: {error}", self.timeout.as_millis());
        Failure::new(FailureKind::Timeout, forced(text))
    }

    /// The broker's original close text names the cause, such as a deleted user. The refusal is only its consequence,
    /// unless that text reports a change of primary.
    pub(super) fn refused(&self, kind: FailureKind, refusal: String) -> Failure {
        match self.close_text.as_ref().filter(|text| !text.ends_with(" is the primary now")) {
            Some(text) => Failure { kind, fault: forced(text.clone()), detail: Some(refusal) },
            None => Failure::new(kind, forced(refusal)),
        }
    }
}

impl Failure {
    pub(super) fn new(kind: FailureKind, fault: Fault) -> Self {
        Self { kind, fault, detail: None }
    }
}

/// The wait after `failures` consecutive failures: none at first, then random so that sessions do not retry together.
pub(super) fn backoff(failures: u32) -> Duration {
    let Some(doublings) = failures.checked_sub(1) else { return Duration::ZERO };
    let longest = FIRST_BACKOFF.saturating_mul(1 << doublings.min(16)).min(MAX_BACKOFF);
    longest.mul_f64(rand::random_range(0.5..=1.0))
}

pub(super) fn forced(text: String) -> Fault {
    Fault { code: ReplyCode::ConnectionForced, text, cause: MethodId::NONE }
}

/// The broker's `connection.close`, if that is how the link ended.
pub(super) fn close_of(end: &ClientEnd, cause: MethodId) -> Option<Fault> {
    let ClientEnd::ByServer { code, text } = end else { return None };
    let code = ReplyCode::from_number(*code).unwrap_or(ReplyCode::InternalError);
    let text = text.to_text();
    let bare = text.strip_prefix(code.name()).and_then(|rest| rest.strip_prefix(" - ")).unwrap_or(&text);
    Some(Fault { code, text: bare.to_owned(), cause })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_names_its_own_cause_after_a_switchover() {
        for (close_text, expected) in
            [("user 'anna' was deleted", "user 'anna' was deleted"), ("b is the primary now", "refused")]
        {
            let outage = Outage::begin(Duration::ZERO, Some(close_text.to_owned()));
            assert_eq!(outage.refused(FailureKind::AccessRevoked, "refused".to_owned()).fault.text, expected);
        }
    }

    #[test]
    fn the_first_retry_is_immediate_and_later_ones_are_bounded() {
        assert_eq!(backoff(0), Duration::ZERO);
        assert!((FIRST_BACKOFF / 2..=FIRST_BACKOFF).contains(&backoff(1)));
        assert!((MAX_BACKOFF / 2..=MAX_BACKOFF).contains(&backoff(u32::MAX)));
    }
}
