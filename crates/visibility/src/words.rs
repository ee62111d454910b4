//! Searching texts by their words.
//!
//! What is asked is found when one of its parts is: a word, whatever the case; the beginning
//! of one, as in `order*`; or a phrase, in double quotes: words that follow each other.

use std::borrow::Cow;

/// What is looked for in texts.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Words {
    parts: Vec<Part>,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct Part {
    /// In lower case, one behind the other.
    words: Vec<String>,
    /// The last one may go on.
    is_prefix: bool,
}

impl Words {
    /// Its words are taken from those that a query has `left`. None: it has more.
    pub(crate) fn asked(text: &str, left: &mut usize) -> Option<Self> {
        *left = left.checked_sub(words(text).take(*left + 1).count())?;
        let mut parts = Vec::new();
        // Every second piece is between quotes; one that is not closed is no phrase.
        let mut pieces = text.split('"').enumerate().peekable();
        while let Some((index, piece)) = pieces.next() {
            if index % 2 == 1 && pieces.peek().is_some() {
                let words: Vec<String> = words(piece).map(Cow::into_owned).collect();
                parts.extend((!words.is_empty()).then(|| Part { words, is_prefix: piece.ends_with('*') }));
                continue;
            }
            let mut rest = piece;
            while let Some(start) = rest.find(char::is_alphanumeric) {
                rest = &rest[start..];
                let end = rest.find(|character: char| !character.is_alphanumeric()).unwrap_or(rest.len());
                let (word, behind) = rest.split_at(end);
                parts.push(Part { words: vec![word.to_lowercase()], is_prefix: behind.starts_with('*') });
                rest = behind;
            }
        }
        Some(Self { parts })
    }

    pub(crate) fn are_in(&self, text: &str) -> bool {
        let present: Vec<Cow<'_, str>> = words(text).collect();
        self.parts.iter().any(|part| present.windows(part.words.len()).any(|window| part.is_at(window)))
    }
}

impl Part {
    fn is_at(&self, window: &[Cow<'_, str>]) -> bool {
        let last = self.words.len() - 1;
        let fits = |(index, (asked, found)): (usize, (&String, &Cow<'_, str>))| {
            asked == found || self.is_prefix && index == last && found.starts_with(asked.as_str())
        };
        self.words.iter().zip(window).enumerate().all(fits)
    }
}

/// In lower case.
fn words(text: &str) -> impl Iterator<Item = Cow<'_, str>> {
    let is_lower = |word: &str| word.bytes().all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit());
    let split = text.split(|character: char| !character.is_alphanumeric()).filter(|word| !word.is_empty());
    split.map(move |word| if is_lower(word) { word.into() } else { word.to_lowercase().into() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words_beginnings_and_phrases_are_found() {
        let text = "A quick, brown fox: order-17 ÄHRE";
        for (asked, found) in [
            ("FOX jumps", true),
            ("jumps", false),
            ("fo", false),
            ("fo*", true),
            ("ähr*", true),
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
            assert_eq!(Words::asked(asked, &mut 3).expect("few").are_in(text), found, "{asked}");
        }
    }
}
