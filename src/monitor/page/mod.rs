//! The status page: one HTML document that updates itself, and what it asks for.
//!
//! | route | content |
//! |---|---|
//! | `/` | the document, with its style and script |
//! | `/overview` | the state of all nodes, as JSON |
//! | `/clients` | mounts, locks and quotas, as JSON |
//! | `/list/PATH`, `/download/PATH` | the tree; see [`files`] |
//!
//! The script asks for new data every two seconds, and the document is never reloaded. Since the document contains its
//! style and script, an open page keeps running when the node fails, and shows that the node does not answer.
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

/// How long one question about the tree may take.
const TREE_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(10);

/// The routes of the page. `client` asks each node for its status, for the overview. `proxy` queries the tree, for the
/// other routes with data.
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
    // `sample` asks all nodes, and makes a new overview. The lock is held meanwhile, so that other requests wait for
    // that overview and then share it.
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

/// The HTML document. Its `Content-Security-Policy` allows only styles and scripts that carry the *nonce*, a random
/// number of this response. A script that is smuggled in through a file's name lacks the nonce, and does not run.
async fn document() -> Response {
    let nonce = Uuid::new_v4().simple();
    let policy = format!(
        "default-src 'none'; style-src 'nonce-{nonce}'; script-src 'nonce-{nonce}'; connect-src 'self'; img-src data:; \
         base-uri 'none'; form-action 'none'; frame-ancestors 'none'"
    );
    // `page.html` is the format string: it contains `{nonce}`, `{style}` and `{script}`.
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
