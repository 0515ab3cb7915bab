//! The HTTP port of a gateway as a service: probes, metrics, the token, a start without the cluster, and an
//! end without lost answers.

use std::io;
use std::sync::Arc;

use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::header::{AUTHORIZATION, CONTENT_TYPE, WWW_AUTHENTICATE};
use axum::http::{HeaderMap, Method, StatusCode};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Extension, Router};
use hyper::body::Incoming;
use hyper::service::Service as _;
use hyper_util::service::TowerToHyperService;
use tokio::net::TcpListener;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::task::{JoinHandle, JoinSet};
use twostep_engine::__private::{
    Admission, BearerToken, BearerTokens, Revocation, missing_links, revocation,
};
use twostep_engine::Decree;
use twostep_engine::client::SessionPool;

use crate::chain_health::{ChainHealth, STANDS_STILL};
use crate::exchange::Exchange;
use crate::http_server::{Handler, serve_until};
use crate::order::metrics::Metrics;
use crate::order::position_events::PositionEvents;
use crate::order::problem::Problem;
use crate::order::{Order, append_one, consumers, producers, refusal_of_stream, routes_of};

const OPENAPI: &str = include_str!("order/openapi.json");
const APPEND_ROUTE: &str = "append";
const OTHER_ROUTE: &str = "other";
/// The `reason` of a failure.
const REVOKED: &str = "revoked";

/// The HTTP side of a gateway or a mirror. It answers whether or not the cluster does.
pub struct HttpService {
    tokens: Option<BearerTokens>,
    cluster: watch::Sender<Cluster>,
    /// None unless the cluster is known to make blocks.
    pub(crate) chain: watch::Sender<Option<ChainHealth>>,
    metrics: Arc<Metrics>,
    is_ending: watch::Sender<bool>,
}

#[derive(Clone)]
enum Cluster {
    /// Requests wait for the end of this first attempt.
    Sought,
    Unreachable,
    /// More than f nodes refuse the gateway, perhaps because it is revoked.
    Refusing(Option<Revocation>),
    Connected(Arc<Order>, Router),
}

impl HttpService {
    /// With `tokens`, each route that reads or appends demands one.
    pub fn new(tokens: Option<BearerTokens>) -> Arc<HttpService> {
        Arc::new(HttpService {
            tokens,
            cluster: watch::Sender::new(Cluster::Sought),
            chain: watch::Sender::new(None),
            metrics: Arc::default(),
            is_ending: watch::Sender::new(false),
        })
    }

    /// Requests get 503 until `on_connected`.
    pub fn on_unreachable(&self) {
        self.cluster.send_replace(Cluster::Unreachable);
    }

    /// Requests get 503 until `on_connected`, or 403 after a revocation.
    pub fn on_refused(&self, revocation: Option<Revocation>) {
        self.cluster.send_replace(Cluster::Refusing(revocation));
    }

    /// It serves `more` routes beside those of the order.
    pub fn on_connected(&self, sessions: Arc<SessionPool>, more: Router) {
        let order = Order::new(sessions, Arc::clone(&self.metrics), self.is_ending.clone());
        let routes = routes_of(Arc::clone(&order))
            .merge(more)
            .fallback(async || Problem::not_found());
        self.cluster.send_replace(Cluster::Connected(order, routes));
    }

    /// Streams end, and the task of `spawn` ends once all other requests have their answers.
    pub fn end(&self) {
        self.is_ending.send_replace(true);
        self.cluster.send_if_modified(|cluster| {
            let is_sought = matches!(cluster, Cluster::Sought);
            if is_sought {
                *cluster = Cluster::Unreachable;
            }
            is_sought
        });
    }

    /// Answers the requests that reach `listener`, until `end`. The `connections` may have a runtime of
    /// their own, with many threads. Only appends without a name then run there.
    pub fn spawn(
        self: Arc<Self>,
        listener: TcpListener,
        positions: PositionEvents,
        connections: Option<&Handle>,
    ) -> io::Result<JoinHandle<()>> {
        let routes = Router::new()
            .route("/healthz", get(async || "ok\n"))
            .route("/readyz", get(readiness))
            .route("/metrics", get(figures))
            .route(
                "/openapi.json",
                get(async || ([(CONTENT_TYPE, "application/json")], OPENAPI)),
            )
            .fallback(counted)
            .layer(Extension(positions));
        let metrics = Arc::clone(&self.metrics);
        let count_refusal = move |route: Option<&'static str>| {
            metrics.count(
                route.unwrap_or(OTHER_ROUTE),
                StatusCode::SERVICE_UNAVAILABLE,
            );
        };
        let front = Arc::new(Front {
            routes: routes.with_state(Arc::clone(&self)),
            service: Arc::clone(&self),
            home: connections.map(|_| Handle::current()),
        });
        let _entered = connections.map(Handle::enter);
        let listener = TcpListener::from_std(listener.into_std()?)?;
        Ok(tokio::spawn(async move {
            serve_until(listener, front, Arc::new(count_refusal), &self.is_ending).await;
        }))
    }

    pub(crate) fn order(&self) -> Option<Arc<Order>> {
        match &*self.cluster.borrow() {
            Cluster::Connected(order, _) => Some(Arc::clone(order)),
            _ => None,
        }
    }

    fn revocation(&self) -> Option<Revocation> {
        match &*self.cluster.borrow() {
            Cluster::Connected(order, _) => revocation(order.sessions.client()),
            Cluster::Refusing(revocation) => *revocation,
            Cluster::Sought | Cluster::Unreachable => None,
        }
    }

    /// Why the cluster does not serve this gateway.
    fn obstacle(&self) -> Problem {
        let is_refused = matches!(*self.cluster.borrow(), Cluster::Refusing(_));
        match self.revocation() {
            Some(revocation) => Problem::revoked(revocation),
            None if is_refused => Problem::unavailable(
                "the nodes refuse this gateway, and its log says why; check that an admin has added its client",
            ),
            None => Problem::cut_off(),
        }
    }

    /// Names a revocation as the cause of a failure. *Never* and *unknown* stay what they are.
    fn explained(&self, route: &str, response: Response) -> Response {
        let status = response.status();
        if !matches!(status.as_u16(), 403 | 503 | 504) {
            return response;
        }
        let Some(revocation) = self.revocation() else {
            return response;
        };
        let problem = match (status, route) {
            (StatusCode::GATEWAY_TIMEOUT, _) => {
                let why = format!(
                    "no answer from the cluster: this may have been executed. {revocation}"
                );
                Problem(status, why)
            }
            (_, APPEND_ROUTE | "batch" | "producer_append" | "producer_batch") => {
                let why = format!(
                    "{revocation}. This request appended nothing, but an earlier attempt may have"
                );
                Problem(StatusCode::FORBIDDEN, why)
            }
            _ => Problem::revoked(revocation),
        };
        problem.respond_for(REVOKED)
    }

    /// None unless the cluster answers.
    async fn newest(&self) -> Option<Decree> {
        self.order()?.newest.recent().await
    }

    /// Without tokens, a request needs no admission.
    fn admit(&self, headers: &HeaderMap) -> Result<Option<Admission>, Problem> {
        let admit = |tokens: &BearerTokens| {
            let admission = headers
                .get(AUTHORIZATION)
                .and_then(|it| tokens.admit(it.as_bytes()));
            admission
                .ok_or_else(|| Problem(StatusCode::UNAUTHORIZED, BearerToken::DEMAND.to_owned()))
        };
        self.tokens.as_ref().map(admit).transpose()
    }

    fn finish(&self, route: &'static str, exchange: &Exchange, response: Response) -> Response {
        let response = self.explained(route, response);
        if exchange.end() {
            self.metrics.count(route, response.status());
        }
        response
    }

    async fn answer(&self, mut request: Request) -> Response {
        match self.admit(request.headers()) {
            // Streams and WebSockets end when it is withdrawn.
            Ok(Some(admission)) => drop(request.extensions_mut().insert(admission)),
            // A browser asks with OPTIONS whether it may send the token.
            Err(refusal) if request.method() != Method::OPTIONS => {
                return ([(WWW_AUTHENTICATE, "Bearer")], refusal).into_response();
            }
            _ => {}
        }
        let mut cluster = self.cluster.subscribe();
        let known = cluster
            .wait_for(|it| !matches!(it, Cluster::Sought))
            .await
            .map(|it| it.clone());
        let (Ok(Cluster::Connected(_, routes)), None) = (known, self.revocation()) else {
            let problem = self.obstacle();
            return match route(&request) {
                "stream" => refusal_of_stream(request.headers(), problem),
                "producer_append" | "producer_batch" => problem.of_named_append().into_response(),
                _ => problem.of_append(request.headers()).into_response(),
            };
        };
        let Ok(response) = TowerToHyperService::new(routes).call(request).await;
        response
    }
}

/// Takes single appends past the two routers, which allocate and copy for each request.
struct Front {
    service: Arc<HttpService>,
    routes: Router,
    /// The one thread for all but plain appends, unless it has the connections, too. The sequencer and
    /// the shared tail rely on tasks that take turns.
    home: Option<Handle>,
}

impl Handler for Front {
    async fn handle(&self, request: Request<Incoming>, exchange: &Exchange) -> Response {
        if request.method() == Method::POST
            && request.uri().path() == "/order"
            && self.service.admit(request.headers()).is_ok()
            && let Some(order) = self.service.order()
            && revocation(order.sessions.client()).is_none()
        {
            let (head, body) = request.into_parts();
            exchange.begin(APPEND_ROUTE);
            let response = append_one(&order, &head.headers, Body::new(body), Some(exchange)).await;
            return self.service.finish(APPEND_ROUTE, exchange, response);
        }
        let Some(home) = self
            .home
            .as_ref()
            .filter(|_| request.uri().path() != "/order/batch")
        else {
            return self.routes.handle(request, exchange).await;
        };
        let (routes, exchange) = (self.routes.clone(), exchange.clone());
        // Dropping the set ends the work, as on one thread.
        let mut work = JoinSet::new();
        work.spawn_on(async move { routes.handle(request, &exchange).await }, home);
        work.join_all()
            .await
            .pop()
            .expect("one task has one response")
    }
}

async fn readiness(State(service): State<Arc<HttpService>>) -> Result<&'static str, Problem> {
    let is_answered = match service.order() {
        Some(order) if service.revocation().is_none() => order.newest.is_answered().await,
        _ => false,
    };
    if !is_answered {
        return Err(Problem::unavailable(service.obstacle().1));
    }
    if service
        .chain
        .borrow()
        .is_some_and(|chain| !chain.is_healthy)
    {
        return Err(Problem(
            StatusCode::SERVICE_UNAVAILABLE,
            STANDS_STILL.to_owned(),
        ));
    }
    Ok("ready\n")
}

async fn figures(State(service): State<Arc<HttpService>>) -> impl IntoResponse {
    let missing = match service.order() {
        Some(order) => Some(missing_links(order.sessions.client()).await.len()),
        None => None,
    };
    let newest = service.newest().await;
    let text = service
        .metrics
        .to_text(newest, missing, *service.chain.borrow());
    ([(CONTENT_TYPE, Metrics::CONTENT_TYPE)], text)
}

fn route(request: &Request) -> &'static str {
    match (request.uri().path(), request.method()) {
        ("/order", &Method::GET) => "stream",
        ("/order", _) => APPEND_ROUTE,
        ("/order/page", _) => "page",
        ("/order/batch", _) => "batch",
        (path, method) => producers::route_label(path, method)
            .or_else(|| consumers::route_label(path, method))
            .unwrap_or(OTHER_ROUTE),
    }
}

async fn counted(
    State(service): State<Arc<HttpService>>,
    Extension(exchange): Extension<Exchange>,
    request: Request,
) -> Response {
    let route = route(&request);
    exchange.begin(route);
    service.finish(route, &exchange, service.answer(request).await)
}
