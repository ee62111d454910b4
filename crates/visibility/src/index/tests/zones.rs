//! What a query does not have to read.

use std::borrow::Cow;

use super::narrow::{condition, documents, filter, matching};
use super::*;
use crate::document::{Document, Field};
use crate::index::bloom::Bloom;
use crate::index::part::Part;
use crate::index::segment::{Segment, Times};
use crate::list::by_key;
use crate::query::Query;
use crate::turn::with_pauses;
use crate::value::Value;

/// A segment, and where it is kept.
pub(super) struct Kept {
    pub(super) shelf: Shelf,
    pub(super) part: Part,
}

pub(super) fn part(documents: &[Document]) -> (Kept, Segment) {
    let segment = Segment::of("one", documents.iter().map(Cow::Borrowed));
    let shelf = Shelf::new(Arc::new(MemoryKv::new()), 8 << 10, Sizes { zoned_weight_min: 0, piece_bytes: 1000 });
    let part = Part::new(shelf.put(1, "one", &segment).expect("memory takes it"));
    (Kept { shelf, part }, segment)
}

pub(super) fn may_match(Kept { shelf, part }: &Kept, text: &str) -> bool {
    with_pauses(async |turn| part.may_match(shelf, &filter(text), |_| true, turn).await).0
}

/// About the values of the documents from this one on.
fn near(dice: &Dice, first: usize) -> String {
    let [one, other] = [(); 2].map(|()| (first as u64 + dice.below(80)).saturating_sub(10));
    let (name, value): (_, fn(u64) -> String) = match dice.below(5) {
        0 => ("Size", |number| number.to_string()),
        1 => ("HistoryLength", |number| (number % 900).to_string()),
        2 => ("StartTime", |number| format!("{}000000000", 1_700_000_000 - number)),
        _ => (dice.pick(&["WorkflowId", "RootWorkflowId"]), |number| format!("'w-{number}'")),
    };
    let condition = match dice.below(4) {
        0 => format!("{name} BETWEEN {} AND {}", value(one), value(other)),
        1 if name.ends_with("Id") => format!("{name} STARTS_WITH {}", value(one / dice.pick(&[1, 10, 100]))),
        _ => format!("{name} {} {}", dice.pick(&["=", "=", "<", "<=", ">", ">="]), value(one)),
    };
    if dice.below(4) == 0 { format!("NOT ({condition})") } else { condition }
}

#[test]
fn a_segment_is_left_out_only_if_none_of_its_documents_matches() {
    let dice = Dice(SeededEntropy::new(1));
    let (mut all, _) = documents(&dice);
    all.iter_mut().filter(|_| dice.below(3) == 0).for_each(|document| document.info.close_time = None);
    let (mut without, mut left_out) = (0, 0);
    for _ in 0..300 {
        let first = usize::try_from(dice.below(4000)).expect("small");
        let documents = &all[first..first + dice.pick(&[1, 3, 20, 60, 200])];
        let (kept, segment) = part(documents);
        let zones = kept.part.stored.zones();
        for row in 0..segment.rows {
            let ([first, last], times) = (zones.times(zones.behind(row).start).expect("a zone"), segment.times(row));
            let order = |(close, start): Times| (close.unwrap_or(i128::MAX), start);
            assert!((order(last)..=order(first)).contains(&order(times)) && first.0.is_some() == times.0.is_some());
        }
        for text in (0..30).map(|at| if at % 3 == 0 { condition(&dice) } else { near(&dice, first) }) {
            let (is_empty, may_match) = (matching(documents, &text).is_empty(), may_match(&kept, &text));
            assert!(may_match || is_empty, "{text}, of {} from {first}", documents.len());
            (without, left_out) = (without + u32::from(is_empty), left_out + u32::from(!may_match));
        }
    }
    assert!(left_out > without / 4 * 3 && left_out < without, "{left_out} of {without}");
}

#[test]
fn values_in_no_order_are_found_and_few_others_pass() {
    let (mut documents, _) = documents(&Dice(SeededEntropy::new(5)));
    let uuid = |number: usize| format!("0199a0b1-0000-7000-8000-{number:012}");
    for (number, document) in (0..).step_by(2).zip(&mut documents) {
        let or_list = |json: String| if number % 3 == 0 { format!("[{json}]") } else { json };
        let own = [
            ("Color", or_list(format!("\"{}\"", uuid(number)))),
            ("Size", or_list(number.to_string())),
            ("Tags", format!("[\"all\", null, \"t-{number}\"]")),
        ];
        let indexed_fields =
            own.map(|(name, json)| (name.to_owned(), Payload { data: json.into(), ..Payload::default() })).into();
        document.info.search_attributes = Some(SearchAttributes { indexed_fields });
    }
    let (kept, _) = part(&documents);
    let queries = |number: usize| {
        [format!("Color = '{}'", uuid(number)), format!("Size IN (-1, {number})"), format!("Tags = 't-{number}'")]
    };
    let passing = |first| (first..8000).step_by(2).flat_map(queries).filter(|text| may_match(&kept, text)).count();
    assert_eq!(passing(0), 12_000);
    assert!(passing(1) < 12_000 / 200, "{}", passing(1));
    assert!(may_match(&kept, "Size = 4.0") && may_match(&kept, "Size != 1"));
    assert!(!may_match(&kept, "Color = 'all'"), "that is of another column");
}

#[test]
fn a_segment_may_have_any_value_if_it_has_too_many_for_a_filter_or_that_is_lost() {
    const MISSING: &str = "WorkflowId = 'w-17x'";
    let (documents, _) = documents(&Dice(SeededEntropy::new(5)));
    let (segment, kv) = (Segment::of("one", documents[..100].iter().map(Cow::Borrowed)), Arc::new(MemoryKv::new()));
    assert_eq!([100, 10_000].map(|keys_max| Bloom::up_to(keys_max, 0, &segment).pieces.len()), [0, 1]);
    let shelf = || Shelf::new(Arc::clone(&kv) as _, 0, Sizes { zoned_weight_min: 0, piece_bytes: 1000 });
    let kept = Kept { shelf: shelf(), part: Part::new(shelf().put(1, "one", &segment).expect("memory takes it")) };
    assert!(!may_match(&kept, MISSING));

    let mut batch = Batch::default();
    Shelf::place(&mut batch, &kept.part.stored);
    kv.write(batch).expect("memory takes it");
    change_segments(&kv, |record| record.columns.last_mut().expect("its filter").pieces = 0);
    shelf().note_complete().expect("memory takes it");
    let (stored, _) = shelf().segments().expect("memory gives it").into_iter().flatten().next().expect("that one");
    assert!(may_match(&Kept { shelf: shelf(), part: Part::kept(stored, None) }, MISSING));

    kept.shelf.remove(&kept.part.stored).expect("memory takes it");
    assert!(may_match(&kept, MISSING));
}

#[test]
fn no_value_stands_beyond_the_ends() {
    let dice = Dice(SeededEntropy::new(6));
    let (mut all, _) = documents(&dice);
    all.iter_mut().filter(|_| dice.below(3) == 0).for_each(|document| document.info.close_time = None);
    let names = "Color, Size, Price, Due, Tags, Urgent, WorkflowId, RootWorkflowId, RunId, CloseTime, HistoryLength";
    let custom = custom().into_iter().filter_map(|(name, kind)| Some((name, AttributeType::from_number(kind)?)));
    let query = Query::parse(&format!("ORDER BY {names}"), &custom.collect()).expect("a query");
    let mut told = 0;
    for _ in 0..100 {
        let first = usize::try_from(dice.below(4000)).expect("small");
        let (kept, segment) = part(&all[first..first + dice.pick(&[1, 3, 20, 60, 200])]);
        let (first_row, descends) = (dice.pick(&[0, segment.rows / 2]), dice.below(2) == 0);
        for (field, _) in &query.order_by {
            let zones = kept.part.stored.zones();
            let Some([first, last]) = zones.ends(field, descends, zones.behind(first_row)) else { continue };
            told += 1;
            for value in (first_row..segment.rows).map(|row| segment.value(field, row)) {
                let is_in_order =
                    |left: &Option<_>, right: &Option<_>| by_key(left.as_ref(), right.as_ref(), descends).is_le();
                assert!(is_in_order(&first, &value) && is_in_order(&value, &last), "{field:?}: {value:?}");
            }
        }
    }
    assert!(told > 800, "{told} of 1100");
}

#[test]
fn open_runs_count_for_as_long_as_one_of_them_is_alive() {
    let (mut documents, _) = documents(&Dice(SeededEntropy::new(2)));
    for (number, document) in documents.iter_mut().enumerate() {
        document.info.close_time.take_if(|_| number < 2);
        document.info.status = if number < 2 { 1 } else { [2, 6][number % 2] };
    }
    let (mut kept, _) = part(&documents);
    let may = |kept: &Kept, status| may_match(kept, &format!("ExecutionStatus = '{status}'"));
    assert_eq!(["Completed", "Failed", "ContinuedAsNew"].map(|status| may(&kept, status)), [true, false, true]);
    for row in 0..2 {
        assert!(may(&kept, "Running"));
        kept.part.outdate(row);
    }
    assert!(!may(&kept, "Running"));
}

#[test]
fn values_that_are_too_long_to_be_kept_may_be_any() {
    let (mut documents, _) = documents(&Dice(SeededEntropy::new(3)));
    documents[0].info.task_queue = "z".repeat(1000);
    let (kept, _) = part(&documents[..10]);
    assert!(may_match(&kept, "TaskQueue < 'a'") && !may_match(&kept, "WorkflowType = 'a'"));
    assert!(kept.part.stored.zones().zones[0].encoded_len() < 1000);
}

/// Twenty, with the JSON of `Price` and of `Due` by their numbers, from 1.
fn priced_and_due(json: impl Fn(u32) -> [String; 2]) -> Vec<Document> {
    let with_own = |(number, mut document): (u32, Document)| {
        let payloads = json(number).map(|json| Payload { data: json.into(), ..Payload::default() });
        let indexed_fields = ["Price", "Due"].map(str::to_owned).into_iter().zip(payloads).collect();
        document.info.search_attributes = Some(SearchAttributes { indexed_fields });
        document
    };
    (1..=20).zip(documents(&Dice(SeededEntropy::new(4))).0).map(with_own).collect()
}

#[test]
fn times_and_fractions_have_ends_by_their_values_and_not_by_their_bytes() {
    let documents = priced_and_due(|number| {
        let offset = [(10, "-11:00"), (11, "+11:00")].iter().find(|(of, _)| *of == number).map_or("Z", |(_, it)| it);
        let price = [(7, "-3"), (8, "[1e2]")].iter().find(|(of, _)| *of == number).map(|(_, json)| (*json).to_owned());
        [price.unwrap_or(format!("{number}.5")), format!("\"2030-01-02T{number:02}:00:00{offset}\"")]
    });
    let (kept, _) = part(&documents);
    for (text, is_found) in [
        ("Price >= 100", true),
        ("Price > 100.5", false),
        ("Price = 9.5", true),
        ("Price < -2.5", true),
        ("Price < -3.5", false),
        ("Price NOT BETWEEN -4 AND 101", false),
        ("Due > '2030-01-02T20:30:00Z'", true),
        ("Due > '2030-01-02T21:30:00Z'", false),
        ("Due < '2030-01-02T00:30:00Z'", true),
        ("Due < '2030-01-01T23:30:00Z'", false),
        ("Due IS NULL", false),
    ] {
        assert_eq!([!matching(&documents, text).is_empty(), may_match(&kept, text)], [is_found; 2], "{text}");
    }
    let zones = kept.part.stored.zones();
    let ends = |kind| zones.ends(&Field::Attribute("Price".to_owned(), kind), true, 0..1);
    assert_eq!(ends(AttributeType::Double), Some([100.0, -3.0].map(|price| Some(Value::Double(price)))));
    assert_eq!([AttributeType::Int, AttributeType::Datetime].map(ends), [None, None], "its type may be another by now");
}

#[test]
fn among_entries_of_another_type_times_and_fractions_may_be_any() {
    let documents = priced_and_due(|number| match number {
        10 => ["true".to_owned(), "\"soon\"".to_owned()],
        _ => [format!("{number}.5"), format!("\"2030-01-02T{number:02}:00:00Z\"")],
    });
    let (kept, _) = part(&documents);
    for text in ["Price > 15", "Price IS NULL", "Due > '2030-01-02T15:30:00Z'", "Due IS NULL"] {
        assert!(!matching(&documents, text).is_empty() && may_match(&kept, text), "{text}");
    }
}

pub(super) async fn found(service: &Service, query: &str) -> Result<(usize, i64), api::Error> {
    let call = async |ask| {
        let (namespace_id, query) = ("one".to_owned(), query.to_owned());
        let request = VisibilityRequest { namespace_id, query, ask: Some(ask), ..Default::default() };
        service.call(request, Instant::now() + Duration::from_secs(600)).await.map(|response| response.body)
    };
    let page = call(Ask::List(ListExecutions { page_size: 1000, ..Default::default() })).await?;
    let count = call(Ask::Count(CountExecutions {})).await?;
    let listed = ListWorkflowExecutionsResponse::decode(page).expect("a page").executions.len();
    Ok((listed, CountWorkflowExecutionsResponse::decode(count).expect("a count").count))
}

#[tokio::test]
async fn the_first_queries_after_a_start_read_no_segment_that_has_nothing_for_them() {
    let rows = Aged::new().rows;
    let aged = Aged { index: Aged::open(&rows), rows };
    aged.write(|_| {});
    drop(aged.index.settled().expect("memory gives it"));
    aged.lose(0..5);
    let service = Service::new(Arc::clone(&aged.rows) as _, aged.index.clone(), None);
    aged.page("", Bytes::new()).await;
    for (query, runs) in [
        ("StartTime >= 1020000000000", 11),
        ("CloseTime IS NULL", 0),
        ("WorkflowId STARTS_WITH '3' AND CloseTime > 1020000000000", 1),
        ("WorkflowType = 'other' OR RunId = 'other'", 0),
        // Of segments that cannot be read.
        ("WorkflowId IN ('1', '2', 'other')", 2),
    ] {
        assert_eq!(found(&service, query).await.expect(query), (runs, runs as i64), "{query}");
    }
    assert!(found(&service, "StartTime < 1001000000000").await.is_err(), "that needs the first");
}

#[tokio::test]
async fn neither_open_nor_closed_runs_have_a_segment_read_for_a_page_of_the_others() {
    for query in ["CloseTime IS NOT NULL", "CloseTime IS NULL"] {
        let (aged, mut token) = (Aged::with_open_runs(), Bytes::new());
        for _ in 0..if query.contains("NOT") { 10 } else { 5 } {
            token = aged.page(query, token).await;
        }
        [0..2, 8..10].into_iter().for_each(|segments| aged.lose(segments));
        assert!(!aged.page(query, token).await.is_empty());
    }
}

#[tokio::test]
async fn a_workflow_with_many_runs_or_large_ones_is_found_whole() {
    let small = Small::with_heads(100);
    let service = Service::new(Arc::clone(&small.rows) as _, small.index.clone(), None);
    for runs in 1..260 {
        small.put(runs, true);
        if runs > 254 {
            assert_eq!(found(&service, "WorkflowId = 'w'").await.expect("a page"), (runs, runs as i64));
        }
    }
    let mut batch = Batch::default();
    for run_id in ["a", "b", "c"].map(str::to_owned) {
        let execution = Some(WorkflowExecution { workflow_id: "large".to_owned(), run_id: run_id.clone() });
        let fields = [("note".to_owned(), Payload { data: vec![0; 600_000], ..Payload::default() })].into();
        let info = WorkflowExecutionInfo { execution, memo: Some(Memo { fields }), ..Default::default() };
        let run = Run { namespace_id: "one".to_owned(), workflow_id: "large".to_owned(), run_id };
        batch.put(small.rows.key(&run), info.encode_to_vec());
    }
    IndexedKv::new(Arc::clone(&small.rows.kv) as _, small.index.clone()).write(batch).expect("memory takes it");
    assert_eq!(found(&service, "WorkflowId = 'large'").await.expect("a page").1, 3);
}
