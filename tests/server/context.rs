//! The context path moves the API, but not the other pages.

use crate::support::EmbeddedNode;

async fn at(context: &str) -> EmbeddedNode {
    EmbeddedNode::start_with(|settings| {
        settings.context_path = Some(context.parse().expect("legal"));
    })
    .await
}

#[tokio::test]
async fn the_api_is_only_served_below_the_context_path() {
    for (context, prefix) in [("/", ""), ("registry/nacos/", "/registry/nacos")] {
        let node = at(context).await;
        for (method, path, status) in [
            (
                "POST",
                "/v1/ns/instance?serviceName=s&ip=10.0.0.1&port=80",
                200,
            ),
            ("GET", "/v2/ns/instance/list?serviceName=s", 200),
            ("GET", "/v3/client/ns/instance/list?serviceName=s", 200),
            ("POST", "/v1/auth/login?username=nacos&password=nacos", 200),
            (
                "POST",
                "/v3/auth/user/login?username=nacos&password=nacos",
                200,
            ),
            ("GET", "/prometheus", 200),
            ("GET", "/v3/admin/core/state/readiness", 200),
            ("GET", "/v1/ns/nothing", 501),
            ("HEAD", "/v1/ns/instance/list?serviceName=s", 501),
            ("GET", "/v2/ns/nothing", 404),
        ] {
            assert_eq!(
                node.http(method, &format!("{prefix}{path}")).await.0,
                status,
                "{prefix}{path}"
            );
            assert_eq!(
                node.http(method, &format!("/nacos{path}")).await.0,
                404,
                "/nacos{path} with {context}"
            );
        }
        for path in [
            "/v3/console/health/readiness",
            "/actuator/health",
            "/actuator/prometheus",
            "/serverlist",
            "/",
        ] {
            for prefix in [prefix, ""] {
                assert_eq!(
                    node.http("GET", &format!("{prefix}{path}")).await.0,
                    200,
                    "{prefix}{path}"
                );
            }
        }
        for path in [
            "/metrics",
            "/roster/v1/cluster",
            "/roster/v1/instances?service=s",
        ] {
            assert_eq!(node.http("GET", path).await.0, 200, "{path}");
        }
        let description = node.get("/roster/v1/openapi.json").await;
        let paths = description["paths"].as_object().expect("paths");
        let mut of_nacos = paths.keys().filter(|path| !path.starts_with("/roster/"));
        assert!(
            of_nacos
                .all(|path| path.starts_with(&format!("{prefix}/")) && !path.starts_with("/nacos"))
        );
        let list =
            &paths[&format!("{prefix}/v1/ns/instance/list")]["get"]["responses"]["200"]["content"];
        assert!(list.is_object(), "the examples contain the context path");
        node.stop().await;
    }
}
