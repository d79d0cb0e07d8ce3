//! K1: informers with selectors resume on other servers while objects change, enter and leave their selections.

use anyhow::Result;
use async_trait::async_trait;
use futures::future::{join, join_all, try_join_all};
use tokio::sync::Mutex;

use super::config_maps::{Selector, churn};
use super::informer::Informer;
use crate::kubernetes::checkers;
use crate::kubernetes::resource::{CONFIG_MAPS, Resource};
use crate::kubernetes::workload::{Checker, Context, Workload};

pub(in crate::kubernetes) const NAME: &str = "watches";
const KEYS: usize = 10;
const WRITERS: usize = 3;
const INFORMERS_PER_SELECTOR: u64 = 3;

#[derive(Default)]
pub(super) struct Watches {
    informers: Mutex<Vec<Informer>>,
}

#[async_trait]
impl Workload for Watches {
    fn name(&self) -> &'static str {
        NAME
    }

    fn description(&self) -> &'static str {
        "K1: a watch that moves between servers receives every change once and in order"
    }

    fn resources(&self) -> Vec<Resource> {
        vec![CONFIG_MAPS]
    }

    fn checkers(&self) -> Vec<Checker> {
        vec![checkers::watches::check]
    }

    async fn run(&self, context: &Context) {
        let mut informers = self.informers.lock().await;
        let copies = if context.is_foreign {
            1
        } else {
            INFORMERS_PER_SELECTOR
        };
        for copy in 0..copies {
            let name = Selector::Name(format!("{NAME}-{copy}"));
            for selector in [Selector::All, Selector::Red, Selector::NotRed, name] {
                let dice = context.dice((WRITERS + informers.len()) as u64);
                informers.push(Informer::new(NAME, selector, dice));
            }
        }
        let writers = (0..WRITERS)
            .map(|writer| churn(context, NAME, KEYS, context.dice(writer as u64), WRITERS));
        join(
            join_all(writers),
            join_all(informers.iter_mut().map(|informer| informer.run(context))),
        )
        .await;
    }

    async fn quiesce(&self, context: &Context) -> Result<()> {
        let mut informers = self.informers.lock().await;
        try_join_all(
            informers
                .iter_mut()
                .map(|informer| informer.converge(context)),
        )
        .await?;
        Ok(())
    }
}
