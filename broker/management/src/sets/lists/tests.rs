//! A merged list must equal the list of one broker that holds everything.

use serde_json::{Value, json};

use super::*;
use crate::request::call::QueryPairs;
use crate::request::list::Row;
use crate::state::placement::Placements;

const SPREAD: &str = "m";

#[derive(Clone)]
struct Queue(&'static str, &'static str, u64);

impl Row for Queue {
    const IS_PLACED: bool = true;

    fn to_json(&self) -> Value {
        json!({"vhost": self.0, "name": self.1, "messages": self.2})
    }

    fn vhost(&self) -> &[u8] {
        self.0.as_bytes()
    }
}

fn sets() -> [Vec<Queue>; 3] {
    let fragments = |one, two| [Queue(SPREAD, "jobs", one), Queue(SPREAD, "q2", two)];
    [
        [&[Queue("b", "q1", 5), Queue("b", "q2", 0)][..], &fragments(1, 3), &[Queue("z", "q1", 7)]].concat(),
        [&[Queue("a", "jobs", 5), Queue("a", "q3", 9)][..], &fragments(4, 0), &[Queue("n", "q0", 0)]].concat(),
        fragments(3, 2).into(),
    ]
}

async fn json_of(response: Response) -> Value {
    serde_json::from_slice(&axum::body::to_bytes(response.into_body(), usize::MAX).await.unwrap()).unwrap()
}

fn query(text: &str) -> Query {
    Query::parse(&QueryPairs::parse(text)).unwrap()
}

async fn parts(text: &str) -> Vec<Part> {
    let (placements, mut parts) = (Placements::with_spread(SPREAD), Vec::new());
    for (set, rows) in ["s0", "s1", "s2"].into_iter().zip(sets()) {
        let response = query(text).select_part(rows, &placements).unwrap().respond_with_rows();
        parts.push(Part::open(set, response).await.unwrap());
    }
    parts
}

#[tokio::test]
async fn a_merged_list_equals_that_of_one_broker() {
    let mut all: Vec<_> = sets().concat().into_iter().filter(|queue| queue.0 != SPREAD).collect();
    all.extend([Queue(SPREAD, "jobs", 8), Queue(SPREAD, "q2", 5)]);
    all.sort_by_key(|queue| (queue.0, queue.1));
    for sort in ["", "name", "vhost", "messages", "absent"] {
        for reverse in [false, true] {
            for filter in ["", "q", "jobs", "nothing"] {
                for page in ["", "1", "2", "3", "4"] {
                    let text = format!(
                        "sort={sort}&sort_reverse={reverse}&name={filter}&page={page}&page_size=3&columns=name,messages"
                    );
                    match (
                        merge(Kind::Queues, query(&text), parts(&text).await).await,
                        query(&text).select(all.clone()),
                    ) {
                        (Ok(merged), Ok(alone)) => {
                            assert_eq!(json_of(merged).await, json_of(alone.respond_with_rows()).await, "{text}");
                        }
                        (merged, alone) => assert_eq!(merged.err(), alone.err(), "{text}"),
                    }
                }
            }
        }
    }
}

#[tokio::test]
async fn a_part_that_breaks_off_fails_the_page() {
    let mut parts = parts("page=1").await;
    let broken = Response::new("{\"total\":2,\"filtered\":2}\n[null,\"a\",{}]\n[null,".into());
    parts.push(Part::open("s3", broken).await.unwrap());
    let error = merge(Kind::Queues, query("page=1"), parts).await.err();
    assert_eq!(error, Some(ApiError::unavailable("the list from set 's3' broke off")));
}

#[tokio::test]
async fn a_vhost_must_be_listed_exactly_once() {
    for (heads, expected) in [
        ([json!({"whole": ["v"]}), json!({"staged": ["v"]})], None),
        ([json!({"spread": ["v"]}), json!({"spread": ["v"]})], None),
        ([json!({"whole": ["v"]}), json!({"whole": ["v"]})], Some("v")),
        ([json!({"whole": ["v"]}), json!({"spread": ["v"]})], Some("v")),
        ([json!({"whole": ["w"]}), json!({"staged": ["v"]})], Some("v")),
    ] {
        let mut parts = Vec::new();
        for head in &heads {
            parts.push(Part::open("set", Response::new(format!("{head}\n").into())).await.unwrap());
        }
        assert_eq!(misplaced(&parts, |_| true).as_deref(), expected, "{heads:?}");
        assert_eq!(misplaced(&parts, |vhost| vhost != "v"), None);
    }
}

#[tokio::test]
async fn a_malformed_fragment_fails_the_list_and_names_its_set() {
    for row in ["7", r#"{"messages":"many"}"#, r#"{"consumer_details":[7]}"#] {
        let mut parts = parts("").await;
        let head = json!({"total": usize::MAX, "filtered": usize::MAX});
        parts.push(Part::open("s3", Response::new(format!("{head}\n{row}\n").into())).await.unwrap());
        let error = merge(Kind::Queues, query(""), parts).await.err();
        assert!(format!("{error:?}").contains("set 's3' sent an invalid list"), "{error:?}");
    }
}
