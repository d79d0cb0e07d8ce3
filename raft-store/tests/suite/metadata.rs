//! What a write carries for audits is kept in the log.

use std::path::Path;

use bytes::Bytes;
use raft_store::Store;
use raft_store::pb::etcdserverpb::request_op::Request;
use raft_store::pb::etcdserverpb::{PutRequest, RequestOp, TxnRequest};
use raft_store::remote::{RemoteConfig, RemoteStore};
use seams::{Disk, RealDisk, Seams};

use crate::support::{Cluster, eventually};

/// No text, for the store must not take it for one.
const STAMP: &[u8] = b"\x00\xffwritten by somebody\r\n\x80";

fn holds_the_stamp(dir: &Path) -> bool {
    let names = RealDisk.read_dir(dir).expect("the log's directory");
    names
        .iter()
        .filter_map(|name| RealDisk.read(&dir.join(name)).ok())
        .any(|file| file.windows(STAMP.len()).any(|bytes| bytes == STAMP))
}

#[tokio::test(flavor = "multi_thread")]
async fn the_metadata_of_a_txn_reaches_the_log_of_every_member() {
    // Small files are soon searched.
    let cluster = Cluster::start_tuned(3, |config| config.limits.log_segment_bytes = 1 << 20).await;
    // The longest way: over gRPC to a follower, and from there to the leader.
    let follower = cluster.member((cluster.leader().await + 1) % 3);
    let config = RemoteConfig::new([format!("http://{}", follower.client_addresses()[0])]);
    let seams = Seams::real();
    let tasks = seams.tasks();
    let store = RemoteStore::new(config, &seams, &tasks).unwrap();
    let put = PutRequest {
        key: "a".into(),
        ..Default::default()
    };
    let request = Some(Request::RequestPut(put));
    let txn = TxnRequest {
        success: vec![RequestOp { request }],
        ..Default::default()
    };
    store.txn(txn, Bytes::from_static(STAMP)).await.unwrap();
    for (_, member) in cluster.running() {
        let log = member.config().data_dir.join("wal");
        eventually("the metadata in the log", || async {
            holds_the_stamp(&log).then_some(())
        })
        .await;
    }
}
