//! The fuzz target of the log: whatever its records say and whatever damages them, it opens whole or not at all.
//!
//! An input is a sequence of steps of four bytes. Records get valid checksums, which no mutation would find.

use std::path::Path;
use std::sync::Arc;

use seams::{Disk, FaultDisk, RealClock, RealNet, Seams, SeededRng, Threads};

use super::record::{Chain, Record, SEAL_BYTES, decode_checked};
use super::salvage::Salvage;
use super::segment::{Directory, FIRST, Header};
use super::{LogRecord, Recovered, Vote, Wal, WalConfig, WalError, recovery};
use crate::fuzz::Target;
use crate::position::LogPosition;

pub(crate) const TARGET: Target = Target {
    name: "log",
    run,
    seeds,
};

const DIR: &str = "/log";
const SEGMENT_BYTES: u32 = 4096;
const SEGMENTS_MAX: usize = 4;

// The first byte of a step.
const ENTRY: u8 = 0;
const VOTE: u8 = 1;
const TRUNCATE: u8 = 2;
const PURGE: u8 = 3;
const COMMIT: u8 = 4;
const SYNC: u8 = 5;
const NEXT_SEGMENT: u8 = 6;
const DAMAGE: u8 = 7;

fn run(input: &[u8]) -> bool {
    // Kinds and lengths that no writer produces.
    _ = decode_checked(input, 0, 0, false);

    let seams = Seams {
        clock: Arc::new(RealClock),
        rng: Arc::new(SeededRng::new(1)),
        disk: Arc::new(FaultDisk::new(1)),
        net: Arc::new(RealNet),
        threads: Threads::Simulated,
    };
    let directory = Directory::new(Path::new(DIR), &seams);
    let (steps, _) = input.as_chunks::<4>();
    seams.disk.create_dir_all(&directory.path).expect("a disk");
    let segments = write(steps);
    for (sequence, bytes) in (1..).zip(&segments) {
        let path = directory.segment_path(sequence);
        seams.disk.write_atomic(&path, bytes).expect("a disk");
    }
    let sound = open(&seams);
    for step in steps.iter().filter(|step| step[0] % 8 == DAMAGE) {
        damage(&*seams.disk, &directory, segments.len(), *step);
    }

    let salvage = Salvage::read(&directory.path, &seams, None).expect("a salvage");
    let salvaged = salvage.into_wal(&directory.path, &seams);
    read_all(&salvaged.expect("a salvaged log"));
    if let (Ok(sound), Ok(damaged)) = (&sound, open(&seams)) {
        assert_eq!(*sound, damaged, "the receipt has missed a loss");
    }
    sound.is_ok()
}

/// Opens the log and issues its receipt, as a member does.
fn open(seams: &Seams) -> Result<(Recovered, Vec<LogRecord>), WalError> {
    let config = WalConfig {
        segment_bytes: SEGMENT_BYTES.into(),
        cache_bytes: 0,
        ..WalConfig::default()
    };
    let opened = recovery::open(Path::new(DIR), seams, config)?;
    let shared = Arc::clone(&opened.writer.shared);
    opened.writer.write_receipt().expect("a receipt");
    shared.receipt.open(&shared.directory).expect("a receipt");
    let recovered = Recovered {
        dropped_tail: false,
        ..opened.recovered
    };
    Ok((recovered, read_all(&Wal { shared })))
}

fn read_all(wal: &Wal) -> Vec<LogRecord> {
    let entries = wal.read(0, u64::MAX, usize::MAX).expect("the entries");
    for (entry, index) in entries.iter().zip(wal.first_index().unwrap_or(0)..) {
        assert_eq!(Some(entry.position), wal.position_of(index));
    }
    let last = entries.last().map(|entry| entry.position);
    assert_eq!(last.or(wal.purged()), wal.last());
    entries
}

/// The bytes of the segments.
fn write(steps: &[[u8; 4]]) -> Vec<Vec<u8>> {
    let mut segments = Vec::new();
    let (mut bytes, mut chain) = start_segment(1);
    for &[kind, term, index, detail] in steps {
        let (term, index) = (term.into(), index.into());
        let position = LogPosition { term, index };
        let record = match kind % 8 {
            ENTRY => Record::Entry {
                position,
                kind: detail,
                payload: &[detail; 256][..detail.into()],
            },
            VOTE => Record::Vote(Vote {
                term,
                node: index,
                committed: detail > 0,
            }),
            TRUNCATE => Record::Truncate((detail > 0).then_some(index)),
            PURGE => Record::Purge(position),
            COMMIT => Record::Commit(position),
            SYNC => {
                chain.durable = chain.at;
                continue;
            }
            NEXT_SEGMENT if segments.len() + 1 < SEGMENTS_MAX => {
                chain.encode(&Record::Seal, &mut bytes);
                segments.push(bytes);
                (bytes, chain) = start_segment(segments.len() as u32 + 1);
                continue;
            }
            _ => continue,
        };
        if bytes.len() + record.frame_len() + SEAL_BYTES <= SEGMENT_BYTES as usize {
            chain.encode(&record, &mut bytes);
        }
    }
    segments.push(bytes);
    for bytes in &mut segments {
        bytes.resize(SEGMENT_BYTES as usize, 0);
    }
    segments
}

fn start_segment(sequence: u32) -> (Vec<u8>, Chain) {
    let header = Header {
        sequence,
        salt: 0x5a17_5a17_5a17_0000 + u64::from(sequence),
        capacity: SEGMENT_BYTES,
        head_end: FIRST,
    };
    let chain = Chain {
        salt: header.salt,
        at: FIRST,
        previous: header.checksum(),
        durable: FIRST,
    };
    (header.encode().into(), chain)
}

/// Flips bits in a segment, or zeroes it or cuts it off from a place on.
fn damage(
    disk: &dyn Disk,
    directory: &Directory,
    segments: usize,
    [kind, high, low, mask]: [u8; 4],
) {
    let place = usize::from(u16::from_be_bytes([high, low]));
    let (segment, at) = (
        place / SEGMENT_BYTES as usize,
        place % SEGMENT_BYTES as usize,
    );
    let path = directory.segment_path((segment % segments) as u32 + 1);
    let mut bytes = disk.read(&path).expect("a segment");
    match (kind / 8, bytes.get_mut(at..)) {
        (0, Some([byte, ..])) => *byte ^= mask,
        (1, Some(rest)) => rest.fill(0),
        _ => bytes.truncate(at),
    }
    disk.write_atomic(&path, &bytes).expect("a disk");
}

fn seeds() -> Vec<Vec<u8>> {
    let steps = [
        [VOTE, 1, 1, 1],
        [ENTRY, 1, 0, 9],
        [ENTRY, 1, 1, 0],
        [SYNC, 0, 0, 0],
        [ENTRY, 1, 2, 200],
        [COMMIT, 1, 1, 0],
        [NEXT_SEGMENT, 0, 0, 0],
        [TRUNCATE, 0, 1, 1],
        [ENTRY, 2, 2, 30],
        [SYNC, 0, 0, 0],
        [PURGE, 1, 0, 0],
        [ENTRY, 2, 3, 1],
    ];
    let damages = [[DAMAGE, 0x12, 0x30, 1], [DAMAGE + 8, 0x12, 0x68, 0]];
    let damaged = |damage: [u8; 4]| [steps.as_flattened(), &damage].concat();
    damages.map(damaged).into()
}
