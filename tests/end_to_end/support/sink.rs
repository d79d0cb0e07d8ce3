//! A receiver of webhooks and of OTLP exports.

use std::net::Ipv4Addr;
use std::sync::{Arc, Mutex};

use axum::body::Bytes;
use tokio::net::TcpListener;
use tokio::runtime::Runtime;

/// A server in plain text that keeps whatever it is sent.
pub(crate) struct Sink {
    pub(crate) url: String,
    bodies: Arc<Mutex<Vec<Bytes>>>,
}

impl Sink {
    pub(crate) fn start(runtime: &Runtime, ip: Ipv4Addr) -> Sink {
        let listener = runtime.block_on(TcpListener::bind((ip, 0))).unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let bodies = Arc::new(Mutex::new(Vec::new()));
        let kept = bodies.clone();
        let routes = axum::Router::new().fallback(move |body: Bytes| async move {
            kept.lock().unwrap().push(body);
            // An empty message of gRPC. Of a webhook's answer only the code counts.
            let headers = [("content-type", "application/grpc"), ("grpc-status", "0")];
            (headers, vec![0_u8; 5])
        });
        runtime.spawn(async move { axum::serve(listener, routes).await });
        Sink { url, bodies }
    }

    pub(crate) fn bodies(&self) -> Vec<String> {
        self.bytes().iter().map(|body| super::text(body)).collect()
    }

    pub(crate) fn bytes(&self) -> Vec<Bytes> {
        self.bodies.lock().unwrap().clone()
    }
}
