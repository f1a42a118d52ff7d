//! Carries management requests to the primary through `Management.Call`.

use std::cell::Cell;

use anyhow::anyhow;
use tonic::{Code, Status};

use super::api::{Request, Response, Transport};
use crate::commands::admin::client::{Primary, Target};
use crate::commands::admin::retry::{RequestError, with_primary};
use crate::control::management::call;

pub(super) struct Grpc {
    target: Target,
    /// Kept between requests, because starting `kubectl port-forward` takes much longer than one batch of a move.
    connection: Cell<Option<Primary>>,
}

impl Grpc {
    pub(super) fn new(target: Target) -> Self {
        Self { target, connection: Cell::new(None) }
    }
}

impl Transport for Grpc {
    async fn send(&self, request: &Request) -> Result<Response, RequestError> {
        let connect = || async {
            match self.connection.take() {
                Some(primary) => Ok(primary),
                None => self.target.primary().await,
            }
        };
        let exchange = async |primary: Primary| {
            let outcome = classify(call(primary.channel.clone(), request).await)?;
            self.connection.set(Some(primary));
            Ok(outcome)
        };
        with_primary(connect, exchange).await?.map_err(RequestError::not_sent)
    }

    fn disconnect(&self) {
        self.connection.set(None);
    }
}

/// The outer error may be due to a change of primary. The inner one would happen again.
fn classify(outcome: Result<Response, Status>) -> Result<anyhow::Result<Response>, Status> {
    let status = match outcome {
        Ok(response) => return Ok(Ok(response)),
        Err(status) => status,
    };
    match status.code() {
        Code::InvalidArgument | Code::OutOfRange | Code::PermissionDenied | Code::Unauthenticated => {
            Ok(Err(anyhow!("{}", status.message())))
        }
        _ => Err(status),
    }
}

#[cfg(test)]
mod tests {
    use futures::stream::{self, BoxStream, StreamExt};
    use http::{Method, StatusCode};
    use serde_json::json;
    use tokio_stream::wrappers::TcpListenerStream;
    use tonic::service::Routes;
    use tonic::transport::Channel;
    use understudy_proto::http_request::Caller;
    use understudy_proto::management_server::{Management, ManagementServer};
    use understudy_proto::{DescribeRequest, HttpRequest, HttpResponse, NodeReport};

    use super::*;

    /// Returns the request's method, target and body as three parts.
    struct Echo;

    #[tonic::async_trait]
    impl Management for Echo {
        type CallStream = BoxStream<'static, Result<HttpResponse, Status>>;

        async fn call(
            &self,
            request: tonic::Request<HttpRequest>,
        ) -> Result<tonic::Response<Self::CallStream>, Status> {
            let HttpRequest { method, target, body, caller, .. } = request.into_inner();
            assert!(matches!(caller, Some(Caller::Administrator(name)) if name.contains("command line")));
            let parts = [(201, method.into()), (0, target.into()), (0, body)];
            let parts = parts.map(|(status, body)| Ok(HttpResponse { status, headers: Vec::new(), body }));
            Ok(tonic::Response::new(stream::iter(parts).boxed()))
        }

        async fn describe(&self, _: tonic::Request<DescribeRequest>) -> Result<tonic::Response<NodeReport>, Status> {
            Err(Status::unimplemented("the command line does not call this"))
        }
    }

    async fn call_server(routes: Routes) -> anyhow::Result<Response> {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let endpoint = Channel::from_shared(format!("http://{}", listener.local_addr().unwrap())).unwrap();
        let server = tonic::transport::Server::builder().add_routes(routes);
        tokio::spawn(server.serve_with_incoming(TcpListenerStream::new(listener)));
        let request = Request { method: Method::POST, path: "/api/x".into(), body: Some(json!([1])) };
        classify(call(endpoint.connect().await.unwrap(), &request).await).unwrap()
    }

    #[tokio::test]
    async fn the_parts_of_a_response_are_joined() {
        let response = call_server(Routes::new(ManagementServer::new(Echo))).await.unwrap();
        assert_eq!((response.status, response.body.as_slice()), (StatusCode::CREATED, &b"POST/api/x[1]"[..]));
    }
}
