//! Clients that listen to documents are told of each change.

use std::collections::BTreeMap;

use proptest::prelude::*;

use super::*;
use crate::{
    engine::{push::DocumentPush, state_machine::Alone},
    model::{Attributes, ChangedBy, Document, DocumentKey, DocumentOperation, Proposal},
};

const CLIENTS: usize = 3;
const DOCUMENTS: usize = 3;

fn key(document: usize) -> DocumentKey {
    DocumentKey::new("", "", &format!("d{document}")).expect("legal")
}

fn client(number: usize) -> ClientId {
    format!("c{number}").as_str().into()
}

struct Scene {
    node: Node,
    now: Now,
    agreed: Alone,
    versions: usize,
}

impl Scene {
    fn new() -> Self {
        let now = Now { tick: Tick(0), wall: 1_700_000_000_000 };
        let node = Node::new(NodeSettings::DEFAULT, Membership::alone(NodeId(1), "n1:8848"), now, 0);
        Self { node, now, agreed: Alone::default(), versions: 0 }
    }

    fn handle(&mut self, input: Input) {
        self.node.handle(self.now, input).expect("not refused");
        self.node.check();
    }

    fn listen(&mut self, number: usize, document: usize) {
        self.handle(Input::Connect(client(number), Attributes::default()));
        self.handle(Input::Listen { client: client(number), documents: vec![(key(document), "".into())] });
    }

    /// Sets another text, or removes the document.
    fn change(&mut self, document: usize, removes: bool) {
        self.versions += 1;
        let by = ChangedBy::default();
        let operation = if removes {
            DocumentOperation::Remove { key: key(document), by }
        } else {
            let document = Box::new(Document::new(key(document), "", self.versions.to_string(), by));
            DocumentOperation::Publish { document, expected: None }
        };
        let (_, changes) = self.agreed.propose(Proposal::Document(operation));
        self.handle(Input::Agreed(changes));
    }

    fn text(&self, document: usize) -> Option<String> {
        let documents = self.node.reader().agreed_documents().expect("not recovering");
        documents.get(&key(document)).map(|document| document.text)
    }

    /// Lets time pass until the next deadline, and returns the pushes.
    fn poll(&mut self) -> Option<Vec<DocumentPush>> {
        let due = self.node.next_deadline()?;
        self.now.tick = self.now.tick.max(due);
        let mut outputs = Vec::new();
        self.node.poll(self.now, &mut outputs);
        self.node.check();
        let push = |output| if let Output::DocumentPush(push) = output { Some(push) } else { None };
        Some(outputs.into_iter().filter_map(push).collect())
    }

    fn ack(&mut self, push: &DocumentPush, success: bool) {
        self.handle(Input::Acked { client: push.client.clone(), push: Some(push.number), success });
    }
}

#[test]
fn a_change_is_pushed_at_once_with_the_namespace_as_the_client_wrote_it() {
    let mut scene = Scene::new();
    scene.handle(Input::Connect(client(0), Attributes::default()));
    for (document, namespace) in [(0, ""), (1, "public")] {
        let documents = vec![(key(document), namespace.into())];
        scene.handle(Input::Listen { client: client(0), documents });
    }
    for (document, namespace) in [(0, ""), (1, "public")] {
        scene.change(document, false);
        let pushes = scene.poll().expect("due");
        assert_eq!((pushes.len(), &*pushes[0].key, pushes[0].namespace.as_str()), (1, &key(document), namespace));
        scene.ack(&pushes[0], true);
    }
    scene.change(2, false);
    assert!(scene.poll().is_none_or(|pushes| pushes.is_empty()), "nobody listens");
    scene.handle(Input::Ignore { client: client(0), documents: vec![key(0)] });
    scene.change(0, false);
    assert!(scene.poll().is_none_or(|pushes| pushes.is_empty()), "nobody listens any more");
    scene.handle(Input::Disconnect(client(0), CloseReason::TransportEnded));
    assert_eq!(scene.node.stats().size.listeners, 0);
}

#[test]
fn a_client_that_never_acks_is_not_told_for_ever() {
    let mut scene = Scene::new();
    scene.listen(0, 0);
    scene.change(0, false);
    let mut pushes = 0;
    while let Some(some) = scene.poll() {
        pushes += some.len();
        assert!(pushes < 20, "it ends");
    }
    assert!((3..10).contains(&pushes), "{pushes} pushes");
}

#[derive(Clone, Debug)]
enum Step {
    Listen(usize, usize),
    Ignore(usize, usize),
    Change(usize, bool),
    Disconnect(usize),
    /// Time passes. Clients answer pushes, or not.
    Pass(bool),
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let step = prop_oneof![
        (0..CLIENTS, 0..DOCUMENTS).prop_map(|(client, document)| Step::Listen(client, document)),
        (0..CLIENTS, 0..DOCUMENTS).prop_map(|(client, document)| Step::Ignore(client, document)),
        (0..DOCUMENTS, any::<bool>()).prop_map(|(document, removes)| Step::Change(document, removes)),
        (0..CLIENTS).prop_map(Step::Disconnect),
        any::<bool>().prop_map(Step::Pass),
    ];
    proptest::collection::vec(step, 1..60)
}

proptest! {
    /// Each client reads a document when it is told of a change, as the SDKs do. When nothing changes any more, all clients
    /// have the current text of whatever they listen to.
    #[test]
    fn listeners_have_the_newest_text_in_the_end(steps in steps()) {
        let mut scene = Scene::new();
        let mut seen: BTreeMap<(usize, usize), Option<String>> = BTreeMap::new();
        // After six refusals in a row the node gives up.
        let mut refusals = 0;
        let read = |scene: &mut Scene, seen: &mut BTreeMap<_, _>, push: &DocumentPush| {
            let number: usize = push.client.as_str()[1..].parse().expect("a number");
            let document: usize = push.key.id[1..].parse().expect("a number");
            if let Some(text) = seen.get_mut(&(number, document)) {
                *text = scene.text(document);
            }
        };
        for step in steps {
            match step {
                Step::Listen(number, document) => {
                    scene.listen(number, document);
                    seen.insert((number, document), scene.text(document));
                }
                Step::Ignore(number, document) => {
                    scene.handle(Input::Ignore { client: client(number), documents: vec![key(document)] });
                    seen.remove(&(number, document));
                }
                Step::Change(document, removes) => scene.change(document, removes),
                Step::Disconnect(number) => {
                    scene.handle(Input::Disconnect(client(number), CloseReason::TransportEnded));
                    seen.retain(|(other, _), _| *other != number);
                }
                Step::Pass(answers) => {
                    for push in scene.poll().into_iter().flatten() {
                        refusals = if answers { 0 } else { refusals + 1 };
                        let answers = answers || refusals > 5;
                        if answers {
                            read(&mut scene, &mut seen, &push);
                        }
                        scene.ack(&push, answers);
                    }
                }
            }
        }
        while let Some(pushes) = scene.poll() {
            for push in pushes {
                read(&mut scene, &mut seen, &push);
                scene.ack(&push, true);
            }
        }
        for ((number, document), text) in &seen {
            prop_assert_eq!(text, &scene.text(*document), "client {} of document {}", number, document);
        }
    }
}
