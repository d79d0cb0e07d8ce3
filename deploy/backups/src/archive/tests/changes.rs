//! The history of chosen keys.

use super::*;

#[tokio::test]
async fn history_visits_an_overlap_of_timelines_once_and_reports_a_gap_between_them() {
    for overlaps in [true, false] {
        let mut cluster = Cluster::start().await;
        let (dir, new) = (cluster.dir.path().join("master"), secret("2"));
        let after = cluster.put_segment("/key").await;
        let early = cluster.put_segment("/key").await;
        let between = cluster.put("/key", "").await;
        secret("1").keep(&dir).unwrap();
        fs::write(Secret::path(&dir), new.to_string()).unwrap();
        let context = cluster.reopened(&new, cluster.context.policy).await;
        previous::publish(&context).await.unwrap();
        let mut archiver = Archiver::new(context.clone(), context.journal());
        archiver.append(Duration::ZERO).await.unwrap();
        snapshot::take(&context).await.unwrap();
        let late = cluster.put("/key", "").await;
        if overlaps {
            cluster.archive().await;
        }
        let last = cluster.put("/key", "").await;
        archiver.append(Duration::ZERO).await.unwrap();

        let mut seen = Vec::new();
        let visit = async |change: Change| seen.push(change.position.revision);
        let is_complete = history(&cluster.target, &new, after, |key| key == b"/key", visit).await;
        let mut wanted = vec![early, between, late, last];
        wanted.retain(|revision| overlaps || *revision != between);
        assert_eq!((seen, is_complete.unwrap()), (wanted, overlaps));
    }
}
