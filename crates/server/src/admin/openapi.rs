//! Generates `/openapi.json` from the handlers, and adds what the gate does around them.

use std::sync::LazyLock;

use axum::Json;
use utoipa::openapi::path::{Operation, ParameterBuilder, ParameterIn};
use utoipa::openapi::security::{Http, HttpAuthScheme, SecurityRequirement, SecurityScheme};
use utoipa::openapi::{self, Content, Ref, RefOr, Required, ResponseBuilder};
use utoipa::{OpenApi, PartialSchema, ToSchema};
use utoipa_axum::router::OpenApiRouter;

use super::call::IDEMPOTENCY_KEY;
use super::error::ApiError;
use super::gate::Rule;
use super::router::table;

const ERRORS: [(&str, &str); 7] = [
    ("400", "The request is malformed."),
    ("401", "The credentials are missing, expired or revoked."),
    ("403", "The caller's role, grants, address, origin or Host header is not allowed."),
    ("404", "The request names something that does not exist."),
    ("409", "The cluster's current state does not allow the request."),
    ("500", "A bug in Drover."),
    ("503", "The cluster did not complete the request. `certainty` says whether it may have taken effect."),
];
const BODY_ERRORS: [(&str, &str); 2] = [("413", "The body is too large."), ("415", "The body is not JSON.")];

#[derive(OpenApi)]
#[openapi(
    info(
        title = "Drover",
        description = "The admin port. Reading needs the role `monitor`, and POST needs `operator` unless it says so. \
                       The routes under `/v1/kv` and `/v1/objects` need grants instead."
    ),
    components(schemas(ApiError))
)]
struct Base;

/// Get this document
#[utoipa::path(get, path = "/openapi.json", responses((status = OK, body = Object)))]
pub(super) async fn get_openapi() -> Json<&'static openapi::OpenApi> {
    static DOCUMENT: LazyLock<openapi::OpenApi> = LazyLock::new(generate);
    Json(&DOCUMENT)
}

fn generate() -> openapi::OpenApi {
    let mut router = OpenApiRouter::with_openapi(Base::openapi());
    for ((schemas, mut paths, handler), rule) in table() {
        for item in paths.paths.values_mut() {
            item.post.iter_mut().for_each(add_idempotency_key);
            let operations = [&mut item.get, &mut item.post, &mut item.put, &mut item.delete];
            operations.into_iter().flatten().for_each(|operation| add_rule(operation, rule));
        }
        router = router.routes((schemas, paths, handler));
    }
    let mut document = router.into_openapi();
    let components = document.components.get_or_insert_default();
    components.add_security_scheme("token", SecurityScheme::Http(Http::new(HttpAuthScheme::Bearer)));
    components.add_security_scheme(
        "certificate",
        SecurityScheme::MutualTls { description: None, deprecated: None, extensions: None },
    );
    document
}

fn add_idempotency_key(operation: &mut Operation) {
    let parameter = ParameterBuilder::new()
        .name(IDEMPOTENCY_KEY)
        .parameter_in(ParameterIn::Header)
        .required(Required::False)
        .description(Some("Any unique text. A repeat with the same key applies once, and gets the first response."))
        .schema(Some(String::schema()));
    operation.parameters.get_or_insert_default().push(RefOr::T(parameter.build()));
}

fn add_rule(operation: &mut Operation, rule: Rule) {
    match rule {
        Rule::Probe => return,
        Rule::Static => {}
        Rule::Metrics | Rule::Rpc(_) | Rule::Audited(..) | Rule::Keys => {
            operation.security =
                Some(["token", "certificate"].map(|name| SecurityRequirement::new(name, [""; 0])).into());
        }
    }
    for (status, description) in ERRORS.iter().chain(BODY_ERRORS.iter().filter(|_| operation.request_body.is_some())) {
        let content = Content::new(Some(Ref::from_schema_name(ApiError::name())));
        let response = ResponseBuilder::new().description(*description).content("application/json", content);
        // A handler may have a body of its own for a status.
        operation.responses.responses.entry((*status).to_owned()).or_insert(response.into());
    }
}
