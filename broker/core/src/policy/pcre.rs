//! Translates the PCRE spellings that RabbitMQ's users write into the syntax that is stored.
//!
//! Every release reads a stored pattern in the syntax of the `regex` and `fancy-regex` crates, so replicas of different
//! releases agree on what it matches. A pattern that has to be translated ends in a comment with the text as it was written,
//! and administrators are shown that text.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;

/// Followed by the written text in Base64.
const WRITTEN_AS: &str = "(?x)#pcre=";

/// Ends the written form of a pattern that an earlier release stored, if it would mean something else in PCRE.
const NOT_PCRE: &str = "(?x)#rust";

/// Matches everywhere, and selects the backtracking engine.
const EMPTY_LOOK_AHEAD: &str = "(?=)";

/// What a pattern is matched against.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PatternKind {
    /// The names of queues and exchanges.
    Name,
    /// Routing keys. `{username}` and `{vhost}` are placeholders.
    Topic,
}

impl PatternKind {
    /// The pattern to store for this text. Most patterns are unchanged, and so are invalid ones.
    pub fn to_stored(self, written: &str) -> String {
        if let Some(stored) = written.strip_suffix(NOT_PCRE) {
            return stored.to_owned();
        }
        if self.original(written).is_some() {
            return written.to_owned();
        }
        self.translate_with_comment(written)
    }

    /// The text to show for a stored pattern. [`Self::to_stored`] turns it into the same pattern again.
    pub fn to_written(self, stored: &str) -> String {
        match self.original(stored) {
            Some(written) => written,
            None if self.to_stored(stored) == stored => stored.to_owned(),
            None => format!("{stored}{NOT_PCRE}"),
        }
    }

    /// A comment counts only if it is true, so that a pattern cannot pose as another.
    fn original(self, stored: &str) -> Option<String> {
        let written = commented_text(stored)?;
        (self.translate_with_comment(&written) == stored).then_some(written)
    }

    fn translate_with_comment(self, written: &str) -> String {
        match (Translator { rest: written, kind: self, out: String::new(), backtracks: false, extended: Vec::new() })
            .run()
        {
            Some(stored) if stored != written => format!("{stored}{WRITTEN_AS}{}", URL_SAFE_NO_PAD.encode(written)),
            _ => written.to_owned(),
        }
    }
}

/// The written text that a stored pattern claims to have. For error messages.
pub(crate) fn commented_text(stored: &str) -> Option<String> {
    String::from_utf8(URL_SAFE_NO_PAD.decode(stored.rsplit_once(WRITTEN_AS)?.1).ok()?).ok()
}

/// The stored pattern without the comment that holds its written text.
pub(super) fn without_comment(stored: &str) -> &str {
    let is_base64 = |text: &str| text.bytes().all(|it| it.is_ascii_alphanumeric() || b"-_".contains(&it));
    stored.rsplit_once(WRITTEN_AS).filter(|(_, comment)| is_base64(comment)).map_or(stored, |(pattern, _)| pattern)
}

struct Translator<'a> {
    rest: &'a str,
    kind: PatternKind,
    out: String,
    /// The pattern has syntax that the linear engine would refuse or misread.
    backtracks: bool,
    /// For each open group, whether the flag `x` is set. A setting outside all groups comes first.
    extended: Vec<bool>,
}

/// A member of a bracketed class.
#[derive(PartialEq, Eq)]
enum Member {
    Character(String),
    /// Such as `\w`. It cannot be one end of a range.
    Set(String),
    Dash,
}

impl<'a> Translator<'a> {
    /// `None` if the pattern ends inside an escape, a comment or a class.
    fn run(mut self) -> Option<String> {
        while let Some(character) = self.next() {
            let piece = match character {
                '\\' if self.skip("Q") => self.until(r"\E").chars().map(|it| self.literal(it)).collect(),
                '\\' => self.escape(false)?.into_text(),
                '[' if self.skip("[:<:]]") => r"\b{start}".to_owned(),
                '[' if self.skip("[:>:]]") => r"\b{end}".to_owned(),
                '[' => self.class()?,
                '#' if self.is_extended() => {
                    let comment = self.take(self.rest.find('\n').unwrap_or(self.rest.len()));
                    format!("#{comment}")
                }
                '(' if self.skip("?#") => {
                    self.rest = self.rest.split_once(')')?.1;
                    continue;
                }
                '(' => self.group(),
                ')' => {
                    self.extended.pop();
                    ")".to_owned()
                }
                '{' => self.brace(),
                '*' | '+' | '?' => {
                    self.backtracks |= self.rest.starts_with('+');
                    character.into()
                }
                _ => character.into(),
            };
            self.out.push_str(&piece);
        }
        if self.backtracks && !self.out.trim_start_matches('^').starts_with(EMPTY_LOOK_AHEAD) {
            self.out.insert_str(usize::from(self.out.starts_with('^')), EMPTY_LOOK_AHEAD);
        }
        Some(self.out)
    }

    /// After `(`.
    fn group(&mut self) -> String {
        let is_extended = self.is_extended();
        if !self.skip("?") {
            self.extended.push(is_extended);
            return "(".to_owned();
        }
        self.backtracks |= self.rest.starts_with('>') || self.rest.starts_with("P=");
        let flags = self.take(self.rest.bytes().take_while(|it| it.is_ascii_alphabetic() || *it == b'-').count());
        let (set, cleared) = flags.split_once('-').unwrap_or((flags, ""));
        let is_extended = (is_extended || set.contains('x')) && !cleared.contains('x');
        if self.skip(")") {
            self.extended.pop();
            self.extended.push(is_extended);
            return format!("(?{flags})");
        }
        self.extended.push(is_extended);
        if self.skip("'") { format!("(?<{}>", self.until("'")) } else { format!("(?{flags}") }
    }

    fn is_extended(&self) -> bool {
        self.extended.last() == Some(&true)
    }

    fn literal(&self, character: char) -> String {
        match character.is_whitespace() && character.is_ascii() && self.is_extended() {
            true => format!(r"\x{:02X}", u32::from(character)),
            false => regex::escape(&character.to_string()),
        }
    }

    /// The number of octal digits that follow, up to `limit`.
    fn octal_digits(&self, limit: usize) -> usize {
        self.rest.bytes().take(limit).take_while(|it| (b'0'..=b'7').contains(it)).count()
    }

    /// In PCRE, a brace that begins no repetition stands for itself.
    fn brace(&mut self) -> String {
        let inside = self.rest.split_once('}').map_or("", |(inside, _)| inside);
        let (least, most) = inside.split_once(',').unwrap_or((inside, ""));
        let is_count = !least.is_empty() && least.bytes().chain(most.bytes()).all(|it| it.is_ascii_digit());
        let is_placeholder = self.kind == PatternKind::Topic && matches!(inside, "username" | "vhost");
        if !is_count && !is_placeholder {
            return r"\{".to_owned();
        }
        let kept = format!("{{{}", self.take(inside.len() + 1));
        self.backtracks |= is_count && self.rest.starts_with('+');
        kept
    }

    /// After a backslash.
    fn escape(&mut self, in_class: bool) -> Option<Member> {
        let byte = |code: u32| Member::Character(format!(r"\x{code:02X}"));
        let set = |text: &str| Member::Set(text.to_owned());
        let character = self.next()?;
        let is_boundary = character == 'b' && (self.rest.starts_with("{start") || self.rest.starts_with("{end"));
        Some(match character {
            '<' | '>' => Member::Character(character.into()),
            _ if !character.is_ascii() => Member::Character(character.into()),
            'b' if in_class => byte(8),
            'e' => byte(0x1B),
            'c' => byte(u32::from(self.next().filter(char::is_ascii)?.to_ascii_uppercase()) ^ 0x40),
            // Outside a class, a shorter number is a back-reference.
            '0'..='3' if character == '0' || in_class || self.octal_digits(2) == 2 => self.octal(character, 2),
            '4'..='7' if in_class => self.octal(character, 1),
            'g' if self.rest.trim_start_matches(['{', '-']).starts_with(|it: char| it.is_ascii_digit()) => {
                self.backtracks = true;
                let length = self.rest.bytes().take_while(|it| it.is_ascii_digit() || *it == b'-').count();
                let group = if self.skip("{") { self.until("}") } else { self.take(length) };
                set(&format!(r"\k<{group}>"))
            }
            'v' if in_class => set(r"\n\x0B\f\r"),
            'v' => set(r"[\n\x0B\f\r]"),
            'V' => set(r"[^\n\x0B\f\r]"),
            'R' if !in_class => set(r"(?:\r\n|[\n\x0B\f\r])"),
            'E' => set(""),
            'h' if in_class => set(r"\x20\t"),
            'h' => set(r"[\x20\t]"),
            'H' => set(r"[^\x20\t]"),
            'N' if !in_class => set(r"[^\n]"),
            'Z' if !in_class => set(r"(?:\n?\z)"),
            'd' | 'D' | 's' | 'S' | 'w' | 'W' => Member::Set(format!(r"\{character}")),
            _ => {
                self.backtracks |= matches!(character, 'k' | 'K' | 'G');
                let argument = match self.rest.find('}') {
                    Some(end) if self.rest.starts_with('{') && (is_boundary || "gkpPuUx".contains(character)) => {
                        end + 1
                    }
                    _ if character == 'x' => self.rest.bytes().take(2).take_while(u8::is_ascii_hexdigit).count(),
                    _ => 0,
                };
                Member::Character(format!(r"\{character}{}", self.take(argument)))
            }
        })
    }

    /// After the first digit of an octal escape, which at most `more` digits follow.
    fn octal(&mut self, first: char, more: usize) -> Member {
        let digits = format!("{first}{}", self.take(self.octal_digits(more)));
        Member::Character(format!(r"\x{:02X}", u32::from_str_radix(&digits, 8).unwrap_or(0)))
    }

    /// After `[`. PCRE has no nested classes and no set operations, and a dash that forms no range stands for itself.
    fn class(&mut self) -> Option<String> {
        let mut out = String::from(if self.skip("^") { "[^" } else { "[" });
        let members = self.members()?;
        let (mut rest, mut may_be_plain) = (&members[..], true);
        while let [first, tail @ ..] = rest {
            if let [Member::Dash, last @ (Member::Character(_) | Member::Dash), after @ ..] = tail
                && !matches!(first, Member::Set(_))
            {
                out.extend([first.text(), "-", last.text()]);
                (rest, may_be_plain) = (after, last != &Member::Dash);
                continue;
            }
            let is_plain = match tail.first() {
                None => !out.ends_with('-'),
                Some(next) => may_be_plain && *next != Member::Dash,
            };
            out.push_str(if *first == Member::Dash && is_plain { "-" } else { first.text() });
            (rest, may_be_plain) = (tail, false);
        }
        Some(out + "]")
    }

    fn members(&mut self) -> Option<Vec<Member>> {
        let mut members = Vec::new();
        loop {
            let named = self.rest.strip_prefix("[:").and_then(|rest| rest.split_once(":]")).map(|(name, _)| name);
            if let Some(name) = named.filter(|name| name.bytes().all(|it| it.is_ascii_lowercase() || it == b'^')) {
                members.push(Member::Set(self.take(name.len() + 4).to_owned()));
                continue;
            }
            match self.next()? {
                ']' if !members.is_empty() => return Some(members),
                '\\' if self.skip("Q") => {
                    members.extend(self.until(r"\E").chars().map(|it| Member::Character(self.literal(it))));
                }
                '\\' => members.push(self.escape(true)?),
                '-' => members.push(Member::Dash),
                '[' => members.push(Member::Character(r"\[".to_owned())),
                doubled @ ('&' | '~') if self.rest.starts_with(doubled) => {
                    members.push(Member::Character(format!(r"\x{:02X}", u32::from(doubled))));
                }
                character if self.is_extended() && (character == '#' || character.is_whitespace()) => {
                    members.push(Member::Character(self.literal(character)));
                }
                character => members.push(Member::Character(character.into())),
            }
        }
    }

    fn next(&mut self) -> Option<char> {
        let character = self.rest.chars().next()?;
        self.take(character.len_utf8());
        Some(character)
    }

    fn skip(&mut self, prefix: &str) -> bool {
        self.rest.strip_prefix(prefix).map(|rest| self.rest = rest).is_some()
    }

    fn take(&mut self, bytes: usize) -> &'a str {
        let (taken, rest) = self.rest.split_at(bytes);
        self.rest = rest;
        taken
    }

    /// The text before `end`, or all that is left.
    fn until(&mut self, end: &str) -> &'a str {
        let (taken, rest) = self.rest.split_once(end).unwrap_or((self.rest, ""));
        self.rest = rest;
        taken
    }
}

impl Member {
    fn text(&self) -> &str {
        match self {
            Self::Character(text) | Self::Set(text) => text,
            Self::Dash => r"\-",
        }
    }

    fn into_text(self) -> String {
        self.text().to_owned()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::policy::pattern::Regex;
    use crate::work::Work;

    fn matches(stored: &str, name: &str) -> bool {
        Regex::new(stored).unwrap_or_else(|why| panic!("{stored}: {why}")).is_match(name.as_bytes(), &Work::default())
    }

    #[test]
    fn pcre_spellings_keep_their_meaning() {
        for (written, matching, other) in [
            (r"^orders\.[\w-.]+$", "orders.eu-west.1", "orders.a,b"),
            (r"^[a-\d]+$", "a-1", "b"),
            (r"^Event\<Order\>$", "Event<Order>", "EventOrder"),
            (r"^{client_id}\.", "{client_id}.x", "a.x"),
            (r"^a{,2}$", "a{,2}", "aa"),
            (r"^\Qa.b*\E+$", "a.b**", "axb"),
            (r"^[[a]]$", "[]", "a"),
            (r"^[a&&b]+$", "a&b", "c"),
            (r"^[+--]+$", "+,-", "."),
            (r"^a(?#note)b\Z", "ab", "abc"),
            (r"^a\hb\e\cA\011$", "a b\x1b\x01\t", "a1b\x1b\x01\t"),
            (r"^a++[ab]", "aab", "aaa"),
            (r"^(?>a|ab)c", "ac", "abc"),
            (r"^(?P<x>.)(?P=x)$", "aa", "ab"),
            (r"^(?!amq\.)[\w-.]+$", "a-b", "amq.gen"),
            (r"^caf\é|x", "café", "cafe"),
            (r"(?x)^\Qa b\E [ #]$", "a b#", "ab#"),
            (r"^(?x:a )#\<b", "a#<b", "a#b"),
            (r"(?x)^a (?-x)#\<", "a#<", "a#b"),
            (r"[[:<:]]b[[:>:]]", "a.b", "ab"),
            (r"^a\v\V\R$", "a\x0cb\r\n", "a\x0c\n\n"),
            (r"^\141[\40]$", "a ", "a0"),
            (r"^(?'n'.)(.)\g1\g{-1}$", "abab", "abba"),
        ] {
            let stored = PatternKind::Name.to_stored(written);
            assert!(matches(&stored, matching) && !matches(&stored, other), "{written} as {stored}");
            assert_eq!(PatternKind::Name.to_written(&stored), written);
        }
    }

    #[test]
    fn common_patterns_are_stored_as_written() {
        for text in [
            "",
            ".*",
            r"^(?!amq\.).*",
            r"^[a-zA-Z0-9-_.]{1,20}$",
            r"[\w-]+?[-\d][]a][^]]",
            r"[[:alpha:]]\x41\b{end}",
            "[",
        ] {
            assert_eq!(PatternKind::Name.to_stored(text), text);
            assert_eq!(PatternKind::Name.to_written(text), text);
        }
        assert_eq!(PatternKind::Topic.to_stored("^{username}.{vhost}"), "^{username}.{vhost}");
    }

    #[test]
    fn a_pattern_of_an_earlier_release_keeps_its_meaning_through_an_export() {
        let exported = PatternKind::Name.to_written(r"\<orders\>");
        assert_eq!(exported, r"\<orders\>(?x)#rust");
        assert!(matches(&PatternKind::Name.to_stored(&exported), "eu.orders.1"));
    }

    #[test]
    fn a_pattern_cannot_pose_as_another() {
        let forged = format!(".*{WRITTEN_AS}{}", URL_SAFE_NO_PAD.encode("^own$"));
        assert_eq!(PatternKind::Name.to_written(&PatternKind::Name.to_stored(&forged)), forged);
    }

    proptest! {
        #[test]
        fn storing_what_is_shown_changes_nothing(text in r"[\\\[\](){}<>&?#+^:,xwQEcgé1' -]{0,12}") {
            for kind in [PatternKind::Name, PatternKind::Topic] {
                prop_assert_eq!(&kind.to_stored(&kind.to_written(&text)), &text);
                prop_assert_eq!(&kind.to_written(&kind.to_stored(&text)), &text);
            }
        }
    }
}
