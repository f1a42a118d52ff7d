//! `understudy-broker inspect DIR`: parses the command line and prints the result of the journal's inspection, as text
//! or JSON. It never modifies the directory.

use std::ffi::OsString;
use std::fmt::{self, Display};
use std::io::Write;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use clap::Parser;
use serde_json::{Value, json};
use understudy_journal::inspect::{
    CheckpointSeen, Damage, DamageKind, Depth, Inspection, ReadOnlyDir, SegmentRole, SegmentSeen, StoreSeen, User,
    inspect,
};

/// The first argument that selects this command.
pub const INSPECT: &str = "inspect";

/// The pause before apparent damage is checked again. It is longer than a running broker usually waits for a CPU.
const PAUSE: Duration = Duration::from_millis(100);

const DAMAGED: u8 = 1;

/// The exit status if the directory cannot be inspected. It is also the status for an invalid command line.
const NO_VERDICT: u8 = 2;

/// Report the contents of a broker's data directory and any damage. It is read-only and works while the broker runs.
///
/// The exit status is 0 if no damage is found, 1 if there is damage, and 2 if the directory is unreadable or is not a
/// data directory.
#[derive(Debug, Parser)]
#[command(name = "understudy-broker inspect", bin_name = "understudy-broker inspect", version)]
pub(crate) struct InspectArguments {
    /// Data directory to inspect.
    dir: PathBuf,
    /// Verify every frame of every file, not only those that a broker reads at startup.
    #[arg(long)]
    verify: bool,
    /// Print the report as one JSON object.
    #[arg(long)]
    json: bool,
}

/// Runs the command. `arguments` are the process's arguments, starting with `inspect`.
pub fn run_inspect(arguments: impl IntoIterator<Item = OsString>) -> ExitCode {
    let given = InspectArguments::parse_from(arguments);
    let dir = ReadOnlyDir::new(&given.dir);
    let depth = if given.verify { Depth::Everything } else { Depth::Opening };
    let started = Instant::now();
    let found = match inspect(&dir, depth, PAUSE) {
        Ok(found) => found,
        Err(error) => {
            eprintln!("{error}");
            return ExitCode::from(NO_VERDICT);
        }
    };
    let report = Report { found: &found, user: dir.user(), took: started.elapsed() };
    let text = if given.json { format!("{:#}\n", report.json()) } else { report.to_string() };
    // A closed pipe is not an error: the reader wants no more output.
    _ = std::io::stdout().write_all(text.as_bytes());
    ExitCode::from(if found.damage.is_empty() { 0 } else { DAMAGED })
}

struct Report<'a> {
    found: &'a Inspection,
    user: User,
    took: Duration,
}

impl Report<'_> {
    fn bytes_per_second(&self) -> u64 {
        (self.found.bytes_read as f64 / self.took.as_secs_f64().max(1e-6)) as u64
    }

    fn json(&self) -> Value {
        let found = self.found;
        let user = match self.user {
            User::Nobody => Value::Null,
            User::Process(pid) => json!({"pid": pid, "certain": true}),
            User::Perhaps(pid) => json!({"pid": pid, "certain": false}),
        };
        json!({
            "place": found.place,
            "store": found.store.map(|store| json!({
                "id": store.id.to_string(),
                "known_epoch": store.known_epoch.0,
                "generation": store.generation,
                "version": store.version.0,
            })),
            "used_by": user,
            "last": found.last.map(|last| json!({"epoch": last.epoch.0, "index": last.index.0})),
            "committed": found.committed.0,
            "checkpoint": found.checkpoint.map(|checkpoint| checkpoint_json(&checkpoint)),
            "segments": found.segments.iter().map(segment_json).collect::<Vec<_>>(),
            "torn_tail": found.cut.as_ref().map(|cut| json!({
                "file": cut.segment,
                "offset": cut.offset,
                "bytes": cut.bytes,
                "reason": cut.reason,
            })),
            "leftovers": found.leftovers.iter().map(|left| json!({
                "name": left.name,
                "bytes": left.bytes,
                "what": left.what,
                "removed_at_opening": left.is_removed_at_opening,
            })).collect::<Vec<_>>(),
            "damage": found.damage.iter().map(damage_json).collect::<Vec<_>>(),
            "verified": found.depth == Depth::Everything,
            "bytes": found.bytes(),
            "bytes_read": found.bytes_read,
            "bytes_per_second": self.bytes_per_second(),
            "live_messages": found.live_messages(),
        })
    }
}

fn checkpoint_json(seen: &CheckpointSeen) -> Value {
    json!({
        "sync_point": {"epoch": seen.sync_point.epoch.0, "index": seen.sync_point.index.0},
        "floor": seen.floor.0,
        "bytes": seen.bytes,
        "queues": seen.queues,
        "exchanges": seen.exchanges,
        "bindings": seen.bindings,
        "messages": seen.messages,
        "message_bytes": seen.message_bytes,
        "held": seen.held,
        "log_start": seen.log_start,
        "first_record": seen.first_record.0,
    })
}

fn segment_json(seen: &SegmentSeen) -> Value {
    json!({
        "name": seen.name,
        "kind": role(seen.role),
        "first": seen.range.map(|(first, _)| first.0),
        "last": seen.range.map(|(_, last)| last.0),
        "bytes": seen.bytes,
        "frames": seen.counts.map(|counts| counts.frames()),
        "records": seen.counts.map(|counts| counts.records),
        "base_pieces": seen.counts.map(|counts| counts.pieces),
        "marks": seen.counts.map(|counts| counts.marks),
        "messages": seen.counts.map(|counts| counts.messages),
        "live": seen.live.map(|live| live.messages),
        "live_bytes": seen.live.map(|live| live.bytes),
        "share_live": seen.share_live(),
        "lost": seen.lost,
        "removed_meanwhile": seen.gone,
    })
}

fn damage_json(damage: &Damage) -> Value {
    let kind = match damage.kind {
        DamageKind::Bytes => "bytes",
        DamageKind::Missing => "missing",
        DamageKind::Newer => "newer",
        DamageKind::Unreadable => "unreadable",
    };
    json!({"file": damage.file, "offset": damage.offset, "kind": kind, "reason": damage.reason})
}

fn role(role: SegmentRole) -> &'static str {
    match role {
        SegmentRole::Log => "log",
        SegmentRole::Kept => "kept",
        SegmentRole::KeptLog => "log, kept",
    }
}

impl Display for Report<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.store(f)?;
        self.checkpoint(f)?;
        self.segments(f)?;
        self.leftovers(f)?;
        self.damage(f)?;
        self.summary(f)
    }
}

impl Report<'_> {
    fn store(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let found = self.found;
        match found.store {
            Some(store) => {
                writeln!(f, "store {} in {}", store.id, found.place)?;
                let StoreSeen { known_epoch, generation, version, .. } = store;
                write!(f, "  epoch {known_epoch}, cluster version {version}, generation {generation}")?;
            }
            None => {
                writeln!(f, "store in {}", found.place)?;
                write!(f, "  identity unknown")?;
            }
        }
        match found.last {
            Some(last) if last.index.0 > 0 => {
                writeln!(f, "; last record {last}, committed up to at least {}", found.committed.min(last.index))?;
            }
            Some(_) => writeln!(f, "; no records")?,
            None => writeln!(f)?,
        }
        match self.user {
            User::Nobody => writeln!(f, "  not in use by any visible process"),
            User::Process(pid) => writeln!(f, "  in use by process {pid}; this report may already be out of date"),
            User::Perhaps(pid) => writeln!(f, "  last opened by process {pid}, which may still be using it"),
        }
    }

    fn checkpoint(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Some(seen) = self.found.checkpoint else {
            let is_damaged = self.found.damage.iter().any(|damage| damage.file == "checkpoint");
            return writeln!(f, "\n{}", if is_damaged { "the checkpoint is damaged" } else { "no checkpoint yet" });
        };
        let CheckpointSeen { sync_point, floor, log_start, first_record, queues, exchanges, bindings, .. } = seen;
        writeln!(
            f,
            "\ncheckpoint at record {sync_point}, size {}; the log cannot be truncated below {floor}",
            size(seen.bytes)
        )?;
        writeln!(
            f,
            "  refers to {} messages ({}) in {} queue entries",
            seen.messages,
            size(seen.message_bytes),
            seen.held
        )?;
        writeln!(f, "  {queues} queues, {exchanges} exchanges, {bindings} bindings")?;
        writeln!(f, "  the log begins with segment {log_start:08x}, record {first_record}")
    }

    fn segments(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let titles = ["segment", "kind", "indexes", "size", "frames", "records", "pieces", "marks", "live", "share"];
        let rows = std::iter::once(titles.map(String::from)).chain(self.found.segments.iter().map(cells));
        let table = understudy_text::columns_with_numbers(&Vec::from_iter(rows.map(Vec::from)), 2);
        let mut lines = table.lines();
        writeln!(f, "\n{}", lines.next().unwrap_or_default())?;
        for (line, seen) in lines.zip(&self.found.segments) {
            writeln!(f, "{line}")?;
            if seen.lost > 0 {
                writeln!(f, "  {} live messages are missing from this segment", seen.lost)?;
            }
            if seen.gone {
                writeln!(f, "  the broker deleted this segment during the inspection")?;
            }
        }
        let are_some_unread = self.found.segments.iter().any(|seen| seen.counts.is_none() && !seen.gone);
        if are_some_unread && self.found.depth == Depth::Opening {
            writeln!(f, "-: not read at startup; use --verify to read it")?;
        }
        Ok(())
    }

    fn leftovers(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (at, left) in self.found.leftovers.iter().enumerate() {
            if at == 0 {
                writeln!(f, "\nunused files")?;
            }
            match left.is_removed_at_opening {
                true => writeln!(
                    f,
                    "  {}, {}: {}; the broker deletes it at its next start",
                    left.name,
                    size(left.bytes),
                    left.what
                )?,
                false => writeln!(f, "  {}: {}; the broker ignores it", left.name, left.what)?,
            }
        }
        Ok(())
    }

    fn damage(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(cut) = &self.found.cut {
            let what = match self.user {
                User::Nobody => "was never reported durable; the broker truncates it at its next start",
                User::Process(_) | User::Perhaps(_) => "is being written",
            };
            let (segment, offset, bytes) = (&cut.segment, cut.offset, size(cut.bytes));
            writeln!(f, "\nincomplete write: {segment} from byte {offset}, {bytes}: {what} ({})", cut.reason)?;
        }
        for (at, Damage { file, offset, reason, .. }) in self.found.damage.iter().enumerate() {
            if at == 0 {
                writeln!(f, "\ndamage")?;
            }
            writeln!(f, "  {file} at byte {offset}: {reason}")?;
        }
        Ok(())
    }

    fn summary(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let found = self.found;
        let read = match found.depth {
            Depth::Opening => "read (only the data needed at startup)",
            Depth::Everything => "read and verified (all files in use)",
        };
        let (bytes, rate) = (size(found.bytes_read), size(self.bytes_per_second()));
        writeln!(f, "\n{bytes} {read} in {:.2} s, {rate}/s", self.took.as_secs_f64())?;
        write!(f, "{} segments, {} bytes, ", found.segments.len(), found.bytes())?;
        match found.live_messages() {
            Some(live) => write!(f, "{live} live messages, ")?,
            None => write!(f, "live messages not counted without a checkpoint, ")?,
        }
        match found.damage.len() {
            0 => writeln!(f, "no damage"),
            1 => writeln!(f, "1 damaged location"),
            places => writeln!(f, "{places} damaged locations"),
        }
    }
}

fn cells(seen: &SegmentSeen) -> [String; 10] {
    let number = |value: Option<u64>| value.map_or("-".to_owned(), |value| value.to_string());
    let counts = seen.counts;
    [
        seen.name.clone(),
        role(seen.role).to_owned(),
        seen.range.map_or("none".to_owned(), |(first, last)| format!("{first}..{last}")),
        size(seen.bytes),
        number(counts.map(|counts| counts.frames())),
        number(counts.map(|counts| counts.records)),
        number(counts.map(|counts| counts.pieces)),
        number(counts.map(|counts| counts.marks)),
        seen.live.map_or("?".to_owned(), |live| live.messages.to_string()),
        seen.share_live().map_or("?".to_owned(), |share| format!("{:.0}%", share * 100.0)),
    ]
}

/// Formats a size with binary units.
fn size(bytes: u64) -> String {
    const UNITS: [&str; 4] = ["KiB", "MiB", "GiB", "TiB"];
    if bytes < 1024 {
        return format!("{bytes} B");
    }
    let (mut value, mut unit) = (bytes as f64 / 1024.0, 0);
    while value >= 1024.0 && unit + 1 < UNITS.len() {
        (value, unit) = (value / 1024.0, unit + 1);
    }
    format!("{value:.1} {}", UNITS[unit])
}

#[cfg(test)]
mod tests {
    use understudy_journal::inspect::{Counts, Leftover, Live};
    use understudy_record::version::ClusterVersion;
    use understudy_record::{Epoch, Index, Position, StoreId};

    use super::*;

    fn found() -> Inspection {
        let segment = SegmentSeen {
            name: "kept-00000002-00000001.seg".into(),
            role: SegmentRole::Kept,
            range: Some((Index(1), Index(90))),
            bytes: 2048,
            counts: None,
            live: Some(Live { messages: 7, bytes: 1024 }),
            lost: 0,
            gone: false,
        };
        let tail = SegmentSeen {
            name: "log-00000002-00000004.seg".into(),
            role: SegmentRole::Log,
            range: Some((Index(91), Index(120))),
            bytes: 3 << 20,
            counts: Some(Counts { records: 30, pieces: 2, marks: 12, messages: 20 }),
            live: None,
            lost: 0,
            gone: false,
        };
        let checkpoint = CheckpointSeen {
            bytes: 500,
            sync_point: Position::new(Epoch(3), Index(100)),
            floor: Index(104),
            log_start: 4,
            first_record: Index(91),
            queues: 2,
            exchanges: 1,
            bindings: 0,
            messages: 7,
            message_bytes: 744,
            held: 8,
        };
        let leftover = |name: &str, what, is_removed_at_opening| Leftover {
            name: name.into(),
            bytes: 64,
            what,
            is_removed_at_opening,
        };
        Inspection {
            place: "/data".into(),
            depth: Depth::Opening,
            store: Some(StoreSeen {
                id: StoreId(0xfeed),
                known_epoch: Epoch(3),
                generation: 2,
                version: ClusterVersion(2),
            }),
            checkpoint: Some(checkpoint),
            segments: vec![segment, tail],
            last: Some(Position::new(Epoch(3), Index(120))),
            committed: Index(119),
            cut: None,
            leftovers: vec![
                leftover("checkpoint.new", "a draft", true),
                leftover("notes", "not an Understudy file", false),
            ],
            damage: Vec::new(),
            bytes_read: 2 << 20,
        }
    }

    #[test]
    fn the_text_report_ends_with_the_verdict() {
        let mut found = found();
        let shown = |found: &Inspection| {
            Report { found, user: User::Process(77), took: Duration::from_millis(500) }.to_string()
        };
        let expected = "\
store 0000000000000000000000000000feed in /data
  epoch 3, cluster version 2, generation 2; last record 3:120, committed up to at least 119
  in use by process 77; this report may already be out of date

checkpoint at record 3:100, size 500 B; the log cannot be truncated below 104
  refers to 7 messages (744 B) in 8 queue entries
  2 queues, 1 exchanges, 0 bindings
  the log begins with segment 00000004, record 91

segment                     kind  indexes     size  frames  records  pieces  marks  live  share
kept-00000002-00000001.seg  kept    1..90  2.0 KiB       -        -       -      -     7    50%
log-00000002-00000004.seg   log   91..120  3.0 MiB      32       30       2     12     ?      ?
-: not read at startup; use --verify to read it

unused files
  checkpoint.new, 64 B: a draft; the broker deletes it at its next start
  notes: not an Understudy file; the broker ignores it

2.0 MiB read (only the data needed at startup) in 0.50 s, 4.0 MiB/s
2 segments, 3148276 bytes, 7 live messages, no damage
";
        assert_eq!(shown(&found), expected);

        let damage = |offset, reason: &str| Damage {
            file: found.segments[0].name.clone(),
            offset,
            kind: DamageKind::Bytes,
            reason: reason.into(),
        };
        found.damage = vec![damage(64, "a wrong checksum"), damage(900, "another")];
        let text = shown(&found);
        assert!(text.contains("damage\n  kept-00000002-00000001.seg at byte 64: a wrong checksum\n"), "{text}");
        assert!(text.ends_with("7 live messages, 2 damaged locations\n"), "{text}");
    }

    #[test]
    fn the_json_report_has_null_for_unknown_values() {
        let found = found();
        let json = Report { found: &found, user: User::Nobody, took: Duration::from_secs(1) }.json();
        assert_eq!(json["used_by"], Value::Null);
        assert_eq!(json["checkpoint"]["sync_point"], json!({"epoch": 3, "index": 100}));
        assert_eq!((&json["segments"][0]["frames"], &json["segments"][1]["frames"]), (&Value::Null, &json!(32)));
        assert_eq!((&json["segments"][0]["share_live"], &json["segments"][1]["live"]), (&json!(0.5), &Value::Null));
        assert_eq!(
            (&json["bytes"], &json["verified"], &json["damage"]),
            (&json!(3_148_276), &json!(false), &json!([]))
        );
    }

    #[test]
    fn sizes_have_units() {
        let table =
            [(0, "0 B"), (1023, "1023 B"), (1024, "1.0 KiB"), (1 << 20, "1.0 MiB"), (u64::MAX, "16777216.0 TiB")];
        for (bytes, expected) in table {
            assert_eq!(size(bytes), expected);
        }
    }
}
