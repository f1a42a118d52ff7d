//! The `store` file: the store's identity and persistent state, as a few lines of text with a checksum. It is replaced
//! atomically. It is written only after its generation's first segment exists, so a store without a segment is damaged.

use std::io::IoSlice;

use understudy_record::version::ClusterVersion;
use understudy_record::{Epoch, Index, LogId, ProcessId, StoreId};

use crate::error::{Failure, OpenError};
use crate::storage::read_full;
use crate::{Storage, StorageFile};

pub(crate) const STORE_NAME: &str = "store";
pub(crate) const STORE_DRAFT_NAME: &str = "store.new";

const FORMAT: u32 = 1;
const TITLE: &str = "understudy store";

/// The most bytes read from the file. Its lines always fit.
const MAX_BYTES: usize = 4096;

/// The reason why a store's log cannot be trusted. A full resync clears it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Flaw {
    /// A record or message cannot be read back.
    Unreadable,
    /// The replica's state diverged from the primary's, as this record revealed. Its checkpoint may be wrong too.
    Inconsistent(Index),
}

/// The state of a store that holds a copy of another cluster's log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StandbyState {
    /// It follows its source, and must not take part in elections (rule 10).
    Following,
    /// It was promoted, or restored from a backup file. The next process gives the log a new identity.
    Promoted,
}

impl StandbyState {
    /// Reads the state without opening the log. `None` for the store of an ordinary replica.
    ///
    /// # Errors
    /// If the `store` file is missing or damaged.
    pub fn read(storage: &dyn Storage) -> Result<Option<Self>, OpenError> {
        StoreMeta::read(storage).map(|meta| meta.standby)
    }
}

/// The patterns that select the queues whose messages a standby copies. An empty pattern matches every name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StandbyFilter {
    queues: String,
    vhosts: String,
}

impl StandbyFilter {
    /// Small enough that both patterns fit into the `store` file.
    pub const MAX_PATTERN_BYTES: usize = 1024;

    /// `None` if a pattern is too long or has a control character, and so cannot be stored as a line.
    pub fn new(queues: &str, vhosts: &str) -> Option<Self> {
        let fits = |pattern: &str| pattern.len() <= Self::MAX_PATTERN_BYTES && !pattern.contains(char::is_control);
        (fits(queues) && fits(vhosts)).then(|| Self { queues: queues.into(), vhosts: vhosts.into() })
    }

    pub fn queues(&self) -> &str {
        &self.queues
    }

    pub fn vhosts(&self) -> &str {
        &self.vhosts
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct StoreMeta {
    pub(crate) id: StoreId,
    /// The highest known epoch. The replica refuses primaries of lower epochs (rule 2).
    pub(crate) epoch: Epoch,
    pub(crate) generation: u32,
    pub(crate) flaw: Option<Flaw>,
    /// The highest known cluster version. The log may hold records that need it.
    pub(crate) version: ClusterVersion,
    /// `None` until a primary assigns one. Older builds ignore this line, and drop it when they rewrite the file.
    pub(crate) log_id: Option<LogId>,
    /// Older builds ignore and drop these lines too.
    pub(crate) stopped: Stopped,
    pub(crate) standby: Option<StandbyState>,
    pub(crate) standby_filter: Option<StandbyFilter>,
}

/// Processes that stopped gracefully, oldest first (rule 8). There are several if some stopped before their Lease
/// update was answered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Stopped([Option<ProcessId>; 16]);

impl Stopped {
    pub(crate) const NONE: Self = Self([None; 16]);

    /// Adds a process. If the list is full, replaces the newest entry, because the Lease most likely names the oldest.
    pub(crate) fn with(mut self, process: ProcessId) -> Self {
        self.0[self.iter().count().min(self.0.len() - 1)] = Some(process);
        self
    }

    pub(crate) fn iter(self) -> impl Iterator<Item = ProcessId> {
        self.0.into_iter().flatten()
    }
}

impl StoreMeta {
    fn encode(&self) -> String {
        let Self { id, epoch, generation, flaw, version, log_id, stopped, standby, standby_filter } = self;
        // `inconsistent-at` is written only when needed. A build that does not know it still sees `damaged yes`.
        let damaged = match flaw {
            None => "no".to_owned(),
            Some(Flaw::Unreadable) => "yes".to_owned(),
            Some(Flaw::Inconsistent(at)) => format!("yes\ninconsistent-at {at}"),
        };
        let log_id = log_id.map(|log_id| format!("log {log_id}\n")).unwrap_or_default();
        let stopped: String = stopped.iter().map(|process| format!("stopped {process}\n")).collect();
        let standby = match standby {
            None => "",
            Some(StandbyState::Following) => "standby following\n",
            Some(StandbyState::Promoted) => "standby promoted\n",
        };
        let filter = match standby_filter {
            Some(StandbyFilter { queues, vhosts }) => format!("replica-queues {queues}\nreplica-vhosts {vhosts}\n"),
            None => String::new(),
        };
        let lines = format!(
            "{TITLE}\nformat {FORMAT}\nid {id}\nepoch {epoch}\ngeneration {generation}\ndamaged {damaged}\nversion {version}\n{log_id}{stopped}{standby}{filter}"
        );
        format!("{lines}checksum {:08x}\n", crc32c::crc32c(lines.as_bytes()))
    }

    /// Replaces the file by write, sync and rename. Durable on return.
    pub(crate) fn write(&self, storage: &dyn Storage) -> Result<(), Failure> {
        let failed = |action| Failure::of(storage, action, STORE_NAME);
        let file = storage.create(STORE_DRAFT_NAME).map_err(failed("create"))?;
        file.append(&mut [IoSlice::new(self.encode().as_bytes())]).map_err(failed("write"))?;
        file.sync_data().map_err(failed("sync"))?;
        storage.rename(STORE_DRAFT_NAME, STORE_NAME).map_err(failed("replace"))?;
        storage.sync_dir().map_err(failed("sync the directory of"))
    }

    pub(crate) fn read(storage: &dyn Storage) -> Result<Self, OpenError> {
        let file = storage.open(STORE_NAME).map_err(Failure::of(storage, "open", STORE_NAME))?;
        let bytes = read_some(&*file).map_err(Failure::of(storage, "read", STORE_NAME))?;
        decode(&bytes).map_err(|error| match error {
            DecodeError::Newer(found) => {
                OpenError::Newer { place: storage.place(), name: STORE_NAME.to_owned(), found, known: FORMAT }
            }
            DecodeError::Bad(reason) => OpenError::MetaDamaged {
                place: storage.place(),
                name: STORE_NAME.to_owned(),
                reason: reason.to_owned(),
            },
        })
    }
}

pub(crate) fn is_valid(file: &dyn StorageFile) -> bool {
    read_some(file).is_ok_and(|bytes| decode(&bytes).is_ok())
}

fn read_some(file: &dyn StorageFile) -> std::io::Result<Vec<u8>> {
    let mut bytes = vec![0; MAX_BYTES];
    let filled = read_full(file, &mut bytes, 0)?;
    bytes.truncate(filled);
    Ok(bytes)
}

#[derive(Debug, PartialEq, Eq)]
enum DecodeError {
    Newer(u32),
    Bad(&'static str),
}

fn decode(bytes: &[u8]) -> Result<StoreMeta, DecodeError> {
    let text = std::str::from_utf8(bytes).map_err(|_| DecodeError::Bad("it is not text"))?;
    let body = text.strip_suffix('\n').and_then(|text| text.rsplit_once('\n'));
    let (lines, checksum) = body.ok_or(DecodeError::Bad("it has no checksum line"))?;
    let crc = crc32c::crc32c(&bytes[..=lines.len()]);
    if checksum != format!("checksum {crc:08x}") {
        return Err(DecodeError::Bad("checksum mismatch"));
    }
    let mut lines = lines.lines();
    if lines.next() != Some(TITLE) {
        return Err(DecodeError::Bad("its first line is not `understudy store`"));
    }
    let mut field = |name: &'static str| {
        let line = lines.next().and_then(|line| line.strip_prefix(name)?.strip_prefix(' '));
        line.ok_or(DecodeError::Bad("a line is missing"))
    };
    let bad = DecodeError::Bad("a line has an invalid value");
    match field("format")?.parse() {
        Ok(FORMAT) => {}
        Ok(newer) => return Err(DecodeError::Newer(newer)),
        Err(_) => return Err(bad),
    }
    let parsed = (field("id")?.parse(), field("epoch")?.parse(), field("generation")?.parse());
    let damaged = field("damaged")?;
    // The remaining lines are optional.
    let rest: Vec<&str> = lines.collect();
    let optional = |name: &str| rest.iter().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
    let inconsistent_at = optional("inconsistent-at").map(str::parse).transpose();
    let flaw = match (damaged, inconsistent_at) {
        ("no", Ok(None)) => None,
        ("yes", Ok(None)) => Some(Flaw::Unreadable),
        ("yes", Ok(Some(at))) => Some(Flaw::Inconsistent(at)),
        _ => return Err(bad),
    };
    let version = match optional("version").map(str::parse) {
        Some(Ok(number)) => ClusterVersion(number),
        Some(Err(_)) => return Err(bad),
        None => ClusterVersion::FIRST, // the file predates cluster versions
    };
    let Ok(log_id) = optional("log").map(str::parse).transpose() else { return Err(bad) };
    let mut processes = rest.iter().filter_map(|line| line.strip_prefix("stopped "));
    let Ok(stopped) = processes.try_fold(Stopped::NONE, |all, text| text.parse().map(|process| all.with(process)))
    else {
        return Err(bad);
    };
    let standby = match optional("standby") {
        None => None,
        Some("following") => Some(StandbyState::Following),
        Some("promoted") => Some(StandbyState::Promoted),
        Some(_) => return Err(bad),
    };
    let standby_filter = match (optional("replica-queues"), optional("replica-vhosts")) {
        (Some(queues), Some(vhosts)) => Some(StandbyFilter { queues: queues.into(), vhosts: vhosts.into() }),
        (None, None) => None,
        _ => return Err(bad),
    };
    match parsed {
        (Ok(id), Ok(epoch), Ok(generation)) => {
            Ok(StoreMeta { id, epoch, generation, flaw, version, log_id, stopped, standby, standby_filter })
        }
        _ => Err(bad),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const META: StoreMeta = StoreMeta {
        id: StoreId(0xfeed),
        epoch: Epoch(12),
        generation: 3,
        flaw: None,
        version: ClusterVersion(2),
        log_id: None,
        stopped: Stopped::NONE,
        standby: None,
        standby_filter: None,
    };

    #[test]
    fn the_file_is_text_for_people() {
        expect_test::expect![[r#"
            understudy store
            format 1
            id 0000000000000000000000000000feed
            epoch 12
            generation 3
            damaged no
            version 2
            checksum 7e9b83bf
        "#]]
        .assert_eq(&META.encode());
        assert_eq!(decode(META.encode().as_bytes()), Ok(META));
        for flaw in [Flaw::Unreadable, Flaw::Inconsistent(Index(77))] {
            let flawed = StoreMeta { flaw: Some(flaw), ..META };
            assert_eq!(decode(flawed.encode().as_bytes()), Ok(flawed));
        }
        let flawed = StoreMeta { flaw: Some(Flaw::Inconsistent(Index(77))), ..META }.encode();
        assert!(flawed.contains("\ndamaged yes\ninconsistent-at 77\nversion 2\nchecksum "), "{flawed}");
    }

    #[test]
    fn the_log_id_is_an_optional_last_line() {
        let identified = StoreMeta { log_id: Some(LogId(0xabc)), ..META };
        let text = identified.encode();
        assert!(text.contains("\nversion 2\nlog 00000000000000000000000000000abc\nchecksum "), "{text}");
        assert_eq!(decode(text.as_bytes()), Ok(identified));
    }

    #[test]
    fn the_standby_state_is_an_optional_line() {
        for (state, word) in [(StandbyState::Following, "following"), (StandbyState::Promoted, "promoted")] {
            let meta = StoreMeta { standby: Some(state), ..META };
            assert!(meta.encode().contains(&format!("\nstandby {word}\nchecksum ")), "{}", meta.encode());
            assert_eq!(decode(meta.encode().as_bytes()), Ok(meta));
        }
    }

    #[test]
    fn every_accepted_filter_is_read_back() {
        let longest = "x".repeat(StandbyFilter::MAX_PATTERN_BYTES);
        let stopped = (1..=20).map(ProcessId).fold(Stopped::NONE, Stopped::with);
        for (queues, vhosts) in [("^orders\\. ", ""), ("", " é"), (&longest, &longest)] {
            let standby_filter = Some(StandbyFilter::new(queues, vhosts).expect("it is accepted"));
            let meta = StoreMeta { standby_filter, stopped, log_id: Some(LogId(1)), ..META };
            assert!(meta.encode().len() < MAX_BYTES);
            assert_eq!(decode(meta.encode().as_bytes()), Ok(meta));
        }
        assert_eq!([StandbyFilter::new("a\nb", ""), StandbyFilter::new("", &format!("{longest}x"))], [None, None]);
    }

    #[test]
    fn the_first_stopped_processes_and_the_last_one_are_kept() {
        let meta = StoreMeta { stopped: (1..=20).map(ProcessId).fold(Stopped::NONE, Stopped::with), ..META };
        assert!(meta.stopped.iter().eq((1..=15).chain([20]).map(ProcessId)));
        assert!(meta.encode().contains("\nversion 2\nstopped 0000000000000001\n"), "{}", meta.encode());
        assert_eq!(decode(meta.encode().as_bytes()), Ok(meta));
    }

    #[test]
    fn every_cut_and_every_flipped_bit_is_noticed() {
        let whole = META.encode().into_bytes();
        for len in 0..whole.len() {
            assert!(decode(&whole[..len]).is_err(), "cut to {len} bytes");
        }
        for bit in 0..whole.len() * 8 {
            let mut flipped = whole.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            assert!(decode(&flipped).is_err(), "bit {bit}");
        }
    }

    #[test]
    fn a_store_of_before_there_were_versions_is_of_the_first() {
        let lines = format!("{TITLE}\nformat 1\nid {:032x}\nepoch 12\ngeneration 3\ndamaged no\n", 0xfeed);
        let text = format!("{lines}checksum {:08x}\n", crc32c::crc32c(lines.as_bytes()));
        assert_eq!(decode(text.as_bytes()), Ok(StoreMeta { version: ClusterVersion::FIRST, ..META }));
    }

    #[test]
    fn a_newer_format_is_named_as_such() {
        let lines = format!("{TITLE}\nformat 2\nid x\n");
        let text = format!("{lines}checksum {:08x}\n", crc32c::crc32c(lines.as_bytes()));
        assert_eq!(decode(text.as_bytes()), Err(DecodeError::Newer(2)));
    }
}
