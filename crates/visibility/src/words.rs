//! Searching texts by their words.
//!
//! What is asked is found when one of its parts is: a word, whatever the case; the beginning
//! of one, as in `order*`; or a phrase, in double quotes: words that follow each other.

use std::cell::LazyCell;

/// By which it is decided what a letter is, and its lower case: 1601 is 16.1.
pub(crate) const UNICODE: u32 = char::UNICODE_VERSION.0 as u32 * 100 + char::UNICODE_VERSION.1 as u32;

/// So many words are looked for in a text one by one. With more, each of the text is looked for among them.
const SOUGHT_MAX: usize = 16;

/// What is looked for in texts.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Words {
    /// Each is [`squeezed`], but without the last space if its last word may go on.
    parts: Vec<String>,
    /// In order, and without spaces. In the place of the parts that are one whole word, if those are many.
    listed: Vec<String>,
}

impl Words {
    /// Its words are taken from those that a query has `left`. None: it has more.
    pub(crate) fn asked(text: &str, left: &mut usize) -> Option<Self> {
        *left = left.checked_sub(words(text).take(*left + 1).count())?;
        let mut parts = Vec::new();
        let mut add = |words: &str, is_prefix: bool| {
            let mut part = squeezed(&spaced(words));
            if part != " " {
                part.truncate(part.len() - usize::from(is_prefix));
                parts.push(part);
            }
        };
        // Every second piece is between quotes; one that is not closed is no phrase.
        let mut pieces = text.split('"').enumerate().peekable();
        while let Some((index, piece)) = pieces.next() {
            if index % 2 == 1 && pieces.peek().is_some() {
                add(piece, piece.ends_with('*'));
                continue;
            }
            let mut rest = piece;
            while let Some(start) = rest.find(char::is_alphanumeric) {
                rest = &rest[start..];
                let end = rest.find(|character: char| !character.is_alphanumeric()).unwrap_or(rest.len());
                let (word, behind) = rest.split_at(end);
                add(word, behind.starts_with('*'));
                rest = behind;
            }
        }
        Some(Self::of(parts))
    }

    fn of(mut parts: Vec<String>) -> Self {
        let is_one_word = |part: &str| first_of(part) == part && part.ends_with(' ');
        let are_many = parts.iter().filter(|part| is_one_word(part)).count() > SOUGHT_MAX;
        let listed = parts.extract_if(.., |part| are_many && is_one_word(part));
        let mut listed: Vec<String> = listed.map(|part| part.trim_ascii().to_owned()).collect();
        listed.sort_unstable();
        Self { parts, listed }
    }

    pub(crate) fn are_in(&self, text: &str) -> bool {
        let text = spaced(text);
        let for_phrases = LazyCell::new(|| squeezed(&text));
        let is_listed = |word| self.listed.binary_search_by(|listed| listed.as_str().cmp(word)).is_ok();
        let is_there = |part: &String| {
            let first = first_of(part);
            text.contains(first) && (first == part || for_phrases.contains(part))
        };
        !self.listed.is_empty() && text.split_ascii_whitespace().any(is_listed) || self.parts.iter().any(is_there)
    }

    /// Of the words in all its parts.
    pub(crate) fn count(&self) -> usize {
        self.parts.iter().chain(&self.listed).map(|part| part.split_ascii_whitespace().count()).sum()
    }

    /// False: they are in no text whose words are all among those that it `may_have`.
    pub(crate) fn may_be_among(&self, may_have: impl Fn(&str) -> bool) -> bool {
        let mut whole = self.parts.iter().map(|part| part.trim_end_matches(|character| character != ' '));
        whole.any(|words| words.split_ascii_whitespace().all(&may_have))
            || self.listed.iter().any(|word| may_have(word))
    }
}

/// Of a part: its first word, with the spaces around that.
fn first_of(part: &str) -> &str {
    part.bytes().skip(1).position(|byte| byte == b' ').map_or(part, |space| &part[..space + 2])
}

/// Its words in lower case, with spaces before, between and behind them.
pub(crate) fn spaced(text: &str) -> String {
    if text.is_ascii() { spaced_ascii(text) } else { spaced_any(text) }
}

/// Each byte by itself, so that the processor takes many at once: to leave some out takes ten times as long.
fn spaced_ascii(text: &str) -> String {
    let lower = |byte: u8| if byte.is_ascii_alphanumeric() { byte.to_ascii_lowercase() } else { b' ' };
    let mut bytes = Vec::with_capacity(text.len() + 2);
    bytes.push(b' ');
    bytes.extend(text.bytes().map(lower));
    bytes.push(b' ');
    String::from_utf8(bytes).expect("it is ASCII")
}

fn spaced_any(text: &str) -> String {
    let mut spaced = String::with_capacity(text.len() + 2);
    spaced.push(' ');
    for word in words(text) {
        let start = spaced.len();
        if word.is_ascii() {
            spaced.push_str(word);
            spaced[start..].make_ascii_lowercase();
        } else {
            spaced.push_str(&word.to_lowercase());
        }
        spaced.push(' ');
    }
    spaced
}

/// Of what is [`spaced`]: with one space in each place.
fn squeezed(spaced: &str) -> String {
    let mut squeezed = String::with_capacity(spaced.len());
    squeezed.push(' ');
    for word in spaced.split_ascii_whitespace() {
        squeezed.push_str(word);
        squeezed.push(' ');
    }
    squeezed
}

fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|character: char| !character.is_alphanumeric()).filter(|word| !word.is_empty())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn a_phrase_is_found_where_its_words_follow_each_other(
            text in "[aAb1 ,\n]{0,12}|[aAb ,äÄİΣς—]{0,12}",
            phrase in "[aAb1 ]{1,4}|[a äİΣσς]{1,4}",
            is_prefix in any::<bool>(),
        ) {
            let [present, wanted] = [&text, &phrase].map(|text| words(text).map(str::to_lowercase).collect::<Vec<_>>());
            let is_found = wanted.split_last().is_some_and(|(last, others)| {
                present.windows(wanted.len()).filter_map(<[_]>::split_last).any(|(found, before)| {
                    before == others && (found == last || is_prefix && found.starts_with(last))
                })
            });
            let asked = Words::asked(&format!("\"{phrase}{}\"", if is_prefix { "*" } else { "" }), &mut 4).expect("few");
            prop_assert_eq!(asked.are_in(&text), is_found);
            prop_assert!(!is_found || asked.may_be_among(|word| spaced(&text).split(' ').any(|found| found == word)));
        }
    }

    #[test]
    fn words_beginnings_and_phrases_are_found() {
        let text = "A quick, brown fox: order-17";
        for (asked, found) in [
            ("FOX jumps", true),
            ("jumps", false),
            ("fo", false),
            ("fo*", true),
            ("ox*", false),
            ("\"quick brown\"", true),
            ("\"brown quick\"", false),
            ("\"quick bro*\"", true),
            ("\"quick bro\"", false),
            ("\"brown quick\" fox", true),
            ("\"fox", true),
            ("order-18", true),
            ("\"order-18\"", false),
            ("\"\" *", false),
        ] {
            for others in ["", &"zz aa ".repeat(SOUGHT_MAX)] {
                let words = Words::asked(&format!("{others}{asked}"), &mut 100).expect("few");
                assert_eq!([words.are_in(text), words.are_in(&format!("{text} ÄHRE"))], [found; 2], "{asked}");
                assert!(!found || words.may_be_among(|word| spaced(text).split(' ').any(|found| found == word)));
            }
        }
        assert!(Words::asked("ähr*", &mut 1).expect("few").are_in(&format!("{text} ÄHRE")));
    }
}
