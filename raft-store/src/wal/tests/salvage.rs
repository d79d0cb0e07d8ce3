//! Damaged logs, and what is left of them.

use super::*;

/// The offset of an entry's payload in a first segment that holds only entries.
fn payload_of(index: u64) -> u64 {
    512 + index * 144 + 50
}

fn boot(disk: &FaultDisk, id: &[u8]) {
    let dir = std::path::Path::new("/proc/sys/kernel/random");
    disk.create_dir_all(dir).unwrap();
    disk.write_atomic(&dir.join("boot_id"), id).unwrap();
}

async fn damaged_at(index: u64) -> FaultDisk {
    let disk = FaultDisk::new(1);
    boot(&disk, b"first");
    let log = open(&disk);
    log.append(1, 0..10).await;
    log.tasks.shutdown().await;
    disk.flip_bit(&files(&disk, ".wal")[0], payload_of(index), 0)
        .unwrap();
    assert!(matches!(
        try_open(&disk, small()),
        Err(WalError::Corrupt { .. })
    ));
    disk
}

fn last_and_floor(disk: &FaultDisk, applied: Option<LogPosition>) -> [Option<LogPosition>; 2] {
    let left = Salvage::read(&dir(), &seams(disk), applied).unwrap();
    assert!(left.is_bounded);
    [left.last(), left.floor()]
}

#[tokio::test]
async fn damage_loses_nothing_that_the_database_has() {
    let disk = damaged_at(4).await;
    assert_eq!(
        last_and_floor(&disk, Some(at(1, 4))),
        [Some(at(1, 9)), None]
    );
    assert_eq!(
        last_and_floor(&disk, Some(at(1, 2))),
        [Some(at(1, 3)), Some(at(1, 9))]
    );
}

#[tokio::test]
async fn a_lost_end_is_bounded_by_the_receipt_only_until_a_reboot() {
    let disk = damaged_at(9).await;
    assert_eq!(
        last_and_floor(&disk, None),
        [Some(at(1, 8)), Some(at(1, 9))]
    );
    boot(&disk, b"second");
    assert_eq!(
        last_and_floor(&disk, None),
        [Some(at(1, 8)), Some(at(1, u64::MAX))]
    );
}

#[tokio::test]
async fn entries_behind_a_lost_truncation_do_not_continue_the_older_ones() {
    let disk = FaultDisk::new(1);
    let log = open(&disk);
    log.append(1, 0..3).await;
    log.truncate(Some(1)).await;
    log.append(2, 2..5).await;
    log.tasks.shutdown().await;
    // The truncation, and the entry that replaced 1/2.
    for offset in [payload_of(3) - 30, payload_of(3) + 32] {
        disk.flip_bit(&files(&disk, ".wal")[0], offset, 0).unwrap();
    }
    assert_eq!(
        last_and_floor(&disk, None),
        [Some(at(1, 2)), Some(at(2, 4))]
    );
}

#[tokio::test]
async fn the_floor_outlives_restarts_until_the_log_reaches_it() {
    let disk = damaged_at(4).await;
    let left = Salvage::read(&dir(), &seams(&disk), None).unwrap();
    disk.remove_dir_all(&dir()).unwrap();
    left.write(&dir(), &seams(&disk), small(), 7).await.unwrap();
    let log = open(&disk);
    assert_eq!(
        log.wal.vote().map(|vote| (vote.term, vote.node)),
        Some((2, 7))
    );
    log.append(1, 4..9).await;
    let log = log.reopen(&disk).await;
    assert_eq!(log.wal.floor(), Some(at(1, 9)));
    log.append(1, 9..10).await;
    assert_eq!(log.reopen(&disk).await.wal.floor(), None);
}

#[tokio::test]
async fn a_log_of_an_earlier_release_opens_and_gets_a_receipt() {
    let disk = FaultDisk::new(1);
    let log = open(&disk);
    log.append(1, 0..10).await;
    disk.remove_file(&dir().join("receipt")).unwrap();
    assert_eq!(log.reopen(&disk).await.entries(), run(1, 0..10));
    assert!(disk.exists(&dir().join("receipt")).unwrap());
}

#[tokio::test]
async fn a_spare_that_was_cut_short_gets_its_length_back() {
    let disk = FaultDisk::new(1);
    let log = open(&disk);
    log.append(1, 0..100).await;
    log.wal.purge(at(1, 98));
    log.settle().await;
    let mut spares = files(&disk, "");
    spares.retain(|path| path.to_string_lossy().contains("spare-"));
    assert!(!spares.is_empty());
    for path in spares {
        disk.overwrite(&path, &[0; 100]).unwrap();
    }
    log.append(1, 100..200).await;
    for path in files(&disk, ".wal") {
        assert_eq!(disk.read(&path).unwrap().len(), 4096, "{path:?}");
    }
}

#[tokio::test]
async fn a_longer_segment_from_before_a_repair_does_not_pass_for_the_log() {
    let disk = FaultDisk::new(1);
    let log = open(&disk);
    log.append(1, 0..10).await;
    log.tasks.shutdown().await;
    let path = files(&disk, ".wal").remove(0);
    let before = disk.read(&path).unwrap();
    disk.remove_dir_all(&dir()).unwrap();
    let log = open(&disk);
    log.wal.purge(at(1, 9));
    log.append(1, 10..11).await;
    log.tasks.shutdown().await;

    disk.overwrite(&path, &before).unwrap();
    assert!(matches!(
        try_open(&disk, small()),
        Err(WalError::Corrupt { .. })
    ));
    assert_eq!(
        last_and_floor(&disk, None),
        [Some(at(1, 9)), Some(at(1, u64::MAX))]
    );
}
