//! Leases by SDK, as in `java=45s,python=90s`.

use std::str::FromStr;

use roster_engine::distro::{LeaseSettings, SdkLeases};
use roster_model::{Millis, Sdk};
use thiserror::Error;

/// `SDK=TIME`: the lease of one SDK.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SdkLeaseSetting {
    sdk: Sdk,
    lease: Millis,
}

/// A text is no [`SdkLeaseSetting`].
#[derive(Debug, Error)]
#[error(
    "`{0}` is not a valid lease; write SDK=TIME with java, go, python, rust, csharp or other, and \
     at most {max}s",
    max = LeaseSettings::MAX_MILLIS / 1_000
)]
pub struct SdkLeaseError(String);

impl FromStr for SdkLeaseSetting {
    type Err = SdkLeaseError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let parsed = text.split_once('=').and_then(|(sdk, time)| {
            let lease = humantime::parse_duration(time.trim())
                .ok()?
                .as_millis()
                .try_into()
                .ok()?;
            Some(Self {
                sdk: sdk.trim().parse().ok()?,
                lease,
            })
        });
        parsed
            .filter(|setting| setting.lease <= LeaseSettings::MAX_MILLIS)
            .ok_or_else(|| SdkLeaseError(text.to_owned()))
    }
}

/// Returns `defaults`, with the lease of each SDK that `given` names replaced. If an SDK is named
/// twice, the last entry wins.
pub(crate) fn override_leases(defaults: SdkLeases, given: &[SdkLeaseSetting]) -> SdkLeases {
    given.iter().fold(defaults, |leases, given| {
        leases.with(given.sdk, given.lease)
    })
}
