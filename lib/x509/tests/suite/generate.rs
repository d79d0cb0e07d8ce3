//! Seeded certificates, requests and bundles. Every other one is damaged.

use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use x509::der::{implicit, sequence, value};
use x509::pem;

use crate::build::*;

const SEEDS: u64 = 20_000;

pub(crate) struct Case {
    pub(crate) input: Vec<u8>,
    pub(crate) is_damaged: bool,
}

pub(crate) fn cases(generate: fn(&mut StdRng, bool) -> Vec<u8>) -> Vec<Case> {
    let case = |seed: u64| {
        let is_damaged = seed.is_multiple_of(2);
        let input = generate(&mut StdRng::seed_from_u64(seed), is_damaged);
        Case { input, is_damaged }
    };
    (0..SEEDS).map(case).collect()
}

fn damage(rng: &mut StdRng, bytes: &mut Vec<u8>) {
    if bytes.is_empty() {
        return;
    }
    let at = rng.random_range(0..bytes.len());
    match rng.random_range(0..6) {
        0 => bytes[at] ^= 1 << rng.random_range(0..8),
        1 => bytes[at] = rng.random(),
        2 => bytes.truncate(at),
        3 => bytes.extend([5, 0]),
        // A length in the long form, which only BER allows.
        4 => bytes.insert(1, 0x81),
        _ => drop(bytes.splice(0..0, [SET, 0])),
    }
}

fn subject(rng: &mut StdRng, is_damaged: bool) -> Vec<u8> {
    let texts = [
        "admin",
        "system:node:a_b",
        "",
        "1 2",
        "a*&",
        "é",
        "a\0",
        "\u{fffe}",
        "𝄞",
    ];
    let mut sets = Vec::new();
    for _ in 0..rng.random_range(0..5) {
        let mut set = Vec::new();
        for _ in 0..rng.random_range(1..3) {
            let kind = [CN, CN, O, O, OU, UID].choose(rng).unwrap();
            let tags = [UTF8, UTF8, UTF8, T61, T61, BMP, PRINTABLE, 0x12, 0x16];
            let tag = *tags.choose(rng).unwrap();
            let text = texts.choose(rng).unwrap();
            set.extend(match tag == BMP && rng.random_bool(0.8) {
                true => attribute(kind, tag, bmp(text)),
                false => attribute(kind, tag, text),
            });
        }
        sets.push(value(SET, &set));
    }
    if is_damaged && !sets.is_empty() {
        let at = rng.random_range(0..sets.len());
        damage(rng, &mut sets[at]);
    }
    sequence(sets)
}

/// Inserts the kinds of text on which PEM readers differ.
fn damage_pem(rng: &mut StdRng, mut text: String) -> String {
    let pieces = [
        "\n",
        "\r",
        " ",
        "\t",
        "\x0b",
        "=",
        ":",
        "k: v\n",
        "-",
        "A",
        "\u{a0}",
        "\n-----BEGIN X-----\n",
        "\n-----END X-----\n",
        "x-----BEGIN ",
        "\n-----BEGIN a: b\n",
    ];
    for _ in 0..rng.random_range(1..4) {
        let breaks: Vec<usize> = text.match_indices('\n').map(|(at, _)| at).collect();
        let at = match rng.random_range(0..4) {
            0 => text.floor_char_boundary(rng.random_range(0..text.len())),
            1 => *breaks.choose(rng).unwrap(),
            2 => breaks.choose(rng).unwrap() + 1,
            _ => 0,
        };
        text.insert_str(at, pieces.choose(rng).unwrap());
    }
    text
}

pub(crate) fn any_certificate(rng: &mut StdRng, is_damaged: bool) -> Vec<u8> {
    certificate(&subject(rng, is_damaged))
}

pub(crate) fn any_request(rng: &mut StdRng, is_damaged: bool) -> Vec<u8> {
    let damaged_part = is_damaged.then(|| rng.random_range(0..3));
    let candidates = [
        implicit(2, b"a.b"),
        implicit(2, "é".as_bytes()),
        implicit(1, b"a@b"),
        implicit(7, &[10, 0, 0, 1]),
        implicit(7, &[1]),
        implicit(8, &[1]),
    ];
    let mut attributes = Vec::new();
    while rng.random_bool(0.4) {
        let chosen: Vec<Vec<u8>> = candidates.sample(rng, 2).cloned().collect();
        attributes.extend(names(&chosen));
    }
    if damaged_part == Some(0) {
        damage(rng, &mut attributes);
    }
    let text = request(&subject(rng, damaged_part == Some(1)), &attributes);
    match damaged_part {
        Some(2) => (damage_pem(rng, text) + &request(&subject(rng, false), &[])).into_bytes(),
        _ => text.into_bytes(),
    }
}

pub(crate) fn any_bundle(rng: &mut StdRng, is_damaged: bool) -> Vec<u8> {
    let mut block = |_| pem::encode("X", &vec![7; rng.random_range(0..100)]);
    let text: String = (0..3).map(&mut block).collect();
    match is_damaged {
        true => damage_pem(rng, text).into_bytes(),
        false => text.into_bytes(),
    }
}
