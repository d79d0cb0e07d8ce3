//! One case: finds the largest legal size by dry runs, and compares the CPU time at that size with that at a tenth.

use std::time::Duration;

use anyhow::{Result, ensure};
use http::StatusCode;
use serde_json::Value;
use tokio::time::sleep;

use super::Options;
use super::cases::Case;
use super::examples::Usage;
use super::requests::{Object, READS_AND_PATCHES, stride};
use super::site::Site;
use super::testbed::Testbed;
use super::verdict::{Limit, Outcome, Step, compare};
use crate::http::{Answer, Request};

/// The count at which a way to grow is tried.
const FEW: usize = 2;
/// A case whose sites cannot add this many bytes is too small to measure.
const BYTES_MIN: usize = 2048;
/// How often the sizes are halved if a create refuses them.
const HALVINGS: usize = 2;
/// The longest query: a URL may have 64 KiB.
const QUERY_BYTES: usize = 60_000;
/// Attempts at a create that waits for a ServiceAccount or a CustomResourceDefinition, and the pause between them.
const TRIES: usize = 10;
const RETRY: Duration = Duration::from_millis(100);

/// Each site of a case, and the count that is added to it.
type Sizes = Vec<(Site, usize)>;

/// The API server refuses a request that the case needs.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct Refused(String);

/// A case on a testbed.
pub(crate) struct Trial<'a> {
    pub(crate) testbed: &'a mut Testbed,
    pub(crate) case: &'a Case<'a>,
    pub(crate) options: &'a Options,
}

impl<'a> Trial<'a> {
    /// Runs the case. After an error, the testbed is unfit for another.
    pub(crate) async fn run(&mut self) -> Result<Outcome> {
        match self.search().await {
            Err(error) if error.is::<Refused>() => {
                Ok(Outcome::NotGrown(error.root_cause().to_string()))
            }
            result => result,
        }
    }

    async fn search(&mut self) -> Result<Outcome> {
        let namespace = self.testbed.new_namespace().await?;
        let largest = self.find_largest(&namespace).await;
        let mut largest = self.clean_up(&namespace, largest).await?;
        let added = self.bytes(&largest).saturating_sub(self.bytes(&[]));
        if added < BYTES_MIN || largest.iter().any(|(_, count)| *count < 10) {
            return Ok(Outcome::Small(describe("the limit is", &largest)));
        }
        // A dry run neither allocates nor stores, so it accepts more than a create does.
        for _ in 0..HALVINGS {
            match self.compare_at(&largest).await {
                Err(error) if error.is::<Refused>() => largest = divided(&largest, 2),
                result => return result,
            }
        }
        self.compare_at(&largest).await
    }

    async fn compare_at(&mut self, largest: &Sizes) -> Result<Outcome> {
        let counts = Vec::from_iter(largest.iter().map(|(_, count)| *count));
        let mut is_repeat = false;
        loop {
            let small = self.run_at(&divided(largest, 10), stride(largest)).await?;
            let large = self.run_at(largest, stride(largest)).await?;
            match compare(&counts, &small, &large) {
                // A finding must show twice, since background work may have fallen into a step.
                Outcome::Finding(_) if !is_repeat => is_repeat = true,
                outcome => return Ok(outcome),
            }
        }
    }

    async fn find_largest(&self, namespace: &str) -> Result<Sizes> {
        let sites = &self.case.sites;
        let unchanged: Sizes = sites.iter().map(|site| (site.clone(), 0)).collect();
        let objects = self.objects(&unchanged, namespace);
        // Dry runs may need these objects. A lone one is left out, since its addresses would then be taken.
        if objects.len() > 1 || objects[0].grows_in_part() {
            for object in &objects {
                let created = self.create(object);
                self.testbed.measure("the example", created).await?;
            }
        }
        // One site may need the other, as a selector needs its labels.
        let mut sizes = match self.choose_growth(sites.iter(), namespace).await {
            Err(error) if error.is::<Refused>() && sites.len() > 1 => {
                self.choose_growth(sites.iter().rev(), namespace).await?
            }
            result => result?,
        };
        for index in 0..sizes.len() {
            let mut limit = Limit::new(FEW, self.count_max(&sizes, index));
            while let Some(count) = limit.next_count() {
                sizes[index].1 = count;
                limit.record(count, self.refusal(&sizes, namespace).await?.is_none());
            }
            sizes[index].1 = limit.accepted;
        }
        Ok(sizes)
    }

    async fn choose_growth(
        &self,
        sites: impl Iterator<Item = &Site>,
        namespace: &str,
    ) -> Result<Sizes> {
        let mut sizes = Sizes::new();
        'sites: for site in sites {
            let mut first_refusal = None;
            for alternative in site.alternatives() {
                sizes.push((alternative, FEW));
                let Some(refusal) = self.refusal(&sizes, namespace).await? else {
                    continue 'sites;
                };
                first_refusal.get_or_insert(refusal);
                sizes.pop();
            }
            return Err(Refused(first_refusal.unwrap_or_default()).into());
        }
        Ok(sizes)
    }

    /// The count at which a site fills its share of the bytes of its object.
    fn count_max(&self, sizes: &Sizes, index: usize) -> usize {
        let site = &sizes[index].0;
        let bytes = match self.case.scene.examples[site.example].usage {
            Usage::Query => QUERY_BYTES,
            Usage::Stored | Usage::Review => self.options.bytes,
        };
        let sharers = sizes.iter().filter(|(it, _)| it.example == site.example);
        let hundred = self.bytes(&[(site.clone(), 100)]) - self.bytes(&[(site.clone(), 0)]);
        bytes / sharers.count() * 100 / hundred.max(1)
    }

    /// Why a dry run of the grown objects fails, if it does.
    async fn refusal(&self, sizes: &Sizes, namespace: &str) -> Result<Option<String>> {
        for object in self.objects(sizes, namespace) {
            if object.sites.is_empty() {
                continue;
            }
            let mut requests = object.create("dryRun=All");
            if !object.grows_in_part() {
                requests.truncate(1);
            } else if object.sites.len() == 1 {
                // The create would collide with what the existing object has allocated.
                requests.remove(0);
            }
            for request in requests {
                let step = describe("a dry run", sizes);
                let (answer, _) = self.testbed.measure(&step, self.send(&request)).await?;
                // An object is validated before it is found to exist.
                if !answer.status.is_success() && answer.status != StatusCode::CONFLICT {
                    return Ok(Some(message(&answer)));
                }
            }
        }
        Ok(None)
    }

    async fn run_at(&mut self, sizes: &Sizes, stride: usize) -> Result<Vec<Step>> {
        let namespace = self.testbed.new_namespace().await?;
        let steps = self.steps(sizes, stride, &namespace).await;
        self.clean_up(&namespace, steps).await
    }

    async fn steps(&self, sizes: &Sizes, stride: usize, namespace: &str) -> Result<Vec<Step>> {
        let objects = self.objects(sizes, namespace);
        self.testbed.settle("the previous run").await?;
        let create = async {
            for object in &objects {
                self.create(object).await?;
            }
            self.testbed.until_idle().await.map(|()| StatusCode::OK)
        };
        let mut steps = vec![self.step("create", sizes, create).await?];
        for object in stored(&objects).filter(|object| !object.sites.is_empty()) {
            let requests = READS_AND_PATCHES
                .into_iter()
                .zip(object.reads_and_patches(stride));
            let without = &self.options.without;
            for (name, request) in requests.filter(|(name, _)| !without.iter().any(|it| it == name))
            {
                let call = async { Ok(self.testbed.api.call(&request).await?.status) };
                steps.push(self.step(name, sizes, call).await?);
            }
        }
        let touches = stored(&objects).map(Object::touch).collect();
        let deletes = stored(&objects).rev().flat_map(Object::delete).collect();
        for (name, requests) in [("update", touches), ("delete", deletes)] {
            steps.push(self.step(name, sizes, self.write(requests)).await?);
        }
        Ok(steps)
    }

    async fn step(
        &self,
        name: &'static str,
        sizes: &Sizes,
        work: impl Future<Output = Result<StatusCode>>,
    ) -> Result<Step> {
        let (status, cpu) = self.testbed.measure(&describe(name, sizes), work).await?;
        Ok(Step { name, status, cpu })
    }

    /// Sends requests, and waits for the work that they cause. Returns the status of the first.
    async fn write(&self, requests: Vec<Request>) -> Result<StatusCode> {
        let mut first = None;
        for request in &requests {
            first.get_or_insert(self.testbed.api.call(request).await?.status);
        }
        self.testbed.until_idle().await?;
        Ok(first.unwrap_or_default())
    }

    async fn create(&self, object: &Object<'_>) -> Result<()> {
        for request in object.create("") {
            let answer = self.send(&request).await?;
            ensure!(answer.status.is_success(), Refused(message(&answer)));
        }
        Ok(())
    }

    async fn send(&self, request: &Request) -> Result<Answer> {
        for _ in 1..TRIES {
            let answer = self.testbed.api.call(request).await?;
            let lacks_account = answer.status == 403 && message(&answer).contains("not found");
            if !lacks_account && answer.status != 404 {
                return Ok(answer);
            }
            sleep(RETRY).await;
        }
        self.testbed.api.call(request).await
    }

    /// Deletes the objects and their namespace, unless the result says that the testbed is lost anyway.
    async fn clean_up<T>(&self, namespace: &str, result: Result<T>) -> Result<T> {
        if result.as_ref().is_err_and(|error| !error.is::<Refused>()) {
            return result;
        }
        let objects = self.objects(&[], namespace);
        let mut requests: Vec<_> = stored(&objects).rev().flat_map(Object::delete).collect();
        let path = format!("/api/v1/namespaces/{namespace}");
        // A pod's grace period would move its removal into a later case.
        let pods = format!("{path}/pods?gracePeriodSeconds=0");
        requests.extend([Request::delete(&path), Request::delete(&pods)]);
        let deleted = self.write(requests);
        self.testbed.measure("the clean-up", deleted).await?;
        result
    }

    fn objects<'s>(&self, sizes: &'s [(Site, usize)], namespace: &str) -> Vec<Object<'s>>
    where
        'a: 's,
    {
        let examples = self.case.scene.examples.iter().enumerate();
        let objects = examples.map(|example| Object::new(example, sizes, namespace));
        objects.collect()
    }

    fn bytes(&self, sizes: &[(Site, usize)]) -> usize {
        self.objects(sizes, "ns").iter().map(Object::bytes).sum()
    }
}

fn stored<'o>(objects: &'o [Object<'o>]) -> impl DoubleEndedIterator<Item = &'o Object<'o>> {
    let objects = objects.iter();
    objects.filter(|object| object.example.usage == Usage::Stored)
}

fn divided(sizes: &Sizes, divisor: usize) -> Sizes {
    let sizes = sizes.iter().cloned();
    sizes.map(|(site, count)| (site, count / divisor)).collect()
}

fn describe(step: &str, sizes: &Sizes) -> String {
    let counts = Vec::from_iter(sizes.iter().map(|(_, count)| count));
    format!("{step} at {counts:?}")
}

/// The beginning of a refusal, which may quote a whole object.
fn message(answer: &Answer) -> String {
    let status: Value = serde_json::from_slice(&answer.body).unwrap_or_default();
    let text = status["message"].as_str().unwrap_or_default();
    format!("{} {text:.200}", answer.status.as_u16()).replace('\n', " ")
}
