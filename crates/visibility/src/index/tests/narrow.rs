//! Segments that are large enough for each way to decide a condition, against the documents that they were made of.

use std::borrow::Cow;

use super::*;
use crate::document::Document;
use crate::filter::Filter;
use crate::index::segment::Segment;
use crate::marks::Marks;
use crate::query::Query;
use crate::turn::{LONG_LOOK, with_pauses};

/// More than a block.
const ROWS: usize = 4200;

pub(super) fn filter(text: &str) -> Filter {
    let custom = custom().into_iter().filter_map(|(name, kind)| Some((name, AttributeType::from_number(kind)?)));
    // With a word of divisions nothing is hidden.
    let text = format!("({text}) AND (TemporalNamespaceDivision IS NULL OR TemporalNamespaceDivision IS NOT NULL)");
    Query::parse(&text, &custom.collect()).expect(&text).filter
}

/// In the order of the segment's rows. Every second has values of its own.
pub(super) fn documents(dice: &Dice) -> (Vec<Document>, Segment) {
    let document = |number: usize| {
        let mut run = dice.run();
        run.workflow_id = format!("w-{number}");
        let mut info = dice.info(&run);
        (info.close_time, info.history_length) =
            (Some(prost_types::Timestamp::default()), dice.below(900).cast_signed());
        info.start_time = Some(prost_types::Timestamp { seconds: 1_700_000_000 - number as i64, nanos: 0 });
        let own =
            [("Size", format!("{number}")), ("Tags", format!("[\"w-{number}\"]")), ("Note", format!("\"w {number}\""))];
        let own = own.map(|(name, json)| (name.to_owned(), Payload { data: json.into(), ..Payload::default() }));
        info.search_attributes
            .get_or_insert_default()
            .indexed_fields
            .extend(own.into_iter().filter(|_| number.is_multiple_of(2)));
        Document { info }
    };
    let documents: Vec<Document> = (0..ROWS).map(document).collect();
    let segment = Segment::of("one", documents.iter().map(Cow::Borrowed));
    (documents, segment)
}

fn list(name: &str, values: impl Iterator<Item = u64>) -> String {
    let is_number = matches!(name, "Size" | "HistoryLength");
    let values = values.map(|number| if is_number { number.to_string() } else { format!("'w-{number}'") });
    format!("{name} IN ({})", values.collect::<Vec<_>>().join(", "))
}

pub(super) fn condition(dice: &Dice) -> String {
    let name = dice.pick(&["WorkflowId", "RootWorkflowId", "Size", "HistoryLength", "Tags"]);
    let list = list(name, (0..dice.pick(&[1, 5, 20, 300])).map(|_| dice.below(ROWS as u64)));
    match dice.below(4) {
        0 => list,
        1 => format!("NOT {list}"),
        _ => dice.condition(2),
    }
}

pub(super) fn matching(documents: &[Document], text: &str) -> Marks {
    with_pauses(async |turn| filter(text).matching(&Vec::from_iter(documents), turn).await).0
}

#[test]
fn a_segment_keeps_the_rows_that_its_documents_do() {
    let dice = Dice(SeededEntropy::new(1));
    let (documents, segment) = documents(&dice);
    for _ in 0..200 {
        let (text, one_of) = (condition(&dice), dice.pick(&[1, 1, 7, 400]));
        let (found, expected) = with_pauses(async |turn| {
            let mut found = Marks::all(ROWS);
            found.keep(turn, 1, |_| dice.below(one_of) == 0).await;
            let (mut expected, filter) = (found.clone(), filter(&text));
            filter.narrow(&segment, &mut found, turn).await;
            filter.narrow(&Vec::from_iter(&documents)[..], &mut expected, turn).await;
            (found, expected)
        })
        .0;
        assert_eq!(found, expected, "{text}, of one in {one_of}");
    }
}

/// Negations are pushed down, and lists joined.
#[test]
fn conditions_combine_by_the_logic_of_sql() {
    let dice = Dice(SeededEntropy::new(2));
    let documents: Vec<Document> = (0..64).map(|_| Document { info: dice.info(&dice.run()) }).collect();
    // The rows where it is true, and where it is false.
    let truth = |text: &str| [text, &format!("NOT ({text})")].map(|text| matching(&documents, text).into_words()[0]);
    for _ in 0..1000 {
        let (left, right) = (dice.condition(dice.below(2)), dice.condition(dice.below(2)));
        let ([left_is, left_is_not], [right_is, right_is_not]) = (truth(&left), truth(&right));
        assert_eq!(left_is & left_is_not, 0, "{left}");
        assert_eq!(
            truth(&format!("{left} AND {right}")),
            [left_is & right_is, left_is_not | right_is_not],
            "{left}; {right}"
        );
        assert_eq!(
            truth(&format!("{left} OR {right}")),
            [left_is | right_is, left_is_not & right_is_not],
            "{left}; {right}"
        );
    }
}

#[test]
fn others_may_run_within_a_condition_and_between_two() {
    let (documents, segment) = documents(&Dice(SeededEntropy::new(3)));
    let ranges: Vec<String> = (0..100).map(|number| format!("HistoryLength > {}", 1000 + number)).collect();
    let values = ROWS / 2;
    for (text, least) in [
        (list("Size", 0..2), values / LONG_LOOK),
        (list("WorkflowId", 0..300), ROWS / LONG_LOOK),
        (list("HistoryLength", 0..300), ROWS / LONG_LOOK),
        ("Note = 'fox'".to_owned(), values),
        (ranges.join(" OR "), ranges.len()),
    ] {
        let filter = filter(&text);
        let ((), pauses) = with_pauses(async |turn| filter.narrow(&segment, &mut Marks::all(ROWS), turn).await);
        assert!(pauses >= least, "{pauses} in a segment for {text}");
        let (_, pauses) = with_pauses(async |turn| filter.matching(&Vec::from_iter(&documents), turn).await);
        assert!(pauses >= least, "{pauses} in a head for {text}");
    }
}

#[test]
fn texts_are_searched_only_in_the_rows_that_are_left() {
    let (_, segment) = documents(&Dice(SeededEntropy::new(4)));
    let filter = filter("WorkflowId = 'w-2' AND Note = 'w'");
    let mut rows = Marks::all(ROWS);
    let ((), pauses) = with_pauses(async |turn| filter.narrow(&segment, &mut rows, turn).await);
    assert_eq!(rows.from(0).collect::<Vec<_>>(), [2]);
    assert!(pauses < 10, "{pauses}: there is one for each text that is searched");
}

#[tokio::test(start_paused = true)]
async fn a_query_ends_in_a_pause_behind_its_deadline() {
    let small = Small::new();
    (0..40).for_each(|number| small.put(number, true));
    let (ask, deadline) = (Some(Ask::Count(CountExecutions {})), Instant::now());
    tokio::time::sleep(Duration::from_secs(1)).await;
    let request = VisibilityRequest { namespace_id: "one".to_owned(), ask, ..Default::default() };
    let answer = Service::new(Arc::clone(&small.rows) as _, small.index.clone(), None).call(request, deadline).await;
    assert!(matches!(answer, Err(api::Error::DeadlineExceeded)), "{answer:?}");
}
