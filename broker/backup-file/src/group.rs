//! The backup of a group: the backup files of its sets, unchanged, one after the other. A set can occur again, and its last
//! file counts. This module does not check that the files fit together.

use std::io::{self, Chain, Cursor, Read};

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

/// The first block, as JSON. Readers ignore unknown fields.
#[derive(Serialize, Deserialize)]
struct Index {
    sets: Vec<String>,
}

/// Encodes a group's backup. Every method returns its next bytes.
pub struct GroupWriter(Writer);

impl GroupWriter {
    /// `sets` starts with the group's first set. Their files may follow in any order.
    pub fn begin(sets: &[String]) -> (Self, Bytes) {
        let (mut writer, header) = Writer::begin_format(FORMAT);
        let index = serde_json::to_vec(&Index { sets: sets.to_vec() }).expect("strings are always JSON");
        let start = [header, writer.block(INDEX, &index)].concat();
        (Self(writer), start.into())
    }

    /// Starts the file of a set.
    pub fn set(&mut self, name: &str) -> Bytes {
        self.0.block(SET, name.as_bytes())
    }

    /// Takes the next bytes of that file.
    pub fn data(&mut self, bytes: &[u8]) -> Vec<Bytes> {
        bytes.chunks(MAX_PAYLOAD_BYTES).map(|payload| self.0.block(DATA, payload)).collect()
    }

    pub fn finish(mut self) -> Bytes {
        self.0.block(END, &[])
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
    sets: Vec<String>,
    /// The sets that have had no file yet.
    missing: Vec<String>,
    /// The next block, or what is left of it.
    block: (u8, Bytes),
    /// Why reading a set's file failed. The consumer of that file sees only an I/O error.
    failure: Option<Box<Error>>,
}

impl<R: Read> GroupReader<R> {
    fn open(input: R) -> Result<Self, Error> {
        let mut blocks = Reader::open_format(input, FORMAT)?;
        let (INDEX, index) = blocks.next_block()? else { return Err(blocks.damaged("the list of sets is missing")) };
        let Index { sets } = serde_json::from_slice(&index).map_err(|error| blocks.damaged(error))?;
        if !(1..=MAX_SETS).contains(&sets.len()) {
            return Err(blocks.damaged(format!("it lists {} sets", sets.len())));
        }
        Ok(Self { block: blocks.next_block()?, blocks, missing: sets.clone(), sets, failure: None })
    }

    /// The group's first set comes first.
    pub fn sets(&self) -> &[String] {
        &self.sets
    }

    /// The number of bytes read.
    pub fn position(&self) -> u64 {
        self.blocks.position()
    }

    /// Skips to the next file, and returns the name of its set. `None` means that the backup has ended and is complete.
    ///
    /// # Errors
    /// If the backup is truncated or damaged.
    pub fn next_set(&mut self) -> Result<Option<String>, Error> {
        while self.block.0 == DATA {
            self.block = self.blocks.next_block()?;
        }
        match (self.block.0, self.missing.first()) {
            (SET, _) => {
                let name = self.sets.iter().find(|set| set.as_bytes() == self.block.1).cloned();
                let name = name.ok_or_else(|| self.blocks.damaged("it has the file of a set that it does not list"))?;
                self.missing.retain(|set| *set != name);
                self.block = (DATA, Bytes::new());
                Ok(Some(name))
            }
            (END, None) => self.blocks.expect_end().map(|()| None),
            (END, Some(set)) => Err(self.blocks.damaged(format!("it has no file of set {set:?}"))),
            (kind, _) => Err(Error::Newer(format!("a block of kind [{kind}]"))),
        }
    }

    /// Runs `consume` on the file that [`Self::next_set`] has found.
    ///
    /// # Errors
    /// If the backup is truncated or damaged, or `consume` fails.
    pub fn read_set<T>(&mut self, consume: impl FnOnce(&mut dyn Read) -> Result<T, Error>) -> Result<T, Error> {
        let outcome = consume(&mut SetFile(self));
        self.failure.take().map_or(outcome, |error| Err(*error))
    }
}

struct SetFile<'a, R>(&'a mut GroupReader<R>);

impl<R: Read> Read for SetFile<'_, R> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let GroupReader { blocks, block, failure, .. } = &mut *self.0;
        while block.0 == DATA && block.1.is_empty() {
            *block =
                blocks.next_block().map_err(|error| io::Error::other(failure.insert(Box::new(error)).to_string()))?;
        }
        let count = if block.0 == DATA { into.len().min(block.1.len()) } else { 0 };
        block.1.copy_to_slice(&mut into[..count]);
        Ok(count)
    }
}
