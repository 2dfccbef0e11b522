use std::sync::Arc;

use http::request::Parts;
use http::{Request, Response};
use http_body_util::BodyExt;
use serde_json::json;

use super::*;
use crate::http::{ApiError, full_body};

#[sim_test::test]
async fn the_most_specific_route_answers_in_any_order() {
    for is_reversed in [false, true] {
        let mut routes = vec![
            Route::fallback("/a", Access::Public, says("below a")),
            Route::fallback("/a/b/", Access::Public, says("below b")),
            Route::any("/a/{id}", Access::Public, says("any")),
            Route::get("/a/{id}", Access::Public, None, says("get")),
            Route::post("/a/begin", Access::Public, None, says("begin")),
        ];
        if is_reversed {
            routes.reverse();
        }
        let table = table(routes).unwrap();
        for (request, expected) in [
            ("POST /a/begin", "200 begin"),
            ("GET /a/begin", "200 get begin"),
            ("POST /a/7", "200 any 7"),
            ("HEAD /a/7", "200 any 7"),
            ("GET /a", "200 below a"),
            ("GET /a/", "200 below a"),
            ("GET /a/b/c", "200 below b"),
        ] {
            assert_eq!(call(&table, request).await, expected, "{request}");
        }
        assert!(call(&table, "GET /ab").await.starts_with("404"));
        assert!(table.owns("/a") && table.owns("/a/x/y") && !table.owns("/ab"));
    }
}

#[sim_test::test]
async fn another_spelling_of_a_path_has_the_same_route_and_access_rule() {
    let table = table(vec![
        Route::fallback("/a", Access::Public, says("below")).rewriting(without_extra_slashes),
        Route::get("/a", Access::Root, None, says("all")),
        Route::get("/a/{id}", Access::Public, None, says("get")),
    ]);
    let table = table.unwrap();
    assert_eq!(call(&table, "GET /a///7?x").await, "200 get 7");
    assert_eq!(call(&table, "GET /a/7/").await, "200 below");
    assert!(call(&table, "GET /a//").await.starts_with("401"));
}

#[sim_test::test]
async fn parameters_stay_percent_encoded() {
    let table = table(vec![Route::get("/k/{space}/keys/{*id}", Access::Public, None, says("key"))]).unwrap();
    assert_eq!(call(&table, "GET /k/s/keys/a%2Fb/%FF/?x=1").await, "200 key a%2Fb/%FF/");
    assert!(table.owns("/k/s/keys/a/b") && !table.owns("/k/s/keys/") && !table.owns("/k/s"));
}

#[sim_test::test]
async fn a_refused_request_never_reaches_its_handler_and_is_answered_in_the_routes_format() {
    let unreachable = handler(&(), async |(), (), _| panic!("the handler ran"));
    let route = Route::get("/secret", Access::Root, None, unreachable)
        .refusing_with(|_, error| Response::new(full_body(format!("plain {}", error.code))));
    assert_eq!(call(&table(vec![route]).unwrap(), "GET /secret").await, "200 plain unauthenticated");
}

#[test]
fn routes_that_clash_or_are_malformed_are_an_error() {
    let get = |path| Route::get(path, Access::Public, None, says(""));
    let fallback = |path| Route::fallback(path, Access::Public, says(""));
    for routes in [[get("/a"), get("/a")], [get("/{x}/b"), get("/{y}/b")], [fallback("/a"), fallback("/a")]] {
        assert!(matches!(table(routes.into()), Err(RouteError::Clash { .. })));
    }
    for path in ["a", "/{*rest}/b", "/{open"] {
        assert!(matches!(table(vec![get(path)]), Err(RouteError::Invalid { .. })), "{path}");
    }
}

#[sim_test::test]
async fn the_served_document_describes_the_routes_and_their_types() {
    /// A colour.
    #[derive(schemars::JsonSchema, serde::Deserialize)]
    enum Colour {
        /// Warm.
        Red,
    }
    let operation = Operation::new("paint", "paint", "Paint").body(Schema::of::<Colour>());
    let routes = vec![
        Route::put("/walls/{*id}", Access::Role("painter"), Some(operation), says("")),
        Route::fallback("/walls", Access::Root, says("")),
    ];
    let table = RouteTable::new(with_openapi(routes), Arc::new(NoLogin)).unwrap();
    let document = table.openapi();

    let put = &document["paths"]["/walls/{id}"]["put"];
    assert_eq!((&put["x-access"], &put["parameters"][0]["name"]), (&json!("role painter"), &json!("id")));
    assert_eq!(document["x-other-routes"], json!({ "/walls fallback": "root" }));
    let colour = json!({ "type": "string", "enum": ["Red"], "description": "A colour.\n\n- `Red`: Warm." });
    assert_eq!(document["components"]["schemas"]["Colour"], colour);
    assert_eq!(call(&table, &format!("GET {OPENAPI_PATH}")).await, format!("200 {document}"));
}

struct OnlyPublic;

impl Login<()> for OnlyPublic {
    fn admit<'a>(&'a self, access: Access, _: &'a Parts) -> Pending<'a, Result<(), ApiError>> {
        Box::pin(async move { (access == Access::Public).then_some(()).ok_or(ApiError::unauthenticated("")) })
    }
}

fn table(routes: Vec<Route<()>>) -> Result<RouteTable<()>, RouteError> {
    RouteTable::new(routes, Arc::new(OnlyPublic))
}

/// Answers with `text` and the parameter `id`.
fn says(text: &'static str) -> Handler<()> {
    handler(&text, async |text, (), request| {
        Ok(Response::new(full_body(format!("{text} {}", path_parameter(&request, "id")))))
    })
}

async fn call(table: &RouteTable<()>, request: &str) -> String {
    let (method, path) = request.split_once(' ').unwrap();
    let request = Request::builder().method(method).uri(path).body(full_body("")).unwrap();
    let (head, body) = table.answer(request).await.into_parts();
    let body = body.collect().await.unwrap().to_bytes();
    format!("{} {}", head.status.as_u16(), String::from_utf8_lossy(&body).trim_end())
}
