//! Decides when a connection reads its socket, passes commands to the core and encodes replies. It does no I/O.
//!
//! While publishers must wait, a connection is read until it publishes. The commands before its first publish take
//! effect. The publish and everything after it are held, and nothing more is read, so at most one read is held.
//! Deliveries continue, and a connection that never publishes is not affected.
//!
//! A *worker* publishes in response to deliveries. It earns credit with each delivery, and may spend the credit during
//! a disk alarm or a block of its virtual host if the primary allows it, because its acknowledgements make room.

use understudy_core::{ChannelId, Command, EffectKind, Restore, SessionCommand};
use understudy_node::Flow;

use super::gets::Gets;
use super::transit::Transit;

/// Replies and deliveries are not encoded while this many encoded bytes wait for the socket.
const OUTPUT_BYTES: usize = 256 << 10;

/// The client is not read above this many unsent bytes. Deliveries stop much earlier, so these are unread replies.
const OVERFULL_BYTES: usize = 16 << 20;

/// Publishes earned per delivery: enough for a result, a follow-up task and one or two monitoring events.
const CREDIT_PER_DELIVERY: usize = 4;

/// Enough for a prefetch of 1,024.
const MAX_CREDIT: usize = 4096;

/// Whether one connection may publish.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Admission {
    #[default]
    Open,
    /// Publishes wait briefly, and the client is not notified.
    Paused,
    /// Publishes wait until an alarm ends or enough replicas are in sync.
    Blocked,
    /// The connection is a worker with credit, and may publish although others are blocked.
    Exempt,
    /// The client is told that it is blocked, but its messages in [`Transit`] still pass.
    Finishing,
}

/// The state of the connection outside [`FlowControl`].
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Conditions {
    pub(super) admission: Admission,
    /// The handshake is complete, and neither side has sent `connection.close`.
    pub(super) is_open: bool,
    /// The client has sent `connection.close`, or the connection is closed.
    pub(super) is_over: bool,
    /// Part of a message has been read. The rest may be large.
    pub(super) is_amid_publish: bool,
    /// A declaration waits for the other sets of a group.
    pub(super) is_declaring: bool,
    /// Too much of the client's input is uncommitted, or is still queued or deferred in the core.
    pub(super) is_upload_full: bool,
    /// The virtual host has no memory for more of the client's input.
    pub(super) lacks_memory: bool,
    /// That has lasted long enough to tell the client.
    pub(super) has_waited_long: bool,
    /// The virtual host has no memory for more output, and this client holds some of it.
    pub(super) is_overfull: bool,
    /// Encoded bytes that wait for the socket.
    pub(super) output_bytes: usize,
    /// All bytes on their way to the client, including `output_bytes`.
    pub(super) unsent_bytes: usize,
}

/// What the connection does until its next event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Decision {
    /// The number of commands that may go to the core.
    pub(super) sendable: usize,
    pub(super) may_read: bool,
    pub(super) may_encode: bool,
    /// Whether the send timeout runs. A throttled client may be stuck in a write, and so unable to read.
    pub(super) expects_client_to_read: bool,
    /// Whether to probe the socket with heartbeats. A blocked client's disconnect is hidden behind its unread data.
    pub(super) probes: bool,
    pub(super) notice: Option<Notice>,
    pub(super) wake: Wake,
}

/// `connection.blocked` or `connection.unblocked`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Notice {
    Blocked,
    Unblocked,
}

/// The changes of the primary's [`Flow`] that need a new decision.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Wake {
    Never,
    /// Only when publishers become blocked, so that an idle publisher learns why its confirm is missing.
    WhenBlocked,
    OnChange,
}

#[derive(Default)]
pub(super) struct FlowControl {
    /// Commands that have been read, and not yet passed to the core.
    commands: Vec<(ChannelId, Command)>,
    /// The size of the last batch, for which the next one reserves room.
    last_batch: usize,
    /// The position of the first publish in `commands`.
    first_publish: Option<usize>,
    gets: Gets,
    /// The number of publishes that a worker has earned.
    credit: usize,
    /// The publishes that have passed in transit. A worker earns them back first.
    debt: usize,
    /// Set if the client is stopped by credit. It is therefore notified before it publishes.
    transit: Option<Transit>,
    /// The client has published, or begun to.
    is_publisher: bool,
    /// The last notice was [`Notice::Blocked`].
    is_blocked: bool,
}

impl FlowControl {
    pub(super) fn admission(&self, flow: &Flow, workers_may_publish: bool) -> Admission {
        match flow {
            _ if workers_may_publish && self.credit > 0 => Admission::Exempt,
            Flow::Open => Admission::Open,
            Flow::Paused => Admission::Paused,
            Flow::Blocked(_) => Admission::Blocked,
        }
    }

    /// For a connection whose every publish is the result of a delivery on another.
    pub(super) fn grant_endless_credit(&mut self) {
        self.credit = usize::MAX / 2;
    }

    pub(super) fn block_by_credit(&mut self, transit: Transit) {
        self.transit = Some(transit);
    }

    pub(super) fn note_kept_credit(&mut self) {
        self.transit.iter_mut().for_each(Transit::note_kept_credit);
    }

    pub(super) fn has_transit_room(&self, has_margin: bool) -> bool {
        self.transit.as_ref().is_some_and(|transit| transit.has_room(has_margin))
    }

    pub(super) fn is_publisher(&self) -> bool {
        self.is_publisher
    }

    fn gets_notices(&self) -> bool {
        self.is_publisher || self.transit.is_some()
    }

    /// Narrows an admission for a connection whose virtual host is blocked.
    pub(super) fn admission_in_block(&self, admission: Admission, admits_workers: bool) -> Admission {
        match admission {
            _ if !admits_workers || self.credit == 0 => Admission::Blocked,
            Admission::Open => Admission::Exempt,
            admission => admission,
        }
    }

    /// The caller must send the decision's [`Notice`], if it has one.
    pub(super) fn decide(&mut self, now: Conditions) -> Decision {
        let is_blocked = now.admission == Admission::Blocked;
        let is_stopped_amid_publish = is_blocked && (now.is_amid_publish || now.lacks_memory);
        self.is_publisher |= is_stopped_amid_publish;
        if let (Some(transit), Admission::Open | Admission::Exempt) = (&mut self.transit, now.admission) {
            transit.renew();
            self.debt = 0;
        }
        let notice = self.next_notice(now);
        let sendable = self.sendable(now.admission);
        let is_throttled = is_stopped_amid_publish || now.is_upload_full || now.lacks_memory;
        let has_backlog =
            !self.commands.is_empty() || now.is_declaring || now.is_overfull || now.unsent_bytes > OVERFULL_BYTES;
        let waits = self.is_blocked || is_stopped_amid_publish || sendable < self.commands.len();
        // The core may be holding a publish that it has already taken, with a close behind it.
        let awaits_core = self.is_publisher && (now.is_upload_full || now.is_over);
        let wake = match () {
            () if waits || awaits_core || now.admission == Admission::Exempt => Wake::OnChange,
            // Its virtual host may be blocked already, which would wake it at once.
            () if self.gets_notices() && now.admission == Admission::Paused => Wake::OnChange,
            () if self.gets_notices() && now.is_open => Wake::WhenBlocked,
            () => Wake::Never,
        };
        Decision {
            sendable,
            may_read: !(is_throttled || has_backlog || now.is_over),
            may_encode: now.output_bytes < OUTPUT_BYTES,
            expects_client_to_read: !(is_throttled || self.holds_publish(|| now.admission)),
            probes: is_stopped_amid_publish
                || now.has_waited_long
                || is_blocked && (self.first_publish.is_some() || awaits_core),
            notice,
            wake,
        }
    }

    fn next_notice(&mut self, now: Conditions) -> Option<Notice> {
        let notice = match now.admission {
            Admission::Blocked | Admission::Finishing if !self.is_blocked && self.gets_notices() && now.is_open => {
                Notice::Blocked
            }
            _ if now.has_waited_long && !self.is_blocked => Notice::Blocked,
            Admission::Open | Admission::Exempt if self.is_blocked && !now.has_waited_long => Notice::Unblocked,
            _ => return None,
        };
        self.is_blocked = notice == Notice::Blocked;
        Some(notice)
    }

    /// Whether a publish has been read and must wait. `admission` is evaluated only if there is one.
    pub(super) fn holds_publish(&self, admission: impl FnOnce() -> Admission) -> bool {
        self.first_publish.is_some() && matches!(admission(), Admission::Paused | Admission::Blocked)
    }

    /// The number of commands before the first held publish, and before the first `basic.get` that exceeds its limit.
    pub(super) fn sendable(&self, admission: Admission) -> usize {
        let before_publish = self.first_publish.filter(|_| self.holds_publish(|| admission));
        self.gets.sendable(&self.commands).min(before_publish.unwrap_or(usize::MAX))
    }

    /// See [`Gets::limit`].
    pub(super) fn limit_gets(&mut self, lower_limit: impl FnOnce() -> Option<usize>) -> bool {
        self.gets.limit(lower_limit)
    }

    /// Whether a publish, or a part of one, has been read and not taken.
    pub(super) fn has_publish(&self) -> bool {
        self.first_publish.is_some()
    }

    /// Whether every command has been taken.
    pub(super) fn is_empty(&self) -> bool {
        self.commands.is_empty()
    }

    #[inline]
    pub(super) fn push(&mut self, channel: ChannelId, command: Command) {
        if is_publish(&command) {
            self.is_publisher = true;
            self.first_publish.get_or_insert(self.commands.len());
        } else if let Command::Session(SessionCommand::Restore(Restore::Claims { claims, .. })) = &command {
            // A worker that resumes with a full prefetch gets no delivery before it has published.
            self.credit = MAX_CREDIT.min(self.credit + CREDIT_PER_DELIVERY * claims.len());
            self.transit.iter_mut().filter(|_| !claims.is_empty()).for_each(Transit::note_delivery);
        }
        self.gets.note_read(&command);
        if self.commands.is_empty() {
            self.commands.reserve(self.last_batch);
        }
        self.commands.push((channel, command));
    }

    /// Removes up to `count` commands, which the caller passes to the core.
    pub(super) fn take(&mut self, count: usize, admission: Admission) -> Vec<(ChannelId, Command)> {
        let rest = if count < self.commands.len() { self.commands.split_off(count) } else { Vec::new() };
        let taken = std::mem::replace(&mut self.commands, rest);
        self.last_batch = taken.len();
        self.first_publish = self.commands.iter().position(|(_, command)| is_publish(command));
        if admission == Admission::Exempt {
            let publishes = taken.iter().filter(|(_, command)| matches!(command, Command::BasicPublish(_)));
            self.credit = self.credit.saturating_sub(publishes.count());
        }
        if let (Some(transit), Admission::Finishing) = (&mut self.transit, admission) {
            for (_, command) in &taken {
                match command {
                    Command::BasicPublish(it) => {
                        transit.charge(it.properties.len() + it.body.len());
                        self.debt += 1;
                    }
                    Command::PublishPart { body } => transit.charge(body.len()),
                    _ => {}
                }
            }
        }
        self.gets.note_sent(&taken);
        taken
    }

    /// Call this for each effect that is encoded for the client.
    pub(super) fn note_sent(&mut self, channel: ChannelId, effect: &EffectKind) {
        self.gets.note_answered(channel, effect);
        if matches!(effect, EffectKind::BasicDeliver { .. } | EffectKind::BasicGetOk { .. }) {
            self.transit.iter_mut().for_each(Transit::note_delivery);
            let repaid: usize = self.debt.min(CREDIT_PER_DELIVERY);
            (self.debt, self.credit) = (self.debt - repaid, MAX_CREDIT.min(self.credit + CREDIT_PER_DELIVERY - repaid));
        }
    }

    pub(super) fn forget_channel(&mut self, channel: ChannelId) {
        self.gets.forget(channel);
    }

    /// Discards the held commands, because the core has closed the connection.
    pub(super) fn clear(&mut self) {
        (self.commands, self.first_publish, self.gets) = Default::default();
    }
}

fn is_publish(command: &Command) -> bool {
    matches!(command, Command::BasicPublish(_) | Command::PublishPart { .. })
}

#[cfg(test)]
mod tests {
    use super::Admission::{Blocked, Exempt, Open, Paused};
    use super::*;

    /// In `commands`, `p` is part of a publish, and any other letter is another command.
    fn holding(commands: &str) -> FlowControl {
        let mut control = FlowControl::default();
        for letter in commands.chars() {
            let publish = Command::PublishPart { body: Default::default() };
            control.push(ChannelId(1), if letter == 'p' { publish } else { Command::TxSelect });
        }
        control
    }

    fn with(admission: Admission) -> Conditions {
        Conditions { admission, is_open: true, ..Conditions::default() }
    }

    fn describe(it: Decision) -> String {
        let flags = [(it.may_read, "read"), (it.may_encode, "encode"), (it.expects_client_to_read, "timeout")];
        let flags = flags.into_iter().chain([(it.probes, "probe")]).filter(|flag| flag.0).map(|flag| flag.1);
        format!("{} {} {:?} {:?}", it.sendable, Vec::from_iter(flags).join(" "), it.notice, it.wake)
    }

    #[test]
    fn decisions() {
        let amid = |admission| Conditions { is_amid_publish: true, ..with(admission) };
        for (commands, conditions, expected) in [
            ("", with(Open), "0 read encode timeout None Never"),
            ("", with(Blocked), "0 read encode timeout None Never"),
            ("aa", with(Blocked), "2 encode timeout None Never"),
            ("apa", with(Open), "3 encode timeout None WhenBlocked"),
            ("apa", with(Paused), "1 encode None OnChange"),
            ("apa", with(Blocked), "1 encode probe Some(Blocked) OnChange"),
            ("apa", with(Exempt), "3 encode timeout None OnChange"),
            ("p", Conditions { is_open: false, ..with(Blocked) }, "0 encode probe None OnChange"),
            ("", amid(Paused), "0 read encode timeout None Never"),
            ("", amid(Blocked), "0 encode probe Some(Blocked) OnChange"),
            ("", Conditions { is_upload_full: true, ..with(Open) }, "0 encode None Never"),
            ("", Conditions { lacks_memory: true, ..with(Open) }, "0 encode None Never"),
            ("", Conditions { lacks_memory: true, ..with(Blocked) }, "0 encode probe Some(Blocked) OnChange"),
            ("", Conditions { is_overfull: true, ..with(Open) }, "0 encode timeout None Never"),
            ("", Conditions { is_declaring: true, ..with(Open) }, "0 encode timeout None Never"),
            ("", Conditions { is_over: true, ..with(Open) }, "0 encode timeout None Never"),
            ("", Conditions { output_bytes: OUTPUT_BYTES, ..with(Open) }, "0 read timeout None Never"),
            ("", Conditions { unsent_bytes: OVERFULL_BYTES + 1, ..with(Open) }, "0 encode timeout None Never"),
        ] {
            assert_eq!(describe(holding(commands).decide(conditions)), expected, "{commands:?} {conditions:?}");
        }
    }

    #[test]
    fn a_publisher_gets_each_notice_once_and_a_pause_does_not_end_a_block() {
        let mut control = holding("p");
        let notices = [Paused, Blocked, Blocked, Paused, Open, Open, Blocked, Exempt];
        let (blocked, unblocked) = (Some(Notice::Blocked), Some(Notice::Unblocked));
        let expected = [None, blocked, None, None, unblocked, None, blocked, unblocked];
        assert_eq!(notices.map(|admission| control.decide(with(admission)).notice), expected);
    }

    #[test]
    fn a_publish_stays_held_after_the_commands_before_it_are_taken() {
        let mut control = holding("paapa");
        assert_eq!(control.take(1, Open).len(), 1, "the limit on gets can split a batch after its first publish");
        assert_eq!(control.take(control.sendable(Blocked), Blocked).len(), 2);
        assert_eq!((control.sendable(Blocked), control.sendable(Open)), (0, 2));
        assert_eq!(control.take(usize::MAX, Open).len(), 2);
        assert!(!control.holds_publish(|| Blocked));
    }

    #[test]
    fn only_a_worker_with_credit_is_exempt() {
        for (credit, workers_may_publish, expected) in [(0, true, Blocked), (1, false, Blocked), (1, true, Exempt)] {
            let control = FlowControl { credit, ..FlowControl::default() };
            assert_eq!(control.admission(&Flow::Blocked("disk".into()), workers_may_publish), expected);
        }
    }
}
