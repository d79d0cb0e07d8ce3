//! Requests that partition and heal a local cluster, and the state of its processes.

use super::Supervisor;
use crate::Unit;
use crate::control::{Answer, ProcessState};

impl Supervisor {
    pub(super) async fn partition(&mut self, names: &[String]) -> Answer {
        let units = self.layout.select(names)?;
        if units.is_empty() || units.len() == self.layout.units().count() {
            return Err("a partition needs processes on both sides".into());
        }
        self.set_partitioned(&units, true).await?;
        let names = list(&units);
        Ok(vec![format!(
            "partitioned {names} from the other processes"
        )])
    }

    /// Without names, heals every partition.
    pub(super) async fn heal(&mut self, names: &[String]) -> Answer {
        let mut units = match names {
            [] => self.layout.units().collect(),
            names => self.layout.select(names)?,
        };
        units.retain(|unit| self.switch.is_partitioned(*unit));
        self.set_partitioned(&units, false).await?;
        Ok(vec![match units.is_empty() {
            true => "there is no partition to heal".into(),
            false => format!("reconnected {}", list(&units)),
        }])
    }

    /// One line of JSON per process.
    pub(super) fn processes(&self) -> Vec<String> {
        let state = |unit: Unit| ProcessState {
            name: unit.to_string(),
            running: self.members.contains_key(&unit),
            partitioned: self.switch.is_partitioned(unit),
            region: self.layout.region(unit).map(String::from),
        };
        let states = self.layout.units().map(state);
        states
            .map(|one| serde_json::json!(one).to_string())
            .collect()
    }

    async fn set_partitioned(&mut self, units: &[Unit], is_cut: bool) -> Result<(), String> {
        for unit in units {
            if let (Some(balancer), Unit::Master(number)) = (&self.balancer, unit) {
                balancer.set_partitioned(usize::from(*number) - 1, is_cut);
            }
        }
        match self.switch.set(units, is_cut).await.as_slice() {
            [] => Ok(()),
            late => Err(format!(
                "the network has changed, but {} did not confirm it: a frozen process applies it when it resumes",
                list(late)
            )),
        }
    }
}

fn list(units: &[Unit]) -> String {
    let names: Vec<_> = units.iter().map(Unit::to_string).collect();
    names.join(", ")
}
