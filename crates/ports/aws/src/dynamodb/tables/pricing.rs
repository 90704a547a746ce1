//! The class and the throughput settings of a table or an index, which are stored only to be reported.

use serde_json::{Value, json};

use crate::Params;
use crate::dynamodb::table::Pricing;

const CLASS: &str = "TableClass";
/// A parameter, and its members for reads and writes.
const ON_DEMAND: (&str, [&str; 2]) = ("OnDemandThroughput", ["MaxReadRequestUnits", "MaxWriteRequestUnits"]);
const WARM: (&str, [&str; 2]) = ("WarmThroughput", ["ReadUnitsPerSecond", "WriteUnitsPerSecond"]);
pub(super) const PARAMETERS: [&str; 3] = [CLASS, ON_DEMAND.0, WARM.0];

impl Pricing {
    /// Stores the request's settings. They have no effect, so an invalid value is ignored instead of refused.
    pub(super) fn update(&mut self, params: Params<'_>) {
        if let Ok(Some(class @ ("STANDARD" | "STANDARD_INFREQUENT_ACCESS"))) = params.string(CLASS) {
            self.class = Some(class.into());
        }
        for ((parameter, members), units) in [(ON_DEMAND, &mut self.on_demand), (WARM, &mut self.warm)] {
            for (member, units) in members.into_iter().zip(units) {
                *units = params.get(parameter).and_then(|given| given[member].as_i64()).or(*units);
            }
        }
    }

    pub(super) fn describe(&self, description: &mut Value) {
        if let Some(class) = &self.class {
            description["TableClassSummary"] = json!({CLASS: class});
        }
        description[WARM.0] = json!({"Status": "ACTIVE"});
        for ((parameter, members), units) in [(ON_DEMAND, self.on_demand), (WARM, self.warm)] {
            for (member, units) in members.into_iter().zip(units).filter(|(_, units)| units.is_some()) {
                description[parameter][member] = units.into();
            }
        }
    }
}
