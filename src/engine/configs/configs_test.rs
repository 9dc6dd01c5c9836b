//! What readers see of documents, and which texts are too long.

use super::*;
use crate::{model::ChangedBy, wire::raft::encode};

fn key(namespace: &str, id: &str) -> DocumentKey {
    DocumentKey::new(namespace, "", id).expect("legal")
}

fn put(documents: &mut Documents, key: DocumentKey, text: &str) {
    let document = Agreed::Document(Box::new(Document::new(key, "", text.into(), ChangedBy::default())));
    assert!(documents.change(&AgreedChange::PutDocument(document.key(), encode(&document))));
}

fn publish(id: &str, bytes: usize) -> DocumentOperation {
    let document = Box::new(Document::new(key("", id), "", "x".repeat(bytes), ChangedBy::default()));
    DocumentOperation::Publish { document, expected: None }
}

#[test]
fn documents_are_listed_by_namespace() {
    let mut documents = Documents::default();
    for (namespace, id) in [("dev", "b"), ("dev", "a"), ("dev2", "a"), ("", "c")] {
        put(&mut documents, key(namespace, id), "text");
    }
    let ids = |namespace| documents.keys(namespace).map(|key| key.id.as_str()).collect::<Vec<_>>();
    assert_eq!((ids(Some("dev")), ids(Some("public")), ids(Some("de"))), (vec!["a", "b"], vec!["c"], vec![]));
    assert_eq!(documents.keys(None).count(), 4);
}

#[test]
fn a_text_must_fit_into_both_limits() {
    let limits = DocumentLimits { one: 1_000, all: 3_000 };
    let mut documents = Documents::default();
    assert_eq!(documents.check(&publish("a", 1_001), &limits), Err(DocumentError::TooLong(1_001, 1_000)));
    let mut count = 0;
    while documents.check(&publish(&count.to_string(), 500), &limits).is_ok() {
        put(&mut documents, key("", &count.to_string()), &"x".repeat(500));
        count += 1;
    }
    assert!((2..6).contains(&count), "{count} documents");
    assert_eq!(documents.check(&publish("new", 500), &limits), Err(DocumentError::Full(3_000)));
    // Who has too much may still shorten and remove.
    assert!(documents.check(&publish("0", 100), &limits).is_ok());
    assert!(documents.change(&AgreedChange::Gone(AgreedKey::Document(key("", "0")))));
    assert!(documents.check(&publish("new", 500), &limits).is_ok());
}
