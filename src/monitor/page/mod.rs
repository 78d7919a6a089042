//! The status page: one HTML document that updates itself, and what it asks for.
//!
//! The document contains its style and script, and is never reloaded. So an open page keeps running when the node
//! fails, and shows that the node does not answer.
//!
//! Names of files are chosen by users, and may contain HTML. So the script inserts them only as text. As a second
//! defence, the header `Content-Security-Policy` lets the browser run no other script, and load nothing from elsewhere.

mod clients;
mod files;
mod json;

use super::health::{Overview, Watch};
use axum::Router;
use axum::extract::State;
use axum::http::{HeaderMap, HeaderValue, StatusCode, header};
use axum::middleware::map_response;
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use bytes::Bytes;
use json::{encoded, json};
use keelfs_proxy::{ClusterClient, Proxy};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::Mutex;
use uuid::Uuid;

/// Browsers that ask within this time get the same overview, so that many of them cost the nodes as much as one.
const OVERVIEW_TIME: Duration = Duration::from_millis(900);

const TREE_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(10);

/// `client` asks the nodes for the overview, and `proxy` queries the tree.
pub fn routes(client: ClusterClient, proxy: Proxy) -> Router {
    let tree = keelfs_client::Client::new(proxy, TREE_TIMEOUT);
    let cache = Arc::new(Mutex::new(OverviewCache { watch: Watch::new(client), text: None }));
    Router::new()
        .route("/", get(document))
        .route("/overview", get(overview).with_state(cache))
        .route("/clients", get(clients::clients).with_state(tree.clone()))
        .merge(files::routes(tree))
        .layer(map_response(protect))
}

struct OverviewCache {
    watch: Watch,
    /// When the last overview was made, and its JSON.
    text: Option<(Instant, Bytes)>,
}

async fn overview(State(cache): State<Arc<Mutex<OverviewCache>>>) -> Response {
    // The lock is held during a sample, so that other requests wait for that overview and then share it.
    let mut cache = cache.lock().await;
    if let Some((at, text)) = &cache.text
        && at.elapsed() < OVERVIEW_TIME
    {
        return json(text.clone());
    }
    let overview: Option<Overview> = cache.watch.sample().await;
    let Some(text) = overview.map(|overview| encoded(&overview)) else {
        return (StatusCode::SERVICE_UNAVAILABLE, "no node has responded yet").into_response();
    };
    cache.text = Some((Instant::now(), text.clone()));
    json(text)
}

/// A script that is smuggled in through a file's name lacks the nonce of this response, and does not run.
async fn document() -> Response {
    let nonce = Uuid::new_v4().simple();
    let policy = format!(
        "default-src 'none'; style-src 'nonce-{nonce}'; script-src 'nonce-{nonce}'; connect-src 'self'; img-src data:; \
         base-uri 'none'; form-action 'none'; frame-ancestors 'none'"
    );
    let text = format!(
        include_str!("page.html"),
        nonce = nonce,
        style = include_str!("style.css"),
        script = include_str!("script.js"),
    );
    let headers =
        [(header::CONTENT_TYPE, "text/html; charset=utf-8"), (header::CONTENT_SECURITY_POLICY, policy.as_str())];
    (headers, text).into_response()
}

/// Adds headers to every response, so that no browser caches it, guesses its type, or embeds it in another site's page.
async fn protect(mut response: Response) -> Response {
    let headers: &mut HeaderMap = response.headers_mut();
    // The document has set a policy of its own. Every other response may load and run nothing.
    let strictest = HeaderValue::from_static("default-src 'none'; frame-ancestors 'none'; sandbox");
    headers.entry(header::CONTENT_SECURITY_POLICY).or_insert(strictest);
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    headers.insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    headers.insert(header::REFERRER_POLICY, HeaderValue::from_static("no-referrer"));
    headers.insert("cross-origin-resource-policy", HeaderValue::from_static("same-origin"));
    response
}
