//! The backup of a group: the backup files of its sets, unchanged but interleaved. This module does not check that the files
//! fit together.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Chain, Cursor, Read};
use std::panic::resume_unwind;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};

use bytes::{Buf, Bytes};
use serde::{Deserialize, Serialize};

use crate::Error;
use crate::blocks::{HEADER_BYTES, MAX_PAYLOAD_BYTES, Reader, Writer, header};

const FORMAT: u32 = 2;

const INDEX: u8 = 1;
const SET: u8 = 2;
const DATA: u8 = 3;
const END: u8 = 4;

/// As many as a group can have.
const MAX_SETS: usize = 256;

/// Blocks of at most 1 MiB that wait for the consumer of one set.
const WAITING_BLOCKS: usize = 2;

/// The first block, as JSON. Readers ignore unknown fields.
#[derive(Serialize, Deserialize)]
struct Index {
    sets: Vec<String>,
    #[serde(default)]
    synchronized: bool,
}

/// Encodes a group's backup. Every method returns its next bytes.
pub struct GroupWriter {
    blocks: Writer,
    /// The set of the last data.
    current: Option<String>,
}

impl GroupWriter {
    /// `sets` starts with the group's first set. For `is_synchronized`, see [`GroupReader::is_synchronized`].
    pub fn begin(sets: &[String], is_synchronized: bool) -> (Self, Bytes) {
        let (mut blocks, header) = Writer::begin_format(FORMAT);
        let index = Index { sets: sets.to_vec(), synchronized: is_synchronized };
        let index = serde_json::to_vec(&index).expect("strings are always JSON");
        let start = [header, blocks.block(INDEX, &index)].concat();
        (Self { blocks, current: None }, start.into())
    }

    /// Takes the next bytes of a set's file. The sets may alternate.
    pub fn data(&mut self, set: &str, bytes: &[u8]) -> Vec<Bytes> {
        let is_other = self.current.replace(set.to_owned()).is_none_or(|before| before != set);
        let switch = is_other.then(|| self.blocks.block(SET, set.as_bytes()));
        switch
            .into_iter()
            .chain(bytes.chunks(MAX_PAYLOAD_BYTES).map(|payload| self.blocks.block(DATA, payload)))
            .collect()
    }

    pub fn finish(mut self) -> Bytes {
        self.blocks.block(END, &[])
    }
}

/// An input, preceded by the bytes that were read to recognize it.
type Rewound<R> = Chain<Cursor<Vec<u8>>, R>;

/// A backup whose kind is known.
pub enum Backup<R> {
    /// The whole input, for [`verify`](crate::verify) or [`restore`](crate::restore), which refuse any other file.
    Cluster(Rewound<R>),
    Group(GroupReader<Rewound<R>>),
}

impl<R: Read> Backup<R> {
    /// # Errors
    /// If the input cannot be read, or starts like a group's backup and is truncated or damaged.
    pub fn open(mut input: R) -> Result<Self, Error> {
        let mut start = Vec::new();
        input.by_ref().take(HEADER_BYTES).read_to_end(&mut start).map_err(Error::Read)?;
        let is_group = start == header(FORMAT);
        let input = Read::chain(Cursor::new(start), input);
        if is_group { GroupReader::open(input).map(Self::Group) } else { Ok(Self::Cluster(input)) }
    }
}

/// Reads a group's backup from start to end.
pub struct GroupReader<R> {
    blocks: Reader<R>,
    index: Index,
}

impl<R: Read> GroupReader<R> {
    fn open(input: R) -> Result<Self, Error> {
        let mut blocks = Reader::open_format(input, FORMAT)?;
        let (INDEX, index) = blocks.next_block()? else { return Err(blocks.damaged("the list of sets is missing")) };
        let index: Index = serde_json::from_slice(&index).map_err(|error| blocks.damaged(error))?;
        let distinct = BTreeSet::from_iter(&index.sets).len();
        if !(1..=MAX_SETS).contains(&distinct) || distinct < index.sets.len() {
            return Err(blocks.damaged(format!("it lists {} sets with {distinct} names", index.sets.len())));
        }
        Ok(Self { blocks, index })
    }

    /// The group's first set comes first.
    pub fn sets(&self) -> &[String] {
        &self.index.sets
    }

    /// Whether the files end at one moment, so that no message was between two fragments.
    pub fn is_synchronized(&self) -> bool {
        self.index.synchronized
    }

    /// The number of bytes read.
    pub fn position(&self) -> u64 {
        self.blocks.position()
    }

    /// Reads the backup to its end. Each consumer gets the file of its set, on a thread of its own. Returns their results
    /// in the same order. The file of a set that is not listed is empty.
    ///
    /// # Errors
    /// If the backup is truncated or damaged, or a consumer fails.
    pub fn read_sets<'a, T: Send, F>(
        &mut self,
        consumers: impl IntoIterator<Item = (&'a str, F)>,
    ) -> Result<Vec<T>, Error>
    where
        F: FnOnce(SetFile) -> Result<T, Error> + Send,
    {
        std::thread::scope(|scope| {
            let (mut senders, mut threads) = (BTreeMap::new(), Vec::new());
            for (set, consume) in consumers {
                let (sender, parts) = sync_channel(WAITING_BLOCKS);
                let run = move || consume(SetFile { parts, current: Bytes::new() });
                threads.push(std::thread::Builder::new().spawn_scoped(scope, run).map_err(Error::Read)?);
                senders.insert(set, sender);
            }
            // Damage to the backup comes first, because a consumer sees it only as a truncated file.
            let stopped_by = self.distribute(senders)?.map(|set| set.to_owned());
            let joined = threads.into_iter().map(|thread| thread.join().unwrap_or_else(|panic| resume_unwind(panic)));
            let mut results = Vec::from_iter(joined);
            // The consumer that stopped the reading has the cause. The other files are truncated because of it.
            let is_cause =
                |result: &Result<T, Error>| !matches!(result, Ok(_) | Err(Error::Truncated { .. } | Error::NotABackup));
            if let Some(at) = results.iter().position(is_cause) {
                results.swap(0, at);
            }
            let results = results.into_iter().collect::<Result<_, _>>()?;
            stopped_by.map_or(Ok(results), |set| Err(self.blocks.damaged(format!("data follows the file of {set:?}"))))
        })
    }

    /// Sends each block to its set's consumer. Returns the set whose consumer has stopped early, if any.
    fn distribute(&mut self, senders: BTreeMap<&str, SyncSender<Bytes>>) -> Result<Option<&str>, Error> {
        let Self { blocks, index } = self;
        let (mut missing, mut current) = (BTreeSet::from_iter(&index.sets), None);
        loop {
            match (blocks.next_block()?, current) {
                ((SET, name), _) => {
                    let set = index.sets.iter().find(|set| set.as_bytes() == name);
                    let set = set.ok_or_else(|| blocks.damaged("it has the file of a set that it does not list"))?;
                    missing.remove(set);
                    current = Some(set.as_str());
                }
                ((DATA, data), Some(set)) => {
                    if senders.get(set).is_some_and(|sender| sender.send(data).is_err()) {
                        return Ok(current);
                    }
                }
                ((DATA, _), None) => return Err(blocks.damaged("it has data of no set")),
                ((END, _), _) => match missing.first() {
                    Some(set) => return Err(blocks.damaged(format!("it has no file of set {set:?}"))),
                    None => return blocks.expect_end().map(|()| None),
                },
                ((kind, _), _) => return Err(Error::Newer(format!("a block of kind [{kind}]"))),
            }
        }
    }
}

/// The bytes of one set's file.
pub struct SetFile {
    parts: Receiver<Bytes>,
    current: Bytes,
}

impl Read for SetFile {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        while self.current.is_empty() {
            let Ok(part) = self.parts.recv() else { return Ok(0) };
            self.current = part;
        }
        let count = into.len().min(self.current.len());
        self.current.copy_to_slice(&mut into[..count]);
        Ok(count)
    }
}
