//! What becomes of changes of documents, and which former versions are kept.

use crate::{
    engine::{
        configs::Documents,
        state_machine::{Alone, State},
    },
    model::{
        AgreedChange, ChangedBy, Document, DocumentError, DocumentKey, DocumentOperation, FormerDocument, Outcome,
        Proposal, ProposalId, limits,
    },
};

/// All nodes see the same documents as this one.
#[derive(Default)]
struct Scene {
    agreed: Alone,
    documents: Documents,
}

fn key(id: &str) -> DocumentKey {
    DocumentKey::new("", "", id).expect("legal")
}

fn by(user: &str) -> ChangedBy {
    ChangedBy { at: 5, user: user.into(), address: "10.0.0.1".into() }
}

impl Scene {
    fn change(&mut self, operation: DocumentOperation) -> Outcome {
        let (outcome, changes) = self.agreed.propose(Proposal::Document(operation));
        assert!(changes.iter().all(|change| self.documents.change(change)), "changes of documents");
        outcome
    }

    fn publish(&mut self, id: &str, text: impl Into<String>, expected: Option<&str>) -> Outcome {
        let text = text.into();
        // The real MD5 of long texts would take seconds without optimizations.
        let document = Document {
            md5: text[..text.len().min(8)].into(),
            text,
            ..Document::new(key(id), "", String::new(), by("ann"))
        };
        self.change(DocumentOperation::Publish { document: Box::new(document), expected: expected.map(Into::into) })
    }

    fn text(&self, id: &str) -> Option<String> {
        self.documents.get(&key(id)).map(|document| document.text)
    }

    fn history(&self, id: &str) -> Vec<FormerDocument> {
        self.documents.history(&key(id))
    }
}

#[test]
fn a_document_is_replaced_only_if_it_has_the_expected_md5() {
    let mut scene = Scene::default();
    assert_eq!(scene.publish("a", "one", Some("0")), Outcome::Done, "nothing is there yet");
    let md5 = scene.documents.md5(&key("a"));
    let refused = DocumentError::Changed(key("a"), md5.clone());
    assert_eq!(scene.publish("a", "two", Some("0")), Outcome::Refused(refused.into()));
    assert_eq!(scene.text("a").as_deref(), Some("one"));
    assert_eq!(scene.publish("a", "two", Some(&md5)), Outcome::Done);
    assert_eq!(scene.text("a").as_deref(), Some("two"));
}

#[test]
fn the_history_has_each_text_and_who_ended_it_also_after_a_removal() {
    let mut scene = Scene::default();
    for text in ["one", "one", "two"] {
        scene.publish("a", text, None);
    }
    scene.publish("ab", "other", None);
    scene.change(DocumentOperation::Remove { key: key("a"), by: by("bob") });
    scene.change(DocumentOperation::Remove { key: key("a"), by: by("eve") });
    assert_eq!(scene.text("a"), None);
    let history = scene.history("a");
    let shown = history.iter().map(|one| (one.document.text.as_str(), one.ended.user.as_str(), one.removed));
    assert_eq!(shown.collect::<Vec<_>>(), [("two", "bob", true), ("one", "ann", false)]);
    assert!(history[0].document.revision > history[1].document.revision);
    assert_eq!(scene.history("ab"), []);
}

#[test]
fn the_oldest_versions_go_first() {
    let mut scene = Scene::default();
    for number in 0..limits::FORMER_DOCUMENTS + 5 {
        scene.publish("a", number.to_string(), None);
    }
    let history = scene.history("a");
    assert_eq!((history.len(), history.last().expect("some").document.text.as_str()), (limits::FORMER_DOCUMENTS, "4"));
    // Long texts push out the versions of all documents, and never a current text.
    scene.publish("long", "x", None);
    for number in 0..limits::FORMER_DOCUMENT_BYTES / limits::DOCUMENT_BYTES + 2 {
        let id = format!("long{}", number % 9);
        scene.publish(&id, format!("{number}{}", "x".repeat(limits::DOCUMENT_BYTES)), None);
    }
    scene.publish("long1", "short", None);
    assert_eq!(scene.history("a").len(), limits::FORMER_DOCUMENTS, "there is still room");
    for number in 0..12 {
        scene.publish("long2", format!("{number}{}", "y".repeat(limits::DOCUMENT_BYTES)), None);
    }
    assert_eq!(scene.history("a"), []);
    assert!(scene.text("a").is_some() && scene.text("long").is_some());
}

/// Snapshots and the disk have the pairs only.
#[test]
fn a_restored_state_keeps_the_same_versions() {
    let mut one = State::default();
    let publish = |state: &mut State, number: u64| {
        let document = Box::new(Document::new(key("a"), "", number.to_string(), by("ann")));
        let proposal = Proposal::Document(DocumentOperation::Publish { document, expected: None });
        state.apply(&ProposalId { origin: 1, number, oldest: number }, proposal)
    };
    (0..20).for_each(|number| drop(publish(&mut one, number)));
    let mut two = State::default();
    for (key, value) in one.pairs() {
        two.restore(&key, Some(value)).expect("readable");
    }
    for number in 20..60 {
        assert_eq!(publish(&mut one, number).pairs, publish(&mut two, number).pairs);
    }
    assert_eq!(one.hash(), two.hash());
    let mut documents = Documents::default();
    for change in State::default().differences(&two).into_iter().chain(two.changes()) {
        assert!(matches!(change, AgreedChange::PutDocument(..)) && documents.change(&change));
    }
    assert_eq!(documents.history(&key("a")).len(), limits::FORMER_DOCUMENTS);
}
