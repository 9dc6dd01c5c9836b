//! Checks the settings of the DNS server.

use compact_str::CompactString;
use roster_api::dns::{DnsSettings, ZoneName};
use roster_model::{ParamName, check_param};

use crate::duration_setting::DurationSetting;

/// The settings as they were given.
pub(crate) struct RawDnsSettings {
    pub(crate) port: u16,
    pub(crate) namespaces: Vec<CompactString>,
    pub(crate) zone: ZoneName,
    pub(crate) ttl: DurationSetting,
    pub(crate) queries_per_ip: u32,
}

impl RawDnsSettings {
    /// Validates the DNS settings, even if DNS is off. Returns `None` if it is off (port 0). An
    /// error names the setting and says what is wrong.
    pub(crate) fn check(self) -> Result<Option<DnsSettings>, (&'static str, String)> {
        if self.namespaces.is_empty() {
            return Err((
                "dns_namespaces",
                "must not be empty; set dns_port to 0 to turn DNS off".to_owned(),
            ));
        }
        for namespace in &self.namespaces {
            check_param(ParamName::Namespace, namespace)
                .map_err(|problem| ("dns_namespaces", problem.to_string()))?;
        }

        // Longer times are not useful for addresses that change, and some resolvers do not accept
        // them.
        let ttl = self.ttl.0;
        if ttl.as_secs() > 86_400 || ttl.subsec_nanos() != 0 {
            return Err((
                "dns_ttl",
                "must be whole seconds, and at most one day".to_owned(),
            ));
        }

        if self.port == 0 {
            return Ok(None);
        }
        Ok(Some(DnsSettings {
            port: self.port,
            namespaces: self.namespaces,
            zone: self.zone,
            ttl: ttl.as_secs() as u32,
            queries_per_ip: Some(self.queries_per_ip).filter(|limit| *limit > 0),
        }))
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn given() -> RawDnsSettings {
        let (namespaces, ttl) = (
            vec!["public".into()],
            DurationSetting(Duration::from_secs(1)),
        );
        RawDnsSettings {
            port: 8_853,
            namespaces,
            zone: ZoneName::default(),
            ttl,
            queries_per_ip: 0,
        }
    }

    #[test]
    fn port_0_turns_dns_off() {
        assert!(
            RawDnsSettings { port: 0, ..given() }
                .check()
                .expect("legal")
                .is_none()
        );
        let settings = given().check().expect("legal").expect("on");
        assert_eq!((settings.ttl, settings.queries_per_ip), (1, None));
    }

    #[test]
    fn wrong_settings_are_rejected_by_name() {
        let ttl = |millis| RawDnsSettings {
            ttl: DurationSetting(Duration::from_millis(millis)),
            ..given()
        };
        for (wrong, setting) in [
            (
                RawDnsSettings {
                    namespaces: Vec::new(),
                    ..given()
                },
                "dns_namespaces",
            ),
            (
                RawDnsSettings {
                    namespaces: vec!["a b".into()],
                    ..given()
                },
                "dns_namespaces",
            ),
            (ttl(1_500), "dns_ttl"),
            (ttl(86_401_000), "dns_ttl"),
        ] {
            assert_eq!(wrong.check().expect_err("rejected").0, setting);
        }
    }
}
