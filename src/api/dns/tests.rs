//! The rules for answers, without sockets. `docs/guides/xds-dns.md` says which program needs which
//! of them.

use std::{collections::BTreeSet, net::IpAddr};

use domain::{
    base::{
        Message, MessageBuilder, Name, ParsedName, Rtype,
        iana::{Opcode, Rcode},
    },
    rdata::{A, Aaaa, Soa, Srv},
};
use fastrand::Rng;
use roster_engine::{
    node::{Input, Membership, Node, NodeSettings, WriteOperation},
    serving::{DataState, Fence},
};
use roster_engine_test_support::{StandaloneMachine, data_state, fenced};
use roster_model::{
    Attributes, Instance, MetadataOperation, NodeId, Now, Proposal, Published, ServiceKey,
    ServiceMetadata, Tick,
};

use super::{
    DnsSettings, DnsTransport, QueryOutcome, ResolveContext, Resolver, ZoneName, ZoneNameError,
};

const EPOCH: u64 = 1_700_000_000_000;

/// A node, and the answers about it.
struct DnsFixture {
    node: Node,
    answers: Resolver,
    now: Tick,
    dice: Rng,
    machine: StandaloneMachine,
}

/// An answer, decoded.
#[derive(Clone, Debug, PartialEq)]
struct DecodedAnswer {
    bytes: Vec<u8>,
    rcode: Rcode,
    cut: bool,
    /// Addresses, or `priority weight port target` of SRV records.
    records: Vec<String>,
    /// The TTL and the minimum of the SOA record.
    soa: Option<(u32, u32)>,
    /// The names and addresses in the additional section.
    glue: Vec<(String, IpAddr)>,
    outcome: QueryOutcome,
}

fn instance(ip: &str, port: u16) -> Instance {
    Instance {
        ip: ip.into(),
        port,
        ..Instance::default()
    }
}

/// Instances with different addresses.
fn many(count: u32) -> Vec<Instance> {
    (0..count)
        .map(|n| instance(&format!("10.0.{}.{}", n / 250, n % 250), 8_080))
        .collect()
}

/// A question. `size` is that of EDNS.
fn question(name: &str, rtype: Rtype, size: Option<u16>) -> Vec<u8> {
    let mut message = MessageBuilder::new_vec();
    message.header_mut().set_id(4_711);
    message.header_mut().set_rd(true);
    let mut message = message.question();
    message
        .push((Name::vec_from_str(name).expect("a name"), rtype))
        .expect("short");
    let mut message = message.additional();
    if let Some(size) = size {
        message
            .opt(|opt| {
                opt.set_udp_payload_size(size);
                Ok(())
            })
            .expect("short");
    }
    message.finish()
}

fn decode(asked: &[u8], bytes: &[u8], outcome: QueryOutcome) -> DecodedAnswer {
    let message = Message::from_slice(bytes).expect("a header");
    let header = message.header();
    assert!(
        header.qr() && !header.ra() && header.id() == 4_711 && header.rd(),
        "{header:?}"
    );
    let name_end = bytes.len().min(
        12 + asked[12..]
            .iter()
            .position(|byte| *byte == 0)
            .expect("a name")
            + 5,
    );
    assert_eq!(
        bytes[12..name_end],
        asked[12..name_end],
        "the question is given back byte for byte"
    );
    let (_, answer, authority, additional) = message.sections().expect("sections");
    let mut records = Vec::new();
    for record in answer {
        let record = record.expect("a record");
        assert_eq!(record.ttl().as_secs(), 1);
        let text = match record.rtype() {
            Rtype::A => record
                .to_record::<A>()
                .expect("A")
                .map(|record| record.data().to_string()),
            Rtype::AAAA => record
                .to_record::<Aaaa>()
                .expect("AAAA")
                .map(|record| record.data().to_string()),
            Rtype::SRV => record
                .to_record::<Srv<ParsedName<_>>>()
                .expect("SRV")
                .map(|record| {
                    let data = record.data();
                    format!(
                        "{} {} {} {}",
                        data.priority(),
                        data.weight(),
                        data.port(),
                        data.target()
                    )
                }),
            _ => Some(record.rtype().to_string()),
        };
        records.push(text.expect("of its type"));
    }
    let mut authority = authority.limit_to::<Soa<ParsedName<_>>>();
    let soa = authority.next().map(|soa| soa.expect("an SOA"));
    let soa = soa.map(|soa| {
        assert_eq!(soa.owner().to_string(), "nacos");
        (soa.ttl().as_secs(), soa.data().minimum().as_secs())
    });
    let glue = additional.filter_map(|record| {
        let record = record.expect("a record");
        let name = record.owner().to_string();
        match record.rtype() {
            Rtype::A => record
                .to_record::<A>()
                .expect("A")
                .map(|one| (name, one.data().addr().into())),
            Rtype::AAAA => record
                .to_record::<Aaaa>()
                .expect("AAAA")
                .map(|one| (name, one.data().addr().into())),
            _ => None,
        }
    });
    let glue = glue.collect();
    DecodedAnswer {
        rcode: header.rcode(),
        cut: header.tc(),
        records,
        soa,
        glue,
        outcome,
        bytes: bytes.to_vec(),
    }
}

impl DnsFixture {
    fn new() -> Self {
        let now = Now {
            tick: Tick(0),
            wall: EPOCH,
        };
        let mut node = Node::new(
            NodeSettings::DEFAULT,
            Membership::alone(NodeId(1), "n1:8848"),
            now,
            0,
        );
        node.handle(now, Input::CeilingStored(EPOCH + 10_000))
            .expect("never rejected");
        let settings = DnsSettings {
            port: 0,
            namespaces: vec!["public".into(), "dev".into()],
            zone: ZoneName::default(),
            ttl: 1,
            queries_per_ip: None,
        };
        Self {
            node,
            answers: Resolver::new(&settings),
            now: Tick(0),
            dice: Rng::with_seed(1),
            machine: StandaloneMachine::default(),
        }
    }

    fn handle(&mut self, input: Input) {
        self.node
            .handle(
                Now {
                    tick: self.now,
                    wall: EPOCH + self.now.0,
                },
                input,
            )
            .expect("not rejected");
    }

    /// Registers all instances of a service, written as `namespace/group/name` or only its name.
    fn register(&mut self, service: &str, instances: Vec<Instance>) {
        let parts: Vec<&str> = service.split('/').collect();
        let [namespace, group, name] = parts[..] else {
            return self.register(&format!("//{service}"), instances);
        };
        let key = ServiceKey::new(namespace, group, name).expect("legal");
        self.handle(Input::Connect("c1".into(), Attributes::default()));
        self.handle(Input::write(
            "c1".into(),
            key,
            WriteOperation::Register(Published::Batch(instances.into())),
        ));
    }

    fn send(&mut self, asked: &[u8], transport: DnsTransport) -> Option<DecodedAnswer> {
        let moment = ResolveContext {
            reader: self.node.reader(),
            now: self.now,
        };
        let mut out = Vec::new();
        let (outcome, _) =
            self.answers
                .answer(moment, asked, transport, &mut self.dice, &mut out)?;
        Some(decode(asked, &out, outcome))
    }

    fn tcp(&mut self, name: &str, rtype: Rtype) -> DecodedAnswer {
        self.send(&question(name, rtype, None), DnsTransport::Tcp)
            .expect("answered")
    }

    fn udp(&mut self, name: &str, rtype: Rtype, size: Option<u16>) -> DecodedAnswer {
        self.send(&question(name, rtype, size), DnsTransport::Udp)
            .expect("answered")
    }

    fn srv(&mut self, name: &str) -> Vec<String> {
        self.tcp(name, Rtype::SRV).records
    }
}

#[test]
fn instances_on_one_host_have_targets_of_their_own_in_a_fixed_order() {
    let mut scene = DnsFixture::new();
    let ports = [8_083, 8_080, 8_082, 8_081];
    scene.register(
        "orders",
        ports.map(|port| instance("10.0.0.1", port)).into(),
    );
    let wanted = [0, 1, 2, 3].map(|n| format!("0 256 808{n} 10-0-0-1-808{n}.i.nacos"));
    let reply = scene.tcp("orders.service.nacos", Rtype::SRV);
    assert_eq!(reply.records, wanted);
    assert!(
        (0..20).all(|_| scene.tcp("orders.service.nacos", Rtype::SRV) == reply),
        "the same bytes each time"
    );
    assert_eq!(
        scene.tcp("orders.service.nacos", Rtype::A).records,
        ["10.0.0.1"],
        "each address once"
    );
}

#[test]
fn the_address_of_each_target_is_known() {
    let mut scene = DnsFixture::new();
    scene.register(
        "orders",
        vec![instance("10.0.0.1", 80), instance("2001:db8::1", 81)],
    );
    let reply = scene.tcp("orders.service.nacos", Rtype::SRV);
    assert_eq!(reply.glue.len(), 2);
    for (name, ip) in &reply.glue {
        assert!(
            reply.records.iter().any(|record| record.ends_with(name)),
            "{name}"
        );
        let rtype = if ip.is_ipv4() { Rtype::A } else { Rtype::AAAA };
        assert_eq!(scene.tcp(name, rtype).records, [ip.to_string()]);
    }
    // Also on a node that does not know the instance, and while it loads.
    let mut other = DnsFixture::new();
    other.handle(data_state(DataState::Missing));
    assert_eq!(
        other.tcp("10-0-0-9-80.i.nacos", Rtype::A).records,
        ["10.0.0.9"]
    );
    assert_eq!(
        other.tcp("10-0-0-9-80.i.nacos", Rtype::SRV).records,
        ["0 1 80 10-0-0-9-80.i.nacos"]
    );
    assert_eq!(
        other.tcp("10-0-0-9-80.i.nacos", Rtype::AAAA).rcode,
        Rcode::NOERROR
    );
    assert_eq!(
        other.tcp("10-0-0-999-80.i.nacos", Rtype::A).rcode,
        Rcode::NXDOMAIN
    );
}

#[test]
fn long_answers_over_udp_lose_glue_first_and_then_the_last_records() {
    let mut scene = DnsFixture::new();
    scene.register("orders", many(100));
    let all = scene.tcp("orders.service.nacos", Rtype::SRV);
    assert_eq!(
        (all.records.len(), all.glue.len(), all.cut),
        (100, 100, false)
    );
    for (size, most) in [
        (None, 512),
        (Some(100), 512),
        (Some(800), 800),
        (Some(1_232), 1_232),
        (Some(4_096), 1_232),
    ] {
        let reply = scene.udp("orders.service.nacos", Rtype::SRV, size);
        assert!(
            reply.cut && reply.glue.is_empty() && reply.bytes.len() <= most,
            "{size:?}: {reply:?}"
        );
        assert!(reply.bytes.len() + 45 > most, "as many records as fit");
        assert_eq!(reply.records, all.records[..reply.records.len()]);
        assert_eq!(
            scene.udp("orders.service.nacos", Rtype::SRV, size),
            reply,
            "the same bytes each time"
        );
    }
    scene.register("few", many(11));
    let reply = scene.udp("few.service.nacos", Rtype::SRV, None);
    assert_eq!(
        (reply.records.len(), reply.glue.len(), reply.cut),
        (11, 0, false),
        "without glue it fits"
    );
}

#[test]
fn addresses_are_shuffled_and_complete() {
    let mut scene = DnsFixture::new();
    scene.register("orders", many(20));
    let replies: Vec<DecodedAnswer> = (0..400)
        .map(|_| scene.udp("orders.service.nacos", Rtype::A, None))
        .collect();
    let sets: BTreeSet<BTreeSet<&String>> = replies
        .iter()
        .map(|reply| reply.records.iter().collect())
        .collect();
    assert_eq!(
        (sets.len(), sets.first().map(BTreeSet::len)),
        (1, Some(20)),
        "always all of them"
    );
    let first: BTreeSet<&String> = replies.iter().map(|reply| &reply.records[0]).collect();
    assert_eq!(first.len(), 20, "each is first sometimes");
    // A cut answer has the same part each time.
    scene.register("many", many(100));
    let part = |scene: &mut DnsFixture| {
        let reply = scene.udp("many.service.nacos", Rtype::A, None);
        assert!(reply.cut);
        reply.records.into_iter().collect::<BTreeSet<_>>()
    };
    let one = part(&mut scene);
    assert!((0..20).all(|_| part(&mut scene) == one));
}

#[test]
fn any_has_no_record_without_an_address_of_that_family() {
    let mut scene = DnsFixture::new();
    scene.register("orders", vec![instance("10.0.0.1", 80)]);
    assert!(
        scene
            .tcp("orders.any.nacos", Rtype::AAAA)
            .records
            .is_empty()
    );
}

#[test]
fn any_is_one_instance_by_weight() {
    let mut scene = DnsFixture::new();
    let heavy = Instance {
        weight: 9.0,
        ..instance("10.0.0.2", 81)
    };
    scene.register(
        "orders",
        vec![instance("10.0.0.1", 80), heavy, instance("2001:db8::1", 82)],
    );
    let mut count = 0;
    for _ in 0..1_000 {
        let reply = scene.tcp("orders.any.nacos", Rtype::A).records;
        assert_eq!(reply.len(), 1);
        count += usize::from(reply[0] == "10.0.0.2");
    }
    assert!((850..950).contains(&count), "nine of ten: {count}");
    assert_eq!(
        scene.tcp("orders.any.nacos", Rtype::AAAA).records,
        ["2001:db8::1"]
    );
    assert_eq!(scene.tcp("orders.any.nacos", Rtype::SRV).records.len(), 1);
}

#[test]
fn unknown_is_servfail_nobody_is_empty_and_no_service_is_nxdomain() {
    let mut scene = DnsFixture::new();
    scene.handle(data_state(DataState::Missing));
    let reply = scene.tcp("orders.service.nacos", Rtype::A);
    assert_eq!(
        (reply.rcode, reply.soa, reply.outcome),
        (Rcode::SERVFAIL, None, QueryOutcome::Unavailable)
    );
    scene.handle(data_state(DataState::Current));
    let reply = scene.tcp("orders.service.nacos", Rtype::A);
    assert_eq!(
        (reply.rcode, reply.soa, reply.outcome),
        (Rcode::NXDOMAIN, Some((1, 1)), QueryOutcome::UnknownName)
    );
    scene.register("orders", many(1));
    assert_eq!(scene.tcp("orders.service.nacos", Rtype::A).records.len(), 1);
    scene.register("orders", Vec::new());
    for rtype in [Rtype::A, Rtype::AAAA, Rtype::SRV] {
        let reply = scene.tcp("orders.service.nacos", rtype);
        assert_eq!(
            (reply.rcode, reply.soa, reply.outcome),
            (Rcode::NOERROR, Some((1, 1)), QueryOutcome::Empty)
        );
        assert!(reply.records.is_empty());
    }
    // While committed data may be missing, only what is known for certain is answered.
    scene.register("orders", many(1));
    scene.handle(data_state(DataState::CatchingUp));
    assert_eq!(
        scene.tcp("orders.service.nacos", Rtype::A).rcode,
        Rcode::SERVFAIL,
        "it is about to catch up"
    );
    scene.handle(fenced(Fence::Unreadable));
    assert_eq!(
        scene.tcp("orders.service.nacos", Rtype::A).records.len(),
        1,
        "an ephemeral service"
    );
    assert_eq!(
        scene.tcp("ledger.service.nacos", Rtype::A).rcode,
        Rcode::SERVFAIL
    );
    scene.handle(data_state(DataState::Current));
    assert_eq!(
        scene.tcp("ledger.service.nacos", Rtype::A).rcode,
        Rcode::NXDOMAIN
    );
}

#[test]
fn a_thousand_instances_fit_into_one_answer_over_tcp() {
    let mut scene = DnsFixture::new();
    scene.register("orders", many(1_000));
    let reply = scene.tcp("orders.service.nacos", Rtype::SRV);
    assert_eq!((reply.records.len(), reply.cut), (1_000, false));
    assert!(reply.bytes.len() <= 65_535);
    for (name, ip) in &reply.glue {
        assert_eq!(
            *name,
            format!("{}-8080.i.nacos", ip.to_string().replace('.', "-")),
            "far pointers are right"
        );
    }
    scene.register("large", many(2_000));
    let [first, second] = [0, 1].map(|_| scene.tcp("large.service.nacos", Rtype::SRV));
    assert!(
        first.records.len() > 1_400 && first.records.len() < 2_000,
        "{}",
        first.records.len()
    );
    assert!(
        first.bytes.len() <= 65_535 && first.glue.is_empty() && !first.cut,
        "nothing better than TCP exists"
    );
    assert_eq!(first, second);
}

#[test]
fn names_have_any_case_and_the_first_service_in_byte_order_counts() {
    let mut scene = DnsFixture::new();
    scene.register("com.example.Orders", vec![instance("10.0.0.1", 80)]);
    let wanted = ["0 256 80 10-0-0-1-80.i.nacos"];
    for name in [
        "com.example.Orders.service.nacos",
        "com.example.orders.service.nacos",
        "COM.EXAMPLE.ORDERS.SERVICE.NACOS",
        "_com.example.Orders._tcp.service.nacos",
        "_com.example.orders._tcp.nacos",
        "com.example.orders.nacos",
        "com.example.orders.service.default_group.group.PUBLIC.ns.nacos",
        "DEFAULT_GROUP@@com.example.Orders.service.nacos",
    ] {
        assert_eq!(scene.srv(name), wanted, "{name}");
    }
    scene.register("com.example.ORDERS", vec![instance("10.0.0.2", 80)]);
    scene.now = Tick(1_000);
    assert_eq!(
        scene.srv("com.example.orders.service.nacos"),
        ["0 256 80 10-0-0-2-80.i.nacos"]
    );
}

#[test]
fn groups_clusters_and_served_namespaces_can_be_selected() {
    let mut scene = DnsFixture::new();
    let elsewhere = Instance {
        cluster: "HZ".into(),
        ..instance("10.0.0.2", 80)
    };
    scene.register("orders", vec![instance("10.0.0.1", 80), elsewhere]);
    scene.register("/pay/orders", vec![instance("10.0.1.1", 80)]);
    scene.register("dev//orders", vec![instance("10.0.2.1", 80)]);
    scene.register("hidden//orders", vec![instance("10.0.3.1", 80)]);
    scene.register("a.b", vec![instance("10.0.4.1", 80)]);
    for (name, wanted) in [
        ("orders.service.hz.cluster.nacos", "10.0.0.2"),
        ("orders.service.pay.group.nacos", "10.0.1.1"),
        ("orders.pay.nacos", "10.0.1.1"),
        ("orders.service.dev.ns.nacos", "10.0.2.1"),
        ("a.b.nacos", "10.0.4.1"),
    ] {
        assert_eq!(scene.tcp(name, Rtype::A).records, [wanted], "{name}");
    }
    assert_eq!(
        scene.tcp("orders.service.hidden.ns.nacos", Rtype::A).rcode,
        Rcode::NXDOMAIN
    );
    assert_eq!(
        scene.tcp("orders.service.xx.cluster.nacos", Rtype::A).rcode,
        Rcode::NOERROR
    );
    scene.register("/b/other", many(1));
    scene.now = Tick(1_000);
    assert_eq!(
        scene.tcp("a.b.nacos", Rtype::A).rcode,
        Rcode::NXDOMAIN,
        "now there is a group b"
    );
}

#[test]
fn only_instances_that_take_requests_are_shown_with_scaled_weights() {
    let mut scene = DnsFixture::new();
    let weighted = |ip, weight| Instance {
        weight,
        ..instance(ip, 80)
    };
    let mut all = vec![
        weighted("10.0.0.1", 1.0),
        weighted("10.0.0.2", 9.0),
        weighted("10.0.0.3", 0.0001),
    ];
    all.push(weighted("10.0.0.4", 0.0));
    all.push(Instance {
        healthy: false,
        ..instance("10.0.0.5", 80)
    });
    all.push(Instance {
        enabled: false,
        ..instance("10.0.0.6", 80)
    });
    all.push(Instance {
        cluster: "other".into(),
        ..instance("10.0.0.1", 80)
    });
    all.push(instance("db.Example.com", 80));
    all.push(instance("not a host", 80));
    scene.register("orders", all);
    let wanted = [
        "256 80 10-0-0-1-80.i.nacos",
        "2304 80 10-0-0-2-80.i.nacos",
        "1 80 10-0-0-3-80.i.nacos",
        "256 80 db.example.com",
    ];
    assert_eq!(
        scene.srv("orders.service.nacos"),
        wanted.map(|record| format!("0 {record}"))
    );
    assert_eq!(scene.tcp("orders.service.nacos", Rtype::A).records.len(), 3);
    scene.register(
        "heavy",
        vec![weighted("10.0.0.1", 1_000.0), weighted("10.0.0.2", 500.0)],
    );
    let wanted = [
        "0 65535 80 10-0-0-1-80.i.nacos",
        "0 32768 80 10-0-0-2-80.i.nacos",
    ];
    assert_eq!(scene.srv("heavy.service.nacos"), wanted, "the ratio stays");
}

#[test]
fn protection_shows_unhealthy_instances() {
    let mut scene = DnsFixture::new();
    let all = |healthy| {
        (1..=4).map(move |n| Instance {
            healthy: n <= healthy,
            ..instance(&format!("10.0.0.{n}"), 80)
        })
    };
    scene.register("orders", all(1).collect());
    assert_eq!(scene.srv("orders.service.nacos").len(), 1);
    let metadata = ServiceMetadata {
        protect_threshold: Some(0.5),
        ..ServiceMetadata::default()
    };
    let service = ServiceKey::new("", "", "orders").expect("legal");
    let (_, changes) = scene
        .machine
        .propose(Proposal::Metadata(MetadataOperation::Update {
            service,
            metadata,
        }));
    scene.handle(Input::Committed(changes));
    assert_eq!(scene.srv("orders.service.nacos").len(), 4);
    scene.register("orders", all(3).collect());
    assert_eq!(scene.srv("orders.service.nacos").len(), 3);
}

#[test]
fn other_types_are_empty_other_zones_rejected_and_invalid_questions_get_errors() {
    let mut scene = DnsFixture::new();
    scene.register("orders", many(1));
    for rtype in [
        Rtype::TXT,
        Rtype::HTTPS,
        Rtype::NAPTR,
        Rtype::DS,
        Rtype::DNSKEY,
        Rtype::NS,
        Rtype::from_int(65_000),
    ] {
        let reply = scene.udp("orders.service.nacos", rtype, None);
        assert_eq!(
            (reply.rcode, reply.records.len(), reply.soa),
            (Rcode::NOERROR, 0, Some((1, 1))),
            "{rtype}"
        );
    }
    assert_eq!(
        scene
            .tcp("_grpc_config.orders.service.nacos", Rtype::TXT)
            .rcode,
        Rcode::NXDOMAIN
    );
    assert_eq!(scene.tcp("nacos", Rtype::SOA).records, ["SOA"]);
    for parent in [
        "nacos",
        "service.nacos",
        "i.nacos",
        "dev.ns.nacos",
        "_tcp.service.nacos",
    ] {
        assert_eq!(
            scene.tcp(parent, Rtype::A).rcode,
            Rcode::NOERROR,
            "{parent} has names below it"
        );
    }
    for name in ["example.com", "orders.service.xnacos", "."] {
        let reply = scene.tcp(name, Rtype::A);
        assert_eq!((reply.rcode, reply.soa), (Rcode::REFUSED, None), "{name}");
    }
    let good = question("orders.service.nacos", Rtype::A, Some(1_232));
    let mut update = good.clone();
    update[2] |= Opcode::UPDATE.to_int() << 3;
    assert_eq!(
        raw(&mut scene, &update).map(|bytes| bytes[3] & 15),
        Some(Rcode::NOTIMP.to_int())
    );
    let mut newer = good.clone();
    let version = newer.len() - 5;
    newer[version] = 1;
    let bytes = raw(&mut scene, &newer).expect("answered");
    assert_eq!((bytes[3] & 15, bytes[bytes.len() - 6]), (0, 1), "BADVERS");
    assert_eq!(
        raw(&mut scene, &good[..20]).map(|bytes| bytes[3] & 15),
        Some(Rcode::FORMERR.to_int())
    );
    let mut answer = good;
    answer[2] |= 0x80;
    assert_eq!(raw(&mut scene, &answer), None, "answers are not answered");
    assert_eq!(raw(&mut scene, &[0; 11]), None);
}

fn raw(scene: &mut DnsFixture, asked: &[u8]) -> Option<Vec<u8>> {
    let moment = ResolveContext {
        reader: scene.node.reader(),
        now: scene.now,
    };
    let mut out = Vec::new();
    scene
        .answers
        .answer(moment, asked, DnsTransport::Udp, &mut scene.dice, &mut out)
        .map(|_| out)
}

#[test]
#[cfg(debug_assertions)] // A release build counts no steps.
fn an_unchanged_service_is_not_read_again() {
    use roster_engine::task::steps;

    let mut scene = DnsFixture::new();
    scene.register("orders", many(1_000));
    scene.srv("orders.service.nacos");
    steps::take();
    for second in 0..100 {
        // Also when its name is looked up again.
        scene.now = Tick(second * 1_000);
        assert_eq!(scene.srv("orders.service.nacos").len(), 1_000);
    }
    assert_eq!(steps::take(), 0);
    scene.register("orders", many(999));
    assert_eq!(
        scene.srv("orders.service.nacos").len(),
        999,
        "a change is seen at once"
    );
}

#[test]
fn a_zone_is_a_short_host_name() {
    for (text, name) in [
        ("nacos", "nacos"),
        ("Services.Example.com.", "services.example.com"),
    ] {
        assert_eq!(
            text.parse::<ZoneName>().map(|zone| zone.to_string()),
            Ok(name.to_owned())
        );
    }
    for text in [
        "",
        ".",
        "a b",
        "a..b",
        "ä",
        "a\\046b",
        &"a".repeat(65),
        &"a.".repeat(33),
    ] {
        assert_eq!(
            text.parse::<ZoneName>(),
            Err(ZoneNameError(text.to_owned())),
            "{text}"
        );
    }
}
