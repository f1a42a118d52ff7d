//! `LIKE` patterns. Matching never returns to an earlier `%`.

/// The parts between the `%` signs. There is at least one.
#[derive(Debug)]
pub(crate) struct Pattern(Vec<Part>);

/// The texts between the `_` signs. There is at least one.
#[derive(Debug)]
struct Part(Vec<String>);

impl Pattern {
    /// `None` if the pattern ends in its escape character.
    pub(crate) fn parse(text: &str, escape: Option<char>) -> Option<Self> {
        let (mut parts, mut characters) = (vec![Part(vec![String::new()])], text.chars());
        while let Some(character) = characters.next() {
            let Part(texts) = parts.last_mut()?;
            match character {
                _ if Some(character) == escape => texts.last_mut()?.push(characters.next()?),
                '%' => parts.push(Part(vec![String::new()])),
                '_' => texts.push(String::new()),
                _ => texts.last_mut()?.push(character),
            }
        }
        parts.iter_mut().for_each(|part| part.0.shrink_to_fit());
        parts.shrink_to_fit();
        Some(Self(parts))
    }

    /// How often a search may visit each character of a value. Parts at either end need no search.
    pub(crate) fn passes(&self) -> usize {
        let middle = self.0.get(1..self.0.len() - 1).unwrap_or_default();
        middle.iter().map(|part| if part.0.len() == 1 { 1 } else { part.characters() }).max().unwrap_or(0)
    }

    pub(crate) fn matches(&self, text: &str) -> bool {
        let [first, middle @ .., last] = &self.0[..] else { return self.0[0].strip_from_start(text) == Some("") };
        let rest = first.strip_from_start(text).and_then(|rest| last.strip_from_end(rest));
        rest.and_then(|rest| middle.iter().try_fold(rest, |rest, part| part.find(rest))).is_some()
    }
}

impl Part {
    fn characters(&self) -> usize {
        self.0.iter().map(|text| text.chars().count() + 1).sum::<usize>() - 1
    }

    fn strip_from_start<'a>(&self, text: &'a str) -> Option<&'a str> {
        let (first, others) = self.0.split_first()?;
        others.iter().try_fold(text.strip_prefix(first)?, |rest, next| rest.strip_prefix(|_| true)?.strip_prefix(next))
    }

    fn strip_from_end<'a>(&self, text: &'a str) -> Option<&'a str> {
        let (last, others) = self.0.split_last()?;
        others.iter().try_rfold(text.strip_suffix(last)?, |rest, next| rest.strip_suffix(|_| true)?.strip_suffix(next))
    }

    /// Returns the text after the first match.
    fn find<'a>(&self, text: &'a str) -> Option<&'a str> {
        match &self.0[..] {
            [literal] => text.split_once(literal).map(|(_, rest)| rest),
            _ => text.char_indices().find_map(|(start, _)| self.strip_from_start(&text[start..])),
        }
    }
}
