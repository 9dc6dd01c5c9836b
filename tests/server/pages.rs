//! Lists with pages. A client that reads until a page is not full gets everything once, and
//! finishes.

use serde_json::{Value, json};

use crate::support::{EmbeddedNode, HttpRequest, JAVA, Node, Session};

/// All pages are full, so only a page after the last one shows the end.
const ENTRIES: usize = 6;
const SIZE: usize = 2;

/// A list: its path, and where its entries and their number are in the response.
struct List {
    path: &'static str,
    entries: &'static str,
    count: Option<&'static str>,
}

const fn list(path: &'static str, entries: &'static str, count: &'static str) -> List {
    List {
        path,
        entries,
        count: Some(count),
    }
}

/// All HTTP lists with pages.
const LISTS: [List; 12] = [
    list("/nacos/v1/ns/service/list?", "/doms", "/count"),
    list("/nacos/v1/ns/catalog/services?", "/serviceList", "/count"),
    List {
        path: "/nacos/v1/ns/catalog/services?withInstances=true",
        entries: "",
        count: None,
    },
    list(
        "/nacos/v1/ns/catalog/instances?serviceName=s0&clusterName=DEFAULT",
        "/list",
        "/count",
    ),
    list(
        "/nacos/v1/ns/service/subscribers?serviceName=s0",
        "/subscribers",
        "/count",
    ),
    list(
        "/nacos/v2/ns/service/list?",
        "/data/services",
        "/data/count",
    ),
    list(
        "/nacos/v2/ns/catalog/instances?serviceName=s0",
        "/data/instances",
        "/data/count",
    ),
    list(
        "/nacos/v3/admin/ns/service/list?",
        "/data/pageItems",
        "/data/totalCount",
    ),
    list(
        "/nacos/v3/admin/ns/service/list?withInstances=true",
        "/data/pageItems",
        "/data/totalCount",
    ),
    list(
        "/nacos/v3/admin/ns/service/subscribers?serviceName=s0",
        "/data/pageItems",
        "/data/totalCount",
    ),
    list(
        "/v3/console/ns/service/list?",
        "/data/pageItems",
        "/data/totalCount",
    ),
    list(
        "/v3/console/ns/instance/list?serviceName=s0",
        "/data/pageItems",
        "/data/totalCount",
    ),
];

impl List {
    async fn page(&self, node: &Node, number: &str, size: &str) -> (Vec<Value>, Option<u64>) {
        let body = node
            .get(&format!("{}&pageNo={number}&pageSize={size}", self.path))
            .await;
        let entries = body
            .pointer(self.entries)
            .and_then(Value::as_array)
            .cloned()
            .unwrap_or_default();
        (
            entries,
            self.count.and_then(|count| body.pointer(count)?.as_u64()),
        )
    }
}

/// A node with this number of services, instances of one service, and subscribers of it.
async fn filled() -> EmbeddedNode {
    let node = EmbeddedNode::start().await;
    for number in 0..ENTRIES {
        let services = (number > 0)
            .then(|| format!("s{number}"))
            .into_iter()
            .chain(["s0".to_owned()]);
        for service in services {
            let path =
                format!("/nacos/v1/ns/instance?serviceName={service}&ip=10.0.0.{number}&port=80");
            node.ok("POST", &path).await;
        }
        let target = format!(
            "/nacos/v1/ns/instance/list?serviceName=s0&clientIP=127.0.0.1&udpPort={}",
            55_000 + number
        );
        assert_eq!(
            HttpRequest::new("GET", &target)
                .headers(&[JAVA])
                .to(&node)
                .await
                .status,
            200
        );
    }
    node
}

#[tokio::test]
async fn reading_until_a_page_is_not_full_ends() {
    let node = filled().await;
    for list in LISTS {
        let (mut seen, mut number) = (Vec::new(), 1);
        loop {
            let (entries, count) = list
                .page(&node, &number.to_string(), &SIZE.to_string())
                .await;
            assert!(
                count.is_none_or(|count| count == ENTRIES as u64),
                "{} page {number}: {count:?}",
                list.path
            );
            let full = entries.len() == SIZE;
            seen.extend(entries);
            number += 1;
            if !full {
                break;
            }
            assert!(number < 10, "{} has no end", list.path);
        }
        let (all, _) = list.page(&node, "1", "100").await;
        assert_eq!((seen.len(), seen), (ENTRIES, all), "{}", list.path);
    }
    node.stop().await;
}

#[tokio::test]
async fn a_page_after_the_last_one_is_empty_and_a_huge_one_has_everything() {
    let node = filled().await;
    let (large, huge) = (i32::MAX.to_string(), "99999999999999999999");
    for list in LISTS {
        for number in ["4", "9", &large, huge] {
            for size in [&SIZE.to_string(), &large, huge] {
                let (entries, count) = list.page(&node, number, size).await;
                assert_eq!(
                    entries,
                    [Value::Null; 0],
                    "{} page {number} of {size}",
                    list.path
                );
                assert!(
                    count.is_none_or(|count| count == ENTRIES as u64),
                    "{} page {number}: {count:?}",
                    list.path
                );
            }
        }
        for size in ["1000", &large, huge] {
            assert_eq!(
                list.page(&node, "1", size).await.0.len(),
                ENTRIES,
                "{} of {size}",
                list.path
            );
        }
    }
    node.stop().await;
}

#[tokio::test]
async fn grpc_pages_work_in_the_same_way() {
    let node = filled().await;
    let session = Session::connect(&node).await;
    for (number, size, names) in [
        (1, 2, 2),
        (3, 2, 2),
        (4, 2, 0),
        (i32::MAX, 10, 0),
        (i32::MAX, i32::MAX, 0),
        (1, i32::MAX, ENTRIES),
        (0, 2, 2),
    ] {
        let body = json!({"groupName": "DEFAULT_GROUP", "pageNo": number, "pageSize": size});
        let answer = session
            .client
            .call("ServiceListRequest", body.to_string())
            .await
            .expect("answered")
            .body;
        assert_eq!(answer["count"], ENTRIES, "{answer}");
        assert_eq!(
            answer["serviceNames"].as_array().map(Vec::len),
            Some(names),
            "page {number} of {size}: {answer}"
        );
    }
    node.stop().await;
}
