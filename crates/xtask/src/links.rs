//! Links from a page to a file or a heading of the project. Those to other sites are not followed.

use std::fs;
use std::path::Path;

use anyhow::Result;
use pulldown_cmark::{Event, Options, Parser, Tag, TagEnd};

use crate::shell;

/// A line for each link that leads nowhere, in the pages below `root`.
pub(crate) fn broken(root: &Path) -> Result<Vec<String>> {
    let mut problems = Vec::new();
    for page in shell::sources(root, "md")? {
        for event in events(&fs::read_to_string(&page)?) {
            if let Event::Start(Tag::Link { dest_url, .. } | Tag::Image { dest_url, .. }) = event
                && !dest_url.contains(':')
                && !leads_somewhere(&page, &dest_url)
            {
                problems
                    .push(format!("{} links to {dest_url}, which is not there", page.strip_prefix(root)?.display()));
            }
        }
    }
    Ok(problems)
}

fn events(text: &str) -> Parser<'_> {
    Parser::new_ext(text, Options::ENABLE_TABLES)
}

fn leads_somewhere(page: &Path, link: &str) -> bool {
    let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
    let target = if file.is_empty() { page.to_owned() } else { page.with_file_name(file) };
    if anchor.is_empty() {
        return target.exists();
    }
    fs::read_to_string(target).is_ok_and(|text| anchors(&text).iter().any(|own| own == anchor))
}

/// Of the headings, as GitHub makes them; but for the numbers that it gives to those that repeat.
fn anchors(text: &str) -> Vec<String> {
    let (mut anchors, mut words) = (Vec::new(), String::new());
    for event in events(text) {
        match event {
            Event::Start(Tag::Heading { .. }) => words.clear(),
            Event::Text(part) | Event::Code(part) => words += &part,
            Event::End(TagEnd::Heading(_)) => {
                words.retain(|letter| letter.is_alphanumeric() || " -_".contains(letter));
                anchors.push(words.to_lowercase().replace(' ', "-"));
            }
            _ => {}
        }
    }
    anchors
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_leads_nowhere_is_told() {
        let root = tempfile::tempdir().unwrap();
        fs::create_dir(root.path().join("rfd")).unwrap();
        fs::write(root.path().join("a.md"), "## The `log`, and a start\n\n    # code\n").unwrap();
        let good = "[a](../a.md#the-log-and-a-start) [b](#own) [c](../rfd/) [d](https://example.com) `[e](code)`";
        let bad = "[a](../a.md#code) [b](#the-log-and-a-start) ![c](a.md)";
        fs::write(root.path().join("rfd/b.md"), format!("# Own\n{good} {bad}")).unwrap();
        let told = |link| format!("rfd/b.md links to {link}, which is not there");
        assert_eq!(broken(root.path()).unwrap(), ["../a.md#code", "#the-log-and-a-start", "a.md"].map(told));
    }
}
