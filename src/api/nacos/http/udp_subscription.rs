//! Subscribes old clients that poll for lists. Until they stop polling, they get changes pushed
//! over UDP (Nacos `ClientInfo` and `PushService.canEnablePush`).

use std::net::{IpAddr, SocketAddr};

use roster_model::{Attributes, Switches};

use crate::nacos::http::{ApiVersion, NacosCall, NacosError};

/// Clients that support pushes over UDP: how their user agent starts, and the switch that sets the
/// minimum version. Other clients may send a port without wanting pushes.
const PUSHABLE: [(&str, &str); 6] = [
    ("Nacos-Java-Client:v", "pushVersionOfJava"),
    ("Nacos-Go-Client:v", "pushVersionOfGo"),
    ("Nacos-CSharp-Client:v", "pushVersionOfCsharp"),
    ("Nacos-C-Client:v", "pushVersionOfC"),
    ("vip-client4cpp:v", "pushVersionOfC"),
    ("Nacos-DNS:v", "pushVersionOfPython"),
];

impl NacosCall<'_> {
    /// The address at which the sender of a query for instances wants UDP pushes. `None` if its SDK
    /// or API version takes none, or if it names no valid port and unicast IP. Only admins may name
    /// another IP than their own. Fails if the port is no number.
    pub(super) fn udp_address(&self) -> Result<Option<SocketAddr>, NacosError> {
        if !takes_pushes(&self.context.caller.agent, &self.api.switches()) {
            return Ok(None);
        }
        let (ip_param, port_param) = match self.version {
            ApiVersion::V1 => ("clientIP", "udpPort"),
            ApiVersion::V2 => ("ip", "port"),
            ApiVersion::V3 => return Ok(None),
        };

        let port: i32 = NacosError::parsed(self.given(port_param).unwrap_or("0"))?;
        let Ok(port @ 1..) = u16::try_from(port) else {
            return Ok(None);
        };

        // Without the parameter, Nacos does not subscribe the client. Roster takes the sender's
        // address.
        let mut ip = self.principal.address().to_canonical();
        if let Some(host) = self.given(ip_param) {
            // Host names are not resolved. Otherwise any caller could make the node resolve names
            // at each request.
            let Ok(named) = host.parse::<IpAddr>() else {
                return Ok(None);
            };
            ip = named.to_canonical();
        }

        // Without this, a user could have pushes sent to machines that did not ask for them.
        let is_allowed = self.principal.is_admin() || ip == self.principal.address();
        if !is_allowed || !is_one_machine(&ip) {
            return Ok(None);
        }
        Ok(Some(SocketAddr::new(ip, port)))
    }

    /// The sender's SDK and application, which lists of subscribers show. The parameter `app` has
    /// priority over the headers.
    pub(super) fn attributes(&self) -> Attributes {
        let app = self.params.get("app").filter(|app| !app.is_empty());
        Attributes::new(
            &self.context.caller.agent,
            app.unwrap_or(&self.context.caller.app),
        )
    }
}

/// Whether this is a unicast address: not unspecified, multicast or broadcast. Nobody may make the
/// node send datagrams to a whole network.
fn is_one_machine(ip: &IpAddr) -> bool {
    let broadcast = matches!(ip, IpAddr::V4(v4) if v4.is_broadcast());
    !ip.is_unspecified() && !ip.is_multicast() && !broadcast
}

/// Whether UDP pushes are switched on, and `agent` names an SDK that supports them, in at least the
/// version that the switches require.
fn takes_pushes(agent: &str, switches: &Switches) -> bool {
    let is_pushable = |(prefix, switch): &(&str, &str)| {
        let given = agent.strip_prefix(prefix);
        given.is_some_and(|given| version(given) >= version(switches.push_version(switch)))
    };
    switches.pushes() && PUSHABLE.iter().any(is_pushable)
}

/// The first three numbers of a version. Missing or invalid numbers are 0.
fn version(text: &str) -> [u32; 3] {
    let mut parts = text
        .split(['.', '-', '_', '/', ' '])
        .map(|part| part.parse().unwrap_or(0));
    [(); 3].map(|()| parts.next().unwrap_or(0))
}

#[cfg(test)]
mod tests {
    use roster_model::Switch;
    use serde_json::Value;

    use super::*;

    #[test]
    fn only_nacos_1_clients_get_pushes_over_udp() {
        let taking = [
            "Nacos-Java-Client:v1.4.2",
            "Nacos-Java-Client:v0.1.0",
            "Nacos-Java-Client:v2.0.0-SNAPSHOT",
            "Nacos-Go-Client:v1.0.0",
            "Nacos-CSharp-Client:v1.0.0",
            "Nacos-C-Client:v1.0.21",
            "Nacos-C-Client:v1.0.12",
            "vip-client4cpp:v2",
            "Nacos-DNS:v1.0.1",
        ];
        for agent in taking {
            assert!(takes_pushes(agent, &Switches::default()), "{agent}");
        }
        let others = [
            "",
            "curl/8.0",
            "Mozilla/5.0",
            "Nacos-Python-Client:v9.9.9",
            "Nacos-Rust-Client:v1.0.0",
            "nacos-java-client:v1.4.2",
            "Nacos-Java-Client:v0.0.9",
            "Nacos-Java-Client:v",
            "Nacos-Java-Client",
            "Nacos-C-Client:v1.0.11",
            "Nacos-CSharp-Client:v0.8.5",
            "Nacos-DNS:v0.4.2",
        ];
        for agent in others {
            assert!(!takes_pushes(agent, &Switches::default()), "{agent}");
        }
    }

    #[test]
    fn switches_decide_who_gets_pushes_over_udp() {
        let (java, go) = ("Nacos-Java-Client:v1.4.2", "Nacos-Go-Client:v1.0.0");
        let takes = |name: &str, value: Value| {
            let mut switches = Switches::default();
            switches.set(Switch {
                name: name.into(),
                value,
            });
            [java, go].map(|agent| takes_pushes(agent, &switches))
        };
        assert_eq!(takes("pushVersionOfJava", "1.4.3".into()), [false, true]);
        assert_eq!(takes("pushVersionOfJava", "1.4.2".into()), [true, true]);
        assert_eq!(takes("pushEnabled", false.into()), [false, false]);
    }

    #[test]
    fn broadcast_and_multicast_addresses_are_rejected() {
        for ip in ["0.0.0.0", "255.255.255.255", "224.0.0.1", "::", "ff02::1"] {
            assert!(!is_one_machine(&ip.parse().expect("an address")), "{ip}");
        }
        for ip in ["10.0.0.1", "127.0.0.1", "::1", "fe80::1"] {
            assert!(is_one_machine(&ip.parse().expect("an address")), "{ip}");
        }
    }
}
