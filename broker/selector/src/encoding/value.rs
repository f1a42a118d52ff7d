//! Reads encoded values in place. Nothing here allocates, and the work is linear in the input for each level of nesting.

use super::MAX_DEPTH;
use super::code::{
    ARRAY, BINARY, DESCRIBED, FALSE, LIST, LIST0, MAP, NULL, STRING, SYMBOL, TRUE, UBYTE, UINT, ULONG, WIDE,
};

#[derive(Clone, Copy, Debug)]
pub struct Value<'a> {
    pub code: u8,
    /// The bytes after the format code and the size.
    pub content: &'a [u8],
    /// The whole encoding. An element of an array lacks its format code.
    pub raw: &'a [u8],
}

/// The elements of a list or an array, or the alternating keys and values of a map. It ends early at a malformed one.
#[derive(Clone, Default)]
pub struct Items<'a> {
    rest: &'a [u8],
    left: usize,
    /// The format code of an array's elements.
    shared_code: Option<u8>,
}

impl<'a> Value<'a> {
    pub const NULL: Self = Self { code: NULL, content: &[], raw: &[NULL] };

    /// Takes one value from the front of `input`. The inside of a compound value is not checked.
    #[inline]
    pub fn take(input: &mut &'a [u8]) -> Option<Self> {
        let (start, code) = (*input, *input.first()?);
        let primitive = take_constructor(input)?;
        let content = take_content(primitive, input)?;
        let raw = &start[..start.len() - input.len()];
        Some(Self { code, content: if code == DESCRIBED { &raw[1..] } else { content }, raw })
    }

    /// The format code, without [`WIDE`].
    #[inline]
    pub fn kind(self) -> u8 {
        if self.code >= BINARY { self.code & !WIDE } else { self.code }
    }

    /// Whether all sizes and counts agree, text is UTF-8, and the nesting is within [`MAX_DEPTH`].
    #[inline]
    pub fn is_valid(self) -> bool {
        self.is_valid_within(MAX_DEPTH)
    }

    /// The descriptor and the value.
    #[inline]
    pub fn described(self) -> Option<(Self, Self)> {
        let mut content = Some(self.content).filter(|_| self.code == DESCRIBED)?;
        Self::take(&mut content).zip(Self::take(&mut content))
    }

    /// Empty unless this is a list, a map or an array.
    #[inline]
    pub fn items(self) -> Items<'a> {
        self.try_items().unwrap_or_default()
    }

    /// The first fields of a list, with null for those that are omitted.
    #[inline]
    pub fn fields<const N: usize>(self) -> [Self; N] {
        let mut items = self.items();
        std::array::from_fn(|_| items.next().unwrap_or(Self::NULL))
    }

    #[inline]
    pub fn entries(self) -> impl Iterator<Item = (Self, Self)> {
        let mut items = if self.kind() == MAP { self.items() } else { Items::default() };
        std::iter::from_fn(move || items.next().zip(items.next()))
    }

    /// A map's value under a string or symbol, or null.
    #[inline]
    pub fn get(self, name: &str) -> Self {
        self.entries().find(|(key, _)| key.as_text() == Some(name)).map_or(Self::NULL, |(_, value)| value)
    }

    #[inline]
    pub fn is_list(self) -> bool {
        matches!(self.kind(), LIST | LIST0)
    }

    #[inline]
    pub fn as_bool(self) -> Option<bool> {
        match self.code {
            TRUE => Some(true),
            FALSE => Some(false),
            0x56 => Some(self.content != [0]),
            _ => None,
        }
    }

    #[inline]
    pub fn as_unsigned(self) -> Option<u64> {
        matches!(self.code, 0x43 | 0x44 | UBYTE | 0x52 | 0x53 | 0x60 | UINT | ULONG).then(|| big_endian(self.content))
    }

    /// A string or a symbol.
    #[inline]
    pub fn as_text(self) -> Option<&'a str> {
        matches!(self.kind(), STRING | SYMBOL).then(|| str::from_utf8(self.content).ok())?
    }

    #[inline]
    pub fn as_binary(self) -> Option<&'a [u8]> {
        (self.kind() == BINARY).then_some(self.content)
    }

    #[inline]
    fn try_items(self) -> Option<Items<'a>> {
        let mut rest = Some(self.content).filter(|_| matches!(self.kind(), LIST | MAP | ARRAY))?;
        let left = take_size(self.code, &mut rest)?;
        // Some encoders leave out the constructor of an empty array.
        let has_constructor = self.kind() == ARRAY && (left > 0 || !rest.is_empty());
        let shared_code = if has_constructor { Some(take_constructor(&mut rest)?) } else { None };
        // Elements without content would otherwise let a few bytes stand for billions of values.
        (left <= self.raw.len()).then_some(Items { rest, left, shared_code })
    }

    fn is_valid_within(self, depth: usize) -> bool {
        match self.kind() {
            DESCRIBED | LIST | MAP | ARRAY if depth == 0 => false,
            DESCRIBED => self
                .described()
                .is_some_and(|(descriptor, value)| descriptor.is_valid_within(0) && value.is_valid_within(depth - 1)),
            LIST | MAP | ARRAY => self.try_items().is_some_and(|mut items| {
                (self.kind() != MAP || items.left % 2 == 0)
                    && items.all(|item| item.is_valid_within(depth - 1))
                    && items.left == 0
                    && items.rest.is_empty()
            }),
            STRING | SYMBOL => self.as_text().is_some(),
            _ => true,
        }
    }
}

impl<'a> Iterator for Items<'a> {
    type Item = Value<'a>;

    #[inline]
    fn next(&mut self) -> Option<Value<'a>> {
        let (left, start) = (self.left.checked_sub(1)?, self.rest);
        let item = match self.shared_code {
            None => Value::take(&mut self.rest)?,
            Some(code) => {
                let content = take_content(code, &mut self.rest)?;
                Value { code, content, raw: &start[..start.len() - self.rest.len()] }
            }
        };
        self.left = left;
        Some(item)
    }
}

/// Skips any descriptors, and returns the format code after them.
#[inline]
fn take_constructor(input: &mut &[u8]) -> Option<u8> {
    for _ in 0..=MAX_DEPTH {
        match *input.split_off_first()? {
            DESCRIBED => take_content(*input.split_off_first()?, input)?,
            code => return Some(code),
        };
    }
    None
}

#[inline]
fn take_content<'a>(code: u8, input: &mut &'a [u8]) -> Option<&'a [u8]> {
    let size = match code {
        0x40..=0x45 => 0,
        0x50..=0x56 => 1,
        0x60 | 0x61 => 2,
        0x70..=0x74 => 4,
        0x80..=0x84 => 8,
        0x94 | 0x98 => 16,
        _ if matches!(code & !WIDE, BINARY | STRING | SYMBOL | LIST | MAP | ARRAY) => take_size(code, input)?,
        _ => return None,
    };
    input.split_off(..size)
}

#[inline]
fn take_size(code: u8, input: &mut &[u8]) -> Option<usize> {
    usize::try_from(big_endian(input.split_off(..if code & WIDE == 0 { 1 } else { 4 })?)).ok()
}

#[inline]
fn big_endian(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0, |number, byte| number << 8 | u64::from(*byte))
}
