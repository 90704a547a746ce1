//! Serves the files of `crates/server/console/` from the binary.

use axum::extract::Path;
use axum::http::header;
use axum::response::{Html, IntoResponse, Response};

use super::error::ApiError;
use super::v1::fields::InPath;

macro_rules! embed {
    ($($path:literal,)*) => {
        &[$(($path, include_str!(concat!("../../console/", $path))),)*]
    };
}

static ASSETS: &[(&str, &str)] = embed![
    "app/address.js",
    "app/api.js",
    "app/data.js",
    "app/dom.js",
    "app/focus.js",
    "app/format.js",
    "app/icon.svg",
    "app/keys.js",
    "app/kv.js",
    "app/main.js",
    "app/style.css",
    "pages/activity.js",
    "pages/audit.js",
    "pages/key.js",
    "pages/keys.js",
    "pages/keyspaces.js",
    "pages/login.js",
    "pages/moves.js",
    "pages/node.js",
    "pages/nodes.js",
    "pages/object.js",
    "pages/objects.js",
    "pages/overview.js",
    "pages/planner.js",
    "pages/routes.js",
    "parts/chart.js",
    "parts/dialog.js",
    "parts/explain.js",
    "parts/feeds.js",
    "parts/healing.js",
    "parts/job.js",
    "parts/key-editor.js",
    "parts/key-map.js",
    "parts/keyspace-actions.js",
    "parts/objects.js",
    "parts/paging.js",
    "parts/past.js",
    "parts/ports.js",
    "parts/prose.js",
    "parts/resilience.js",
    "parts/route.js",
    "parts/value-field.js",
    "parts/widgets.js",
];

/// Get the console
#[utoipa::path(get, path = "/", responses((status = OK, body = String, content_type = "text/html")))]
pub(super) async fn index() -> Html<&'static str> {
    Html(include_str!("../../console/index.html"))
}

/// Get a file of the console
#[utoipa::path(
    get,
    path = "/console/{folder}/{file}",
    params(("folder" = String, Path, example = "app"), ("file" = String, Path, example = "main.js")),
    responses((status = OK, content(("text/javascript"), ("text/css"), ("image/svg+xml")))),
)]
pub(super) async fn asset(path: InPath<(String, String)>) -> Result<Response, ApiError> {
    let Path((folder, file)) = path?;
    let path = format!("{folder}/{file}");
    let (_, content) = ASSETS.iter().find(|(known, _)| *known == path).ok_or_else(ApiError::not_found)?;
    let kind = match file.rsplit('.').next() {
        Some("css") => "text/css; charset=utf-8",
        Some("svg") => "image/svg+xml",
        _ => "text/javascript; charset=utf-8",
    };
    Ok(([(header::CONTENT_TYPE, kind)], *content).into_response())
}
