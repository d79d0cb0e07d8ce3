//! `bench growth`: a seeded search for work whose cost grows faster than the objects that cause it.
//!
//! - [`examples`]: valid objects; [`cases`]: what the schema lets grow in them; [`site`]: how it grows.
//! - [`requests`]: what is sent; [`testbed`]: the cluster and its CPU time.
//! - [`trial`]: the run of one case; [`verdict`]: its outcome.

mod cases;
mod examples;
mod requests;
mod site;
mod testbed;
#[cfg(test)]
mod tests;
mod trial;
mod verdict;

use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use clap::Parser;
use seams::{RealRng, Rng};

use self::cases::Case;
use self::testbed::Testbed;
use self::trial::Trial;
use self::verdict::Outcome;
use crate::network;
use crate::tasks::block_on;

/// Search for lists, maps and strings of which ten times the size costs over twenty times the CPU. Needs root.
///
/// Examples:
///   bench growth --trireme target/release/trireme --seconds 3600 --seed 7
///   bench growth --trireme target/release/trireme --only Deployment,selector --list
///   bench growth --trireme target/release/trireme --case core:ConfigMap/x.data
#[derive(Parser, Debug)]
#[command(verbatim_doc_comment)]
pub(crate) struct Options {
    /// The trireme binary.
    #[arg(long)]
    trireme: PathBuf,
    /// Start no case after this time.
    #[arg(long, default_value_t = 600)]
    seconds: u64,
    /// Decides the order of the cases [default: random]
    #[arg(long)]
    seed: Option<u64>,
    /// Only the cases whose names contain all of these words.
    #[arg(long, value_delimiter = ',')]
    only: Vec<String>,
    /// Only the case of this name; repeatable.
    #[arg(long)]
    case: Vec<String>,
    /// Leave out these steps, so that a known finding does not take the time.
    #[arg(long, value_delimiter = ',', value_parser = requests::READS_AND_PATCHES)]
    without: Vec<String>,
    /// Print the names of the cases in their order, and run none.
    #[arg(long)]
    list: bool,
    /// The size of the largest object. The default leaves a little of the store's 1.5 MiB.
    #[arg(long, default_value_t = 1_400_000)]
    bytes: usize,
    /// The CPU time after which a step is a finding, and the cluster is replaced.
    #[arg(long, default_value_t = 20)]
    deadline_seconds: u64,
    /// Real nodes, whose agents are measured too.
    #[arg(long, default_value_t = 1)]
    nodes: u16,
    /// Fail if there is a finding.
    #[arg(long)]
    strict: bool,
}

/// Runs the search, and prints its report.
pub(crate) fn run(options: &Options) -> Result<()> {
    let scenes = examples::load()?;
    let seed = options.seed.unwrap_or_else(|| RealRng.below(1_000_000));
    let mut cases = cases::all(&scenes);
    cases.retain(|case| options.only.iter().all(|word| case.name.contains(word)));
    cases.retain(|case| options.case.is_empty() || options.case.contains(&case.name));
    ensure!(!cases.is_empty(), "no case matches; --list names them");
    cases::shuffle(&mut cases, seed);
    if options.list {
        cases.iter().for_each(|case| println!("{}", case.name));
        return Ok(());
    }
    // The examples name webhooks and addresses, which the cluster must not reach.
    network::isolate()?;
    eprintln!("seed {seed}, {} cases", cases.len());
    let outcomes = block_on(search(options, &cases))??;

    let (mut findings, mut not_grown, mut small, mut linear) = (Vec::new(), Vec::new(), 0, 0);
    for (Case { name, .. }, outcome) in cases.iter().zip(&outcomes) {
        match outcome {
            Outcome::Finding(text) => findings.push(format!("--case {name}\n    {text}")),
            Outcome::NotGrown(text) => not_grown.push(format!("{name}\n    {text}")),
            Outcome::Small(_) => small += 1,
            Outcome::Linear(_) => linear += 1,
        }
    }
    let missing = Vec::from_iter(cases::without_example(&scenes));
    print_section("Lists and maps that no example has", &missing);
    print_section("Cases that could not be grown", &not_grown);
    print_section("Findings, with the argument that repeats each", &findings);
    println!(
        "Seed {seed}, up to {} bytes: {} findings, {linear} linear, {small} too small to measure, {} not grown, {} not reached",
        options.bytes,
        findings.len(),
        not_grown.len(),
        cases.len() - outcomes.len()
    );
    let has_failed = options.strict && !findings.is_empty();
    ensure!(!has_failed, "cost grows faster than size");
    Ok(())
}

/// The outcomes of the first cases, as many as the time allows.
async fn search(options: &Options, cases: &[Case<'_>]) -> Result<Vec<Outcome>> {
    let end = Instant::now() + Duration::from_secs(options.seconds);
    let mut outcomes = Vec::new();
    let mut running = None;
    for case in cases.iter().take_while(|_| Instant::now() < end) {
        let mut testbed = match running.take() {
            Some(testbed) => testbed,
            None => Testbed::start(options).await?,
        };
        let mut trial = Trial {
            testbed: &mut testbed,
            case,
            options,
        };
        let outcome = match trial.run().await {
            Ok(outcome) => {
                running = Some(testbed);
                outcome
            }
            // A step is overdue, or the master has died.
            Err(error) => Outcome::Finding(format!("{error:#}")),
        };
        eprintln!("{}: {outcome:?}", case.name);
        outcomes.push(outcome);
    }
    Ok(outcomes)
}

fn print_section(title: &str, lines: &[String]) {
    println!("{title}: {}", lines.len());
    lines.iter().for_each(|line| println!("  {line}"));
    println!();
}
