//! The consistency levels of reads.

use std::str::FromStr;

use thiserror::Error;

/// The parameter and the header that ask for it.
pub const CONSISTENCY: &str = "consistency";

/// How new a read must be.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Consistency {
    /// The node answers with what it has.
    #[default]
    Local,
    /// The answer has all changes of persistent instances and settings that were acknowledged
    /// before, on any node.
    Strong,
}

/// The text is no consistency. A typing error must not silently weaken a read.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("Param 'consistency' is illegal, it is 'strong' or absent, not '{0}'")]
pub struct ConsistencyError(String);

impl FromStr for Consistency {
    type Err = ConsistencyError;

    fn from_str(given: &str) -> Result<Self, ConsistencyError> {
        match given {
            "" => Ok(Self::Local),
            "strong" => Ok(Self::Strong),
            other => Err(ConsistencyError(other.to_owned())),
        }
    }
}
