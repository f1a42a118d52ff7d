//! Formats catch-up progress, and the one-line summary that `status --watch` prints when it has no terminal.

use understudy_text::escape;

use super::model::{CatchUp, Summary};
use crate::output::mebibytes;

const BAR_CELLS: usize = 20;

impl Summary {
    pub(crate) fn to_line(&self) -> String {
        let primary = self.primary.as_deref().unwrap_or("none");
        let epoch = self.epoch.map_or_else(String::new, |epoch| format!(", epoch {epoch}"));
        let mut parts = vec![format!("primary {primary}{epoch}"), format!("in sync {}", self.in_sync.join(" "))];
        parts.extend(self.confirms_held.as_ref().map(|reason| format!("confirms held: {reason}")));
        parts.extend(self.publishers_blocked.as_ref().map(|reason| format!("publishers blocked: {reason}")));
        parts.extend(self.remote.to_lines());
        for replica in self.replicas.iter().filter(|replica| !replica.in_sync || replica.catch_up.is_some()) {
            let progress = replica.catch_up.map(|catch_up| format!(" {} {}", catch_up.percent(), catch_up.to_text()));
            let message = replica.message.as_ref().map(|message| format!(" ({message})"));
            let (progress, message) = (progress.unwrap_or_default(), message.unwrap_or_default());
            parts.push(format!("{} {}{progress}{message}", replica.name, replica.role));
        }
        let waiting = self.conditions.iter().filter(|c| c.status == "False");
        parts.extend(waiting.map(|c| format!("{} {}: {}", c.kind, c.reason, c.message)));
        format!("{}\n", escape(&parts.join("; ")))
    }
}

impl CatchUp {
    pub(super) fn to_text(self) -> String {
        let Self { queues_done, queues, messages_done, messages, bytes_done, bytes, .. } = self;
        let mut text = format!("{queues_done}/{queues} queues");
        if messages > 0 {
            text.push_str(&format!(", {messages_done}/{messages} messages"));
        }
        text.push_str(&format!(", {} of {}", mebibytes(bytes_done), mebibytes(bytes)));
        if self.bytes_per_second > 0 {
            text.push_str(&format!(", {}/s", mebibytes(self.bytes_per_second)));
        }
        if let Some(seconds) = self.remaining_seconds {
            text.push_str(&format!(", {seconds} s left"));
        }
        text
    }

    /// `[######..............] 30 %`
    pub(super) fn to_bar(self) -> String {
        let done = (self.share() * BAR_CELLS as f64) as usize;
        let bar = format!("{}{}", "#".repeat(done), ".".repeat(BAR_CELLS - done.min(BAR_CELLS)));
        format!("[{bar}] {}", self.percent())
    }

    /// The progress from 0 to 1, by the most precise measure available.
    fn share(self) -> f64 {
        let pairs =
            [(self.bytes_done, self.bytes), (self.messages_done, self.messages), (self.queues_done, self.queues)];
        // With nothing to copy, the catch-up is complete.
        let (done, all) = pairs.into_iter().find(|(_, all)| *all > 0).unwrap_or((1, 1));
        (done as f64 / all as f64).min(1.0)
    }

    fn percent(self) -> String {
        format!("{:.0} %", (self.share() * 100.0).floor())
    }
}

#[cfg(test)]
mod tests {
    use expect_test::expect;

    use super::super::model::Replica;
    use super::*;

    fn summary() -> Summary {
        let catch_up = CatchUp {
            queues_done: 3,
            queues: 10,
            messages_done: 120,
            messages: 400,
            bytes_done: 12 << 20,
            bytes: 40 << 20,
            bytes_per_second: 5 << 20,
            remaining_seconds: Some(6),
        };
        let replica = |name: &str, role: &str, in_sync| Replica {
            name: name.into(),
            role: role.into(),
            in_sync,
            ..Replica::default()
        };
        Summary {
            cluster: "dev".into(),
            primary: Some("dev-0".into()),
            epoch: Some(7),
            in_sync: vec!["dev-0".into(), "dev-1".into()],
            replicas: vec![
                replica("dev-0", "primary", true),
                replica("dev-1", "backup", true),
                Replica { catch_up: Some(catch_up), ..replica("dev-2", "catching-up", false) },
                replica("dev-10", "unreachable", false),
            ],
            ..Summary::default()
        }
    }

    #[test]
    fn the_one_line_summary() {
        expect![[r#"
            primary dev-0, epoch 7; in sync dev-0 dev-1; dev-2 catching-up 30 % 3/10 queues, 120/400 messages, 12.0 MiB of 40.0 MiB, 5.0 MiB/s, 6 s left; dev-10 unreachable
        "#]]
        .assert_eq(&summary().to_line());
    }

    #[test]
    fn progress_is_capped_and_an_empty_catch_up_is_complete() {
        assert!((CatchUp::default().share() - 1.0).abs() < f64::EPSILON);
        let more = CatchUp { bytes_done: 9, bytes: 8, ..CatchUp::default() };
        assert_eq!(more.percent(), "100 %");
        assert_eq!(CatchUp { messages_done: 1, messages: 4, ..CatchUp::default() }.percent(), "25 %");
    }
}
