//! Encodes values, and lets encoded ones be copied in unchanged.

use super::code::{ARRAY, BINARY, DESCRIBED, FALSE, LIST, MAP, NULL, STRING, SYMBOL, TRUE, UINT, ULONG, WIDE};

pub(crate) struct Writer<'a> {
    out: &'a mut Vec<u8>,
    /// The values written at this level.
    count: usize,
}

impl<'a> Writer<'a> {
    pub(crate) fn new(out: &'a mut Vec<u8>) -> Self {
        Self { out, count: 0 }
    }

    /// Appends one encoded value.
    pub(crate) fn raw(&mut self, encoded: &[u8]) -> &mut Self {
        self.out.extend_from_slice(encoded);
        self.count += 1;
        self
    }

    pub(crate) fn fixed(&mut self, code: u8, content: &[u8]) -> &mut Self {
        self.out.push(code);
        self.raw(content)
    }

    pub(crate) fn null(&mut self) -> &mut Self {
        self.raw(&[NULL])
    }

    pub(crate) fn bool(&mut self, value: bool) -> &mut Self {
        self.raw(&[if value { TRUE } else { FALSE }])
    }

    pub(crate) fn uint(&mut self, value: u32) -> &mut Self {
        self.fixed(UINT, &value.to_be_bytes())
    }

    pub(crate) fn ulong(&mut self, value: u64) -> &mut Self {
        self.fixed(ULONG, &value.to_be_bytes())
    }

    pub(crate) fn string(&mut self, value: &str) -> &mut Self {
        self.size(STRING, value.len()).raw(value.as_bytes())
    }

    pub(crate) fn symbol(&mut self, value: &str) -> &mut Self {
        self.size(SYMBOL, value.len()).raw(value.as_bytes())
    }

    pub(crate) fn binary(&mut self, value: &[u8]) -> &mut Self {
        self.size(BINARY, value.len()).raw(value)
    }

    /// Writes null for `None`.
    pub(crate) fn optional<T>(&mut self, value: Option<T>, write: impl FnOnce(&mut Self, T) -> &mut Self) -> &mut Self {
        match value {
            Some(value) => write(self, value),
            None => self.null(),
        }
    }

    /// Begins a value of variable width. Its content must follow.
    pub(crate) fn size(&mut self, code: u8, size: usize) -> &mut Self {
        match u8::try_from(size) {
            Ok(size) => self.out.extend([code, size]),
            Err(_) => self.out.extend([code | WIDE].into_iter().chain(wide(size))),
        }
        self
    }

    /// Describes the next value with one of the specification's numbers.
    pub(crate) fn describe(&mut self, number: u8) -> &mut Self {
        self.describe_raw(&[0x53, number])
    }

    pub(crate) fn describe_raw(&mut self, descriptor: &[u8]) -> &mut Self {
        self.out.push(DESCRIBED);
        self.out.extend_from_slice(descriptor);
        self
    }

    pub(crate) fn list(&mut self, fill: impl FnOnce(&mut Writer<'_>)) -> &mut Self {
        self.compound(LIST, fill)
    }

    pub(crate) fn map(&mut self, fill: impl FnOnce(&mut Writer<'_>)) -> &mut Self {
        self.compound(MAP, fill)
    }

    /// An array of strings or symbols.
    pub(crate) fn text_array<'t>(&mut self, code: u8, texts: impl IntoIterator<Item = &'t str>) -> &mut Self {
        self.compound(ARRAY, |array| {
            array.out.push(code | WIDE);
            for text in texts {
                array.out.extend(wide(text.len()));
                array.raw(text.as_bytes());
            }
        })
    }

    pub(crate) fn map_array<T>(
        &mut self,
        items: impl Iterator<Item = T>,
        fill: impl Fn(&mut Writer<'_>, T),
    ) -> &mut Self {
        self.compound(ARRAY, |array| {
            array.out.push(MAP | WIDE);
            items.for_each(|item| _ = array.counted(|map| fill(map, item)));
        })
    }

    pub(crate) fn compound(&mut self, code: u8, fill: impl FnOnce(&mut Writer<'_>)) -> &mut Self {
        self.out.push(code | WIDE);
        self.counted(fill)
    }

    fn counted(&mut self, fill: impl FnOnce(&mut Writer<'_>)) -> &mut Self {
        let start = self.out.len();
        self.raw(&[0; 8]);
        let mut inner = Writer::new(self.out);
        fill(&mut inner);
        let head = [wide(inner.out.len() - start - 4), wide(inner.count)];
        self.out[start..start + 8].copy_from_slice(head.as_flattened());
        self
    }
}

fn wide(size: usize) -> [u8; 4] {
    u32::try_from(size).unwrap_or(u32::MAX).to_be_bytes()
}
