//! Checks for any bytes as a DNS query. The property tests and the fuzz target share them.
//!
//! No question may cause a panic. An answer can be read, has the id and the question of its
//! question, and is not larger than the client allows.

use std::cell::RefCell;

use domain::{
    base::{Message, MessageBuilder, Name, ParsedName, Rtype, iana::Rcode},
    rdata::{A, Aaaa, Soa, Srv},
};
use roster_api::dns::{DnsSettings, DnsTransport, ResolveContext, Resolver, ZoneName};
use roster_engine::node::{Input, Membership, NodeSettings, WriteOperation};
use roster_model::{Attributes, Instance, NodeId, Published, ServiceKey};
use roster_runtime::{DataDir, Runtime};
use tempfile::TempDir;

/// Names of all forms, and the types that clients ask for.
const NAMES: [&str; 8] = [
    "orders.service.nacos",
    "_Orders._tcp.service.hz.cluster.DEFAULT_GROUP.group.public.ns.nacos",
    "orders.any.nacos",
    "com.example.Orders.nacos",
    "10-0-0-1-8080.i.nacos",
    "nacos",
    "missing.nacos",
    "example.com",
];
const TYPES: [Rtype; 5] = [Rtype::A, Rtype::AAAA, Rtype::SRV, Rtype::SOA, Rtype::TXT];

/// Questions as clients write them.
pub fn samples() -> Vec<Vec<u8>> {
    let question = |name: &str, rtype, size| {
        let mut message = MessageBuilder::new_vec().question();
        message
            .push((Name::vec_from_str(name).expect("a name"), rtype))
            .expect("short");
        let mut message = message.additional();
        message
            .opt(|opt| {
                opt.set_udp_payload_size(size);
                Ok(())
            })
            .expect("short");
        message.finish()
    };
    let typed = |name| {
        TYPES
            .into_iter()
            .flat_map(move |rtype| [0, 1_232, 65_535].map(|size| question(name, rtype, size)))
    };
    NAMES.into_iter().flat_map(typed).collect()
}

/// Asks a question. All calls of a thread share one node, because starting one is slow.
pub fn ask(question: &[u8]) -> Option<(Rcode, usize)> {
    thread_local! {
        static SERVER: RefCell<Server> = RefCell::new(Server::start());
    }
    SERVER.with_borrow_mut(|server| server.ask(question))
}

/// A node with a few services, and its answers.
struct Server {
    runtime: std::sync::Arc<Runtime>,
    answers: Resolver,
    dice: fastrand::Rng,
    _data: TempDir,
}

impl Server {
    fn start() -> Self {
        let data = tempfile::tempdir().expect("a directory");
        let directory = DataDir::open(&data.path().join("node")).expect("a new directory");
        let membership = Membership::alone(NodeId(1), "127.0.0.1:8848");
        let runtime =
            Runtime::start(NodeSettings::DEFAULT, membership, &directory).expect("a node");

        runtime
            .handle(Input::Connect("c1".into(), Attributes::default()))
            .expect("never rejected");
        for (name, count) in [("orders", 100), ("com.example.Orders", 3), ("empty", 0)] {
            let ip = |n| {
                if n % 4 == 0 {
                    format!("2001:db8::{n}")
                } else {
                    format!("10.0.0.{n}")
                }
            };
            let all = (0..count).map(|n| Instance {
                ip: ip(n).into(),
                port: 8_080,
                ..Instance::default()
            });
            let service = ServiceKey::new("", "", name).expect("legal");
            let content = Published::Batch(all.collect());
            let write = Input::write("c1".into(), service, WriteOperation::Register(content));
            runtime.handle(write).expect("registers");
        }

        let settings = DnsSettings {
            port: 0,
            namespaces: vec!["public".into()],
            zone: ZoneName::default(),
            ttl: 1,
            queries_per_ip: None,
        };
        Self {
            runtime,
            answers: Resolver::new(&settings),
            dice: fastrand::Rng::with_seed(1),
            _data: data,
        }
    }

    /// Asks over both transports. Returns the code and the number of records of the answer over
    /// TCP, if there is one.
    fn ask(&mut self, question: &[u8]) -> Option<(Rcode, usize)> {
        self.ask_over(DnsTransport::Udp, question, 1_232);
        self.ask_over(DnsTransport::Tcp, question, 65_535)
    }

    fn ask_over(
        &mut self,
        transport: DnsTransport,
        question: &[u8],
        most: usize,
    ) -> Option<(Rcode, usize)> {
        let runtime = &self.runtime;
        let moment = ResolveContext {
            reader: runtime.reader(),
            now: runtime.clock().tick(),
        };
        let mut out = Vec::new();
        self.answers
            .answer(moment, question, transport, &mut self.dice, &mut out)?;

        assert!(out.len() <= most, "{} bytes", out.len());
        assert_eq!(out[..2], question[..2], "the same id");
        let message = Message::from_slice(&out).expect("a header");
        assert!(message.header().qr());
        let (questions, answer, authority, additional) = message.sections().expect("all sections");
        for asked in questions {
            assert!(asked.is_ok());
            assert_eq!(
                out[12..answer.pos()],
                question[12..answer.pos()],
                "the same question"
            );
        }

        for record in answer.chain(authority).chain(additional) {
            let record = record.expect("a record");
            let is_readable = match record.rtype() {
                Rtype::A => record.to_record::<A>().is_ok(),
                Rtype::AAAA => record.to_record::<Aaaa>().is_ok(),
                Rtype::SRV => record.to_record::<Srv<ParsedName<_>>>().is_ok(),
                Rtype::SOA => record.to_record::<Soa<ParsedName<_>>>().is_ok(),
                other => other == Rtype::OPT,
            };
            assert!(is_readable, "{:?}", record.rtype());
        }
        Some((message.header().rcode(), answer.count()))
    }
}
