//! What a search for words does not have to read.

use std::borrow::Cow;

use super::narrow::matching;
use super::zones::{Kept, may_match, part};
use super::*;
use crate::document::Document;
use crate::index::bloom::Bloom;
use crate::index::part::Part;
use crate::index::segment::Segment;

/// Too many for a zone to list them.
fn documents(name: &str, json: impl Fn(usize) -> String) -> Vec<Document> {
    let document = |number| {
        let indexed_fields = [(name.to_owned(), Payload { data: json(number).into(), ..Payload::default() })].into();
        let execution = Some(WorkflowExecution { workflow_id: format!("with space {number}"), run_id: "r".to_owned() });
        let search_attributes = Some(SearchAttributes { indexed_fields });
        Document { info: WorkflowExecutionInfo { execution, search_attributes, ..Default::default() } }
    };
    (0..1000).step_by(2).map(document).collect()
}

#[test]
fn words_are_found_in_any_form_of_text_and_few_others_pass() {
    let documents = documents("Note", |number| match number % 10 {
        0 => format!("[\"Order n{number}, late\"]"),
        2 => format!("\"ÖRDER\\tN{number}—late\""),
        4 => format!("\"0199a0b1-0000-7000-8000-{number:012}\""),
        _ => format!("\"Order N{number}: late\""),
    });
    let (kept, _) = part(&documents);
    let (mut found, mut in_vain) = (0, 0);
    for number in 0..1000 {
        for asked in [format!("none N{number}"), format!("\"n{number} la*\""), format!("{number:012}")] {
            let text = format!("Note = '{asked}'");
            let (is_found, may_match) = (!matching(&documents, &text).is_empty(), may_match(&kept, &text));
            assert!(may_match || !is_found, "{text}");
            (found, in_vain) = (found + u32::from(is_found), in_vain + u32::from(may_match && !is_found));
        }
    }
    assert!(found == 900 && in_vain < 21, "{found}, {in_vain}");
    let many = "none ".repeat(33);
    for (condition, may) in [
        ("= 'none'", false),
        ("= '\"late none\"'", false),
        ("= '\"late order\"'", true),
        ("= 'lat*'", true),
        ("!= 'none'", true),
        (&format!("= '{many}'"), true),
    ] {
        assert_eq!(may_match(&kept, &format!("Note {condition}")), may, "{condition}");
    }
}

#[test]
fn a_filter_has_no_words_of_ids_nor_too_many() {
    let with_words = |json: fn(usize) -> String, words_max| {
        let segment = Segment::of("one", documents("Note", json).into_iter().map(Cow::Owned));
        Bloom::up_to(10_000, words_max, &segment).with_words.concat()
    };
    assert_eq!([501, 500].map(|words_max| with_words(|number| format!("\"order {number}\""), words_max)), ["Note", ""]);
    assert_eq!(with_words(|number| format!("\"order-{number}\""), 1000), "");
    let (kept, _) = part(&documents("Note", |number| format!("\"order-{number}\"")));
    assert!(may_match(&kept, "Note = 'order'"));
}

#[test]
fn words_of_another_unicode_are_not_relied_on() {
    let small = Small::with_heads(100);
    let mut batch = Batch::default();
    for Document { info } in documents("Note", |number| format!("\"order {number}\"")).into_iter().take(100) {
        let WorkflowExecution { workflow_id, run_id } = info.execution.clone().expect("it has one");
        batch.put(small.rows.key(&Run { namespace_id: "one".to_owned(), workflow_id, run_id }), info.encode_to_vec());
    }
    IndexedKv::new(Arc::clone(&small.rows.kv) as _, small.index.clone()).write(batch).expect("memory takes it");
    small.catch_up();
    let may = || {
        let shelf = Shelf::new(Arc::clone(&small.rows.kv) as _, 0, Sizes { zoned_weight_min: 0, piece_bytes: 1000 });
        let (stored, alive) = shelf.segments().expect("memory gives it").into_iter().flatten().next().expect("one");
        may_match(&Kept { shelf, part: Part::kept(stored, alive) }, "Note = 'none'")
    };
    assert!(!may());
    for unicode in [0, 1500] {
        change_segments(&small.rows.kv, |record| {
            record.columns.iter_mut().for_each(|column| column.unicode_of_words = unicode);
        });
        assert!(may());
    }
}
