//! Limits a connection's outstanding `basic.get` requests. A client that sends thousands and reads no replies would
//! otherwise hold all those messages in memory. Deliveries to consumers are limited by their unsent bytes instead.

use std::collections::HashMap;

use understudy_core::{ChannelId, Command, EffectKind, SessionEffect};
use understudy_record::OutcomeKind;

/// The limit on gets whose replies have not been encoded yet. Each reply can take 1 MiB. A get above the limit waits,
/// and so do the commands after it.
pub(super) const MAX_GETS: usize = 64;

#[derive(Default)]
pub(super) struct Gets {
    /// The number of gets that have been read, and not yet passed to the core.
    waiting: usize,
    /// By channel, the gets that were passed to the core and whose replies have not been encoded.
    unanswered: HashMap<ChannelId, usize>,
    /// Replaces [`MAX_GETS`] while memory is short.
    lower_limit: Option<usize>,
}

impl Gets {
    /// Evaluates the limit only if a get is waiting. Returns whether one waits under a lower limit.
    pub(super) fn limit(&mut self, lower_limit: impl FnOnce() -> Option<usize>) -> bool {
        self.lower_limit = (self.waiting > 0).then(lower_limit).flatten();
        self.lower_limit.is_some()
    }

    pub(super) fn note_read(&mut self, command: &Command) {
        self.waiting += usize::from(matches!(command, Command::BasicGet { .. }));
    }

    /// The number of leading commands that can go to the core without exceeding the limit.
    pub(super) fn sendable(&self, commands: &[(ChannelId, Command)]) -> usize {
        if self.waiting == 0 {
            return commands.len();
        }
        let room = self.lower_limit.unwrap_or(MAX_GETS).saturating_sub(self.unanswered.values().sum());
        if self.waiting <= room {
            return commands.len();
        }
        let gets = commands.iter().enumerate().filter(|(_, (_, command))| matches!(command, Command::BasicGet { .. }));
        { gets }.nth(room).map_or(commands.len(), |(place, _)| place)
    }

    pub(super) fn note_sent(&mut self, commands: &[(ChannelId, Command)]) {
        if self.waiting == 0 && self.unanswered.is_empty() {
            return;
        }
        for (channel, command) in commands {
            match command {
                Command::BasicGet { .. } => {
                    self.waiting = self.waiting.saturating_sub(1);
                    *self.unanswered.entry(*channel).or_default() += 1;
                }
                Command::ChannelClose => self.forget(*channel),
                _ => {}
            }
        }
    }

    pub(super) fn note_answered(&mut self, channel: ChannelId, effect: &EffectKind) {
        match effect {
            EffectKind::BasicGetOk { .. } | EffectKind::BasicGetEmpty => {
                let Some(unanswered) = self.unanswered.get_mut(&channel) else { return };
                *unanswered -= 1;
                if *unanswered == 0 {
                    self.forget(channel);
                }
            }
            EffectKind::CloseChannel { .. } => self.forget(channel),
            EffectKind::Session(SessionEffect::Outcome { outcome, .. })
                if matches!(outcome.kind, OutcomeKind::Failed { .. }) =>
            {
                self.forget(ChannelId(outcome.channel));
            }
            _ => {}
        }
    }

    /// Drops the count of a closed channel, whose gets will not be answered.
    pub(super) fn forget(&mut self, channel: ChannelId) {
        self.unanswered.remove(&channel);
    }
}

#[cfg(test)]
mod tests {
    use understudy_record::ShortStr;

    use super::*;

    const CHANNEL: ChannelId = ChannelId(1);

    fn get() -> (ChannelId, Command) {
        (CHANNEL, Command::BasicGet { queue: ShortStr::from_static("q"), no_ack: true })
    }

    fn read(gets: &mut Gets, commands: &[(ChannelId, Command)]) {
        commands.iter().for_each(|(_, command)| gets.note_read(command));
    }

    #[test]
    fn gets_wait_for_the_answers_before_them() {
        let mut gets = Gets::default();
        let mut commands: Vec<_> = (0..100).map(|_| get()).collect();
        commands.insert(3, (CHANNEL, Command::TxSelect));
        read(&mut gets, &commands);
        assert_eq!(gets.sendable(&commands), MAX_GETS + 1);
        gets.note_sent(&commands[..=MAX_GETS]);
        let rest = &commands[MAX_GETS + 1..];
        assert_eq!(gets.sendable(rest), 0);
        gets.note_answered(ChannelId(2), &EffectKind::BasicGetEmpty);
        assert_eq!(gets.sendable(rest), 0, "another channel's");
        (0..2).for_each(|_| gets.note_answered(CHANNEL, &EffectKind::BasicGetEmpty));
        assert_eq!(gets.sendable(rest), 2);
        gets.note_sent(&rest[..2]);
        assert_eq!(gets.sendable(&[&rest[2..], &[(CHANNEL, Command::TxSelect)]].concat()), 0, "nothing overtakes them");
    }

    #[test]
    fn closing_a_channel_releases_its_gets() {
        for closes in [true, false] {
            let mut gets = Gets::default();
            let commands: Vec<_> = (0..MAX_GETS).map(|_| get()).collect();
            read(&mut gets, &commands);
            gets.note_sent(&commands);
            read(&mut gets, &[get()]);
            assert_eq!(gets.sendable(&[get()]), 0);
            if closes {
                gets.note_sent(&[(CHANNEL, Command::ChannelClose)]);
            } else {
                gets.forget(CHANNEL);
            }
            assert_eq!(gets.sendable(&[get()]), 1);
            // A late reply must not count for the next channel with this number.
            gets.note_answered(CHANNEL, &EffectKind::BasicGetEmpty);
            gets.note_sent(&[get()]);
            assert_eq!(gets.unanswered.values().sum::<usize>(), 1);
        }
    }
}
