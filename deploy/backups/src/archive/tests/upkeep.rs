//! Retention, free space and the replacement of the secret.

use super::*;

impl Cluster {
    fn setup(&self, secret: &Secret, policy: Policy) -> Setup {
        Setup {
            member: self.member.clone(),
            target: self.target.clone(),
            secret: secret.clone(),
            master_dir: self.context.master_dir.clone(),
            policy,
            last_rotation: |_| Ok(None),
            status: self.context.status.clone(),
            is_local_copy: false,
        }
    }

    /// Starts the timeline of a new secret, on a master that has kept only the one before it.
    async fn replace_secret(&self, old: &Secret, new: &Secret) -> Arc<Context> {
        let dir = self.dir.path().join("master");
        let kept = old.keep(&dir).unwrap();
        fs::write(Secret::path(&dir), new.to_string()).unwrap();
        let context = self.reopened(new, self.context.policy).await;
        previous::publish(&context).await.unwrap();
        fs::remove_file(kept).unwrap();
        let mut archiver = Archiver::new(context.clone(), context.journal());
        archiver.append(Duration::ZERO).await.unwrap();
        context
    }

    /// The same master after a restart with these settings.
    pub(super) async fn reopened(&self, secret: &Secret, policy: Policy) -> Arc<Context> {
        let setup = self.setup(secret, policy);
        Arc::new(
            Context::open(&setup, secret, &self.context.tasks)
                .await
                .unwrap(),
        )
    }
}

#[tokio::test]
async fn published_settings_and_unreadable_records_prevent_deletion() {
    let cluster = Cluster::start().await;
    prune::publish(&cluster.context).await.unwrap();
    let short = Policy {
        interval: Duration::ZERO,
        retention: 1,
        history: Duration::ZERO,
    };
    let context = cluster.reopened(&secret("1"), short).await;
    let mut files = Vec::new();
    for _ in 0..3 {
        let record = snapshot::take(&context).await.unwrap();
        files.push(PathBuf::from(context.timeline.backups.path(&record.file)));
    }
    fs::write(files[0].with_extension("json"), "{").unwrap();
    files.push(files[0].with_file_name("0-notes.backup"));
    fs::write(&files[3], "").unwrap();
    let remaining = async || {
        prune::run(&context).await.unwrap();
        Vec::from_iter(files.iter().map(|file| file.exists()))
    };
    assert_eq!(remaining().await, [true; 4]);
    // Shorter settings that their master did not write.
    let forged = serde_json::to_vec(&short.retention()).unwrap();
    let name = format!("{:016x}.json", cluster.member.id());
    let settings = context.timeline.root.child("retention");
    settings.replace(&name, forged).await.unwrap();
    let paused = prune::run(&context).await.unwrap_err();
    assert_has(&paused.to_string(), "not authenticated");
    assert!(files.iter().all(|file| file.exists()));
    prune::publish(&context).await.unwrap();
    assert_eq!(remaining().await, [true, false, true, true]);
    // The first backup was taken under the defaults.
    assert_eq!(context.read_backups().await.unwrap().good.len(), 2);
}

#[tokio::test]
async fn the_archive_stops_above_the_eviction_threshold_of_a_node() {
    let mut cluster = Cluster::start().await;
    let node = format!(
        "container-runtime-endpoint: /a\nroot-dir: {}\neviction-hard: nodefs.available<99.99%",
        cluster.dir.path().display()
    );
    fs::write(cluster.dir.path().join("master/node.yaml"), node).unwrap();
    cluster.put("/a", "").await;
    let appended = cluster.archiver.append(Duration::ZERO).await;
    assert!(matches!(appended, Err(ArchiveError::Full { .. })));
}

#[tokio::test]
async fn a_new_secret_opens_earlier_points_and_the_previous_one_does_not_reveal_it() {
    let mut cluster = Cluster::start().await;
    let (dir, old, new) = (cluster.dir.path().join("master"), secret("1"), secret("2"));
    let early = cluster.put_segment("/early").await;
    old.keep(&dir).unwrap();
    fs::write(Secret::path(&dir), new.to_string()).unwrap();
    fs::write(dir.join("pki/ca.key"), "rotated").unwrap();
    cluster.put_segment("/between").await;
    assert_has(
        &snapshot::take(&cluster.context)
            .await
            .unwrap_err()
            .to_string(),
        "has changed",
    );
    let context = cluster.reopened(&new, cluster.context.policy).await;
    previous::publish(&context).await.unwrap();
    let latest = snapshot::take(&context).await.unwrap().revision;
    // A slower master still writes to the earlier timeline.
    cluster.put_segment("/overlap").await;

    for (point, revision) in [(Point::Revision(early), early), (Point::Latest, latest)] {
        let state = restore(&cluster.target, point, &new).await.unwrap();
        assert_eq!(state.keys, cluster.keys_at(revision));
        let files = state.shared.unwrap().open(&new).unwrap().files;
        assert_eq!(files["pki/ca.key"], b"rotated");
    }
    let state = restore(&cluster.context.timeline.root, Point::Latest, &old).await;
    let keys = state.unwrap().shared.unwrap().open(&old).unwrap();
    assert!(!keys.files.contains_key("pki/backup.secret"));
    assert_ne!(keys.files["pki/ca.key"], b"rotated");
}

#[tokio::test]
async fn the_newest_secret_restores_every_point_across_replacements() {
    let cluster = Cluster::start().await;
    let [first, second, third] = ["1", "2", "3"].map(secret);
    let context = cluster.replace_secret(&first, &second).await;
    let between = cluster.put("/before-the-first-backup", "").await;
    let overlap = cluster.put("/in-both-timelines", "").await;
    snapshot::take(&context).await.unwrap();
    cluster.put("/later", "").await;
    let setup = Arc::new(cluster.setup(&first, context.policy));
    let handover = handover::run(setup, first, second.clone(), context.tasks.child());
    tokio::time::timeout(Duration::from_secs(60), handover)
        .await
        .unwrap();

    // This timeline has no backup yet.
    cluster.replace_secret(&second, &third).await;
    for revision in [between, overlap] {
        let state = restore(&cluster.target, Point::Revision(revision), &third)
            .await
            .unwrap();
        assert_eq!(state.keys, cluster.keys_at(revision));
        assert!(!third.is_replaced_in(&state.shared.unwrap().open(&third).unwrap()));
    }
}

#[tokio::test]
async fn uploads_to_a_bucket_carry_a_checksum() {
    use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};

    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let keys = ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"];
    let options = S3Options {
        endpoint: Some(format!("http://{}", listener.local_addr().unwrap())),
        environment: keys.map(|name| (name.into(), "test".into())).into(),
        ..S3Options::default()
    };
    let target = Target::open(&"s3://locked".parse().unwrap(), &options).unwrap();
    let serving = async {
        let (mut socket, mut head) = (
            BufReader::new(listener.accept().await.unwrap().0),
            String::new(),
        );
        while socket.read_line(&mut head).await.unwrap() > 2 {}
        socket
            .write_all(b"HTTP/1.1 200 OK\r\netag: a\r\ncontent-length: 0\r\n\r\n")
            .await
            .unwrap();
        Ok((head, socket))
    };
    let ((head, _), _) = tokio::try_join!(serving, target.create("a", b"abc".into())).unwrap();
    assert_has(
        &head,
        "x-amz-checksum-sha256: ungWv48Bz+pBQUDeXa4iI7ADYaOWF3qctBD/YfIAFa0=",
    );
}

#[tokio::test]
async fn only_a_hole_that_a_backup_needs_is_a_problem() {
    let mut cluster = Cluster::start().await;
    let first = cluster.context.read_backups().await.unwrap().good.remove(0);
    for key in ["/1", "/2"] {
        cluster.put_segment(key).await;
    }
    cluster.back_up().await;
    let timeline = &cluster.context.timeline;
    let hole = std::iter::once(segment_name(1));
    timeline.segments.delete(hole).await.unwrap();
    let has_hole = async || {
        let problems = list(&cluster.target).await.unwrap().remove(0).problems;
        problems.iter().any(|one| one.ends_with("is missing"))
    };
    assert!(has_hole().await);
    let expired = [timeline::record_name(&first.file), first.file];
    timeline.backups.delete(expired.into_iter()).await.unwrap();
    assert!(!has_hole().await);
}
