//! Goal: real processes over a real etcd form a cluster, and no operator's hand on a record costs a
//! write or gives a stale read.
//! Method: clients run all the time, and the checker checks their history.

use crate::etcd::{self, etcdctl};
use crate::support::served::kv;
use crate::support::zookeeper_cluster::Cluster;

#[test]
#[ignore = "long, needs servers"]
fn a_cluster_over_etcd_outlives_its_writers_and_their_records() {
    let (servers, addresses) = etcd::start(1);
    let mut cluster = Cluster::over(servers, format!("etcd://{}/test", addresses[0]), "2s", 11);
    let (node, _) = cluster.kill_writer();
    cluster.revive(node);
    cluster.wait_until_caught_up(node);

    for record in ["nodes", "leases", "renewals", "disks"] {
        let writer = cluster.writer();
        let key = format!("/test/{record}/{}", writer + 1);
        assert_eq!(etcdctl(&addresses[0], &format!("del {key}")).as_deref(), Ok("1\n"));

        cluster.wait_until("the record is back", || {
            etcdctl(&addresses[0], &format!("get {key}")) != Ok(String::new())
        });
        cluster.wait_until_caught_up(writer);
        cluster.wait_for_writes(20);
    }

    let to = (cluster.writer() + 2) % 3 + 1;
    let said = cluster.admin(&["hand-over", "--to", &to.to_string()]);
    assert_eq!(said, format!("done: n{to} is the writer of shard s0\n"));
    cluster.wait_for_writes(20);
    cluster.judge();
}

/// Regression: the writer stepped down, and the shard had none until the service returned.
#[test]
#[ignore = "long, needs servers"]
fn a_hand_over_is_refused_while_the_service_is_down() {
    let (servers, addresses) = etcd::start(1);
    let mut cluster = Cluster::over(servers, format!("etcd://{}/test", addresses[0]), "2s", 12);
    cluster.service[0].kill();

    let hand_over = ["admin", "hand-over", "--node", cluster.address(0)];
    let refused = kv().args(hand_over).output().unwrap();
    assert!(String::from_utf8_lossy(&refused.stderr).contains("coordination"), "{refused:?}");
    cluster.wait_for_writes(20);
}
