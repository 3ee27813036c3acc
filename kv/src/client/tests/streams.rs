//! Many clients over one stream: each gets its own reply. If the stream breaks, the outcome of all
//! pending requests is unknown.

use std::assert_matches;

use futures::future::join_all;

use super::*;

fn over_a_stream(timeout_ms: u64) -> ClientConfig {
    ClientConfig { streams: true, ..config(timeout_ms) }
}

/// Answers a set with the number in its key.
fn answer_by_key(request: &Request) -> Option<kv_core::Outcome<Reply>> {
    let number = std::str::from_utf8(request.key()).ok()?.parse().ok()?;
    Some(written(number))
}

#[tokio::test]
async fn each_of_many_clients_gets_its_own_answer() {
    let address = free_address();
    let cluster = one_shard(&[&address], Some(1), 1);
    let handler = |_, request: &Request| answer_by_key(request);
    let node = MockNode::start(1, &address, cluster, Box::new(handler)).await;
    let first = Client::connect(vec![address], over_a_stream(5000)).await.unwrap();

    let asking = (1..=100).map(|number| {
        let mut client = first.new_session(number);
        async move {
            for _ in 0..3 {
                let written = client.delete(number.to_string().into()).await;
                assert_eq!(written.ok().unwrap().token, version(1, number));
            }
        }
    });
    join_all(asking).await;
    assert_eq!(node.arrived_count(), 300);
}

#[tokio::test]
async fn unanswered_request_is_info_and_blocks_no_other() {
    let address = free_address();
    let cluster = one_shard(&[&address], Some(1), 1);
    let handler = |_, request: &Request| answer_by_key(request);
    let node = MockNode::start(1, &address, cluster, Box::new(handler)).await;
    let mut silent = Client::connect(vec![address], over_a_stream(400)).await.unwrap();
    let mut other = silent.new_session(1);

    let (unanswered, answered) = tokio::join!(silent.delete(key()), other.delete("7".into()));
    assert_matches!(unanswered, Outcome::Info(_));
    assert_eq!(answered.ok().unwrap().token, version(1, 7));
    assert_eq!(node.arrived_count(), 2, "neither is repeated");
}

#[tokio::test]
async fn writes_whose_server_stops_under_them_are_info_and_are_not_repeated() {
    let address = free_address();
    let cluster = one_shard(&[&address], Some(1), 1);
    let node = MockNode::start(1, &address, cluster, Box::new(|_, _| None)).await;
    let first = Client::connect(vec![address], over_a_stream(5000)).await.unwrap();
    let mut one = first.new_session(1);
    let mut two = first.new_session(2);

    let MockNode { server, arrived, cluster, .. } = node;
    let stop = async {
        while arrived.lock().unwrap().len() < 2 {
            tokio::task::yield_now().await;
        }
        drop(server);
    };
    let (first, second, ()) = tokio::join!(one.delete(key()), two.delete(key()), stop);

    for outcome in [first, second] {
        assert_matches!(outcome, Outcome::Info(Indeterminate::Broken { .. }));
    }
    assert_eq!(arrived.lock().unwrap().len(), 2);
    drop(cluster);
}

#[tokio::test]
async fn a_refused_write_is_repeated_over_the_same_stream() {
    let address = free_address();
    let cluster = one_shard(&[&address], Some(1), 1);
    let handler = |count, _: &Request| match count {
        1..=2 => Some(refused(Refusal::NotReady)),
        _ => Some(written(3)),
    };
    let node = MockNode::start(1, &address, cluster, Box::new(handler)).await;

    let mut client = Client::connect(vec![address], over_a_stream(5000)).await.unwrap();
    client.delete(key()).await.ok().unwrap();
    assert_eq!(node.arrived_count(), 3);
}
