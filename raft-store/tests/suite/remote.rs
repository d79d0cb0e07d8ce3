//! How the remote client chooses among its endpoints.

use raft_store::Error;
use raft_store::remote::{RemoteConfig, RemoteStore};

use crate::support::{Cluster, get, put};

#[tokio::test(flavor = "multi_thread")]
async fn a_call_that_a_learner_rejects_goes_to_the_next_endpoint() {
    let mut cluster = Cluster::start(1).await;
    let learner = cluster.join(true).await;
    let voter = cluster.member(0);
    let url = |at: &usize| format!("http://{}", cluster.member(*at).client_addresses()[0]);
    let client = |members: &[usize]| {
        let config = RemoteConfig::new(members.iter().map(url));
        RemoteStore::new(config, voter.seams(), voter.tasks()).unwrap()
    };
    // Each client starts at a random endpoint.
    for _ in 0..20 {
        put(&client(&[learner, 0]), "a", "1").await.unwrap();
        let read = get(&client(&[learner, 0]), "a").await.unwrap();
        assert_eq!(read.as_deref(), Some("1"));
    }
    let alone = put(&client(&[learner]), "a", "2").await;
    assert_eq!(alone, Err(Error::NotSupportedForLearner));
}
