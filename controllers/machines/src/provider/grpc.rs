//! A provider that serves `Machines` of `cloud.proto`.

use std::collections::BTreeSet;
use std::sync::Arc;

use async_trait::async_trait;
use controllers::cloud::grpc::pb::machines_client::MachinesClient;
use controllers::cloud::grpc::{channel, pb};
use seams::{Net, error_chain};
use tonic::transport::Channel;
use tonic::{Code, Request, Status};

use super::{Call, Error, NewMachine, Operation, Power, Provider, excerpt};

pub(super) struct Grpc {
    name: String,
    address: String,
    net: Arc<dyn Net>,
}

impl Grpc {
    pub(super) fn new(name: String, address: &str, net: Arc<dyn Net>) -> Self {
        let address = address.to_string();
        Self { name, address, net }
    }

    /// Calls are rare, so each has its own connection, and none outlasts a term.
    fn client(&self, call: &Call) -> Result<MachinesClient<Channel>, Error> {
        let channel = channel(&self.address, call.remaining(), self.net.clone());
        channel
            .map(MachinesClient::new)
            .map_err(|error| Error::Failed(error_chain(&error)))
    }
}

fn caller(call: &Call) -> Option<pb::Caller> {
    Some(pb::Caller {
        cluster: call.cluster.clone(),
        epoch: call.epoch,
    })
}

fn request<T>(call: &Call, message: T) -> Request<T> {
    let mut request = Request::new(message);
    request.set_timeout(call.remaining());
    request
}

fn machine_request(call: &Call, name: &str) -> Request<pb::MachineRequest> {
    request(
        call,
        pb::MachineRequest {
            caller: caller(call),
            name: name.to_string(),
        },
    )
}

fn failed(status: Status) -> Error {
    match status.code() {
        Code::NotFound => Error::UnknownMachine,
        _ => failed_without(&status, &[]),
    }
}

fn failed_without(status: &Status, secrets: &[&str]) -> Error {
    match status.code() {
        Code::Unimplemented => Error::Unsupported,
        code => Error::Failed(format!("{code:?}: {}", excerpt(status.message(), secrets))),
    }
}

#[async_trait]
impl Provider for Grpc {
    fn name(&self) -> &str {
        &self.name
    }

    fn supports(&self, _: Operation) -> bool {
        true
    }

    async fn list(&self, call: &Call) -> Result<BTreeSet<String>, Error> {
        let request = request(
            call,
            pb::ListMachinesRequest {
                caller: caller(call),
            },
        );
        let response = self.client(call)?.list_machines(request).await;
        let machines = response
            .map_err(|status| failed_without(&status, &[]))?
            .into_inner()
            .machines;
        Ok(machines.into_iter().map(|machine| machine.name).collect())
    }

    async fn create(&self, call: &Call, machine: &NewMachine) -> Result<(), Error> {
        let new = machine.clone();
        let message = pb::CreateMachineRequest {
            caller: caller(call),
            name: new.name,
            pool: new.pool,
            machine_type: new.machine_type,
            region: new.region,
            zone: new.zone,
            labels: new.labels.into_iter().collect(),
            taints: new.taints,
            join_url: new.join.url,
            join_token: new.join.token,
            join_pin: new.join.pin,
        };
        match self
            .client(call)?
            .create_machine(request(call, message))
            .await
        {
            Err(status) if status.code() != Code::AlreadyExists => {
                Err(failed_without(&status, &[&machine.join.token]))
            }
            _ => Ok(()),
        }
    }

    async fn delete(&self, call: &Call, name: &str) -> Result<(), Error> {
        let request = machine_request(call, name);
        let response = self.client(call)?.delete_machine(request).await;
        response.map(drop).map_err(failed)
    }

    async fn power_off(&self, call: &Call, name: &str) -> Result<(), Error> {
        let request = machine_request(call, name);
        let response = self.client(call)?.power_off_machine(request).await;
        response.map(drop).map_err(failed)
    }

    async fn power_state(&self, call: &Call, name: &str) -> Result<Power, Error> {
        let request = machine_request(call, name);
        let response = self.client(call)?.get_power_state(request).await;
        match response.map_err(failed)?.into_inner().state() {
            pb::PowerState::On => Ok(Power::On),
            pb::PowerState::Off => Ok(Power::Off),
            pb::PowerState::Unknown => Err(Error::InvalidResponse("an unknown power state".into())),
        }
    }
}

#[cfg(test)]
mod tests {
    use controllers::cloud::grpc::pb::machines_server::{Machines, MachinesServer};
    use tonic::Response;
    use tonic::service::Routes;
    use tonic::transport::Server;
    use tonic::transport::server::TcpIncoming;

    use super::*;
    use crate::provider::tests::{call, new_machine};

    /// Responds by the name of the machine.
    struct Scripted;

    type Reply<T = pb::MachineResponse> = Result<Response<T>, Status>;

    #[async_trait]
    impl Machines for Scripted {
        async fn list_machines(
            &self,
            request: Request<pb::ListMachinesRequest>,
        ) -> Reply<pb::ListMachinesResponse> {
            assert!(request.metadata().contains_key("grpc-timeout"));
            let pb::Caller { cluster, epoch } = request.into_inner().caller.unwrap();
            let machines = vec![pb::Machine {
                name: format!("{cluster}-{epoch}"),
            }];
            Ok(Response::new(pb::ListMachinesResponse { machines }))
        }

        async fn create_machine(&self, request: Request<pb::CreateMachineRequest>) -> Reply {
            let new = request.into_inner();
            Err(match new.name.as_str() {
                "old" => Status::already_exists(""),
                _ => Status::internal(format!("{} {}", new.zone, new.join_token)),
            })
        }

        async fn delete_machine(&self, _: Request<pb::MachineRequest>) -> Reply {
            Err(Status::not_found(""))
        }

        async fn power_off_machine(&self, _: Request<pb::MachineRequest>) -> Reply {
            Ok(Response::new(pb::MachineResponse {}))
        }

        async fn get_power_state(
            &self,
            request: Request<pb::MachineRequest>,
        ) -> Reply<pb::PowerStateResponse> {
            let state = request
                .into_inner()
                .name
                .parse()
                .map_err(|_| Status::not_found(""))?;
            Ok(Response::new(pb::PowerStateResponse { state }))
        }
    }

    async fn with_server(routes: Routes, test: impl AsyncFnOnce(Grpc)) {
        let incoming = TcpIncoming::bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let address = incoming.local_addr().unwrap().to_string();
        let serving = Server::builder()
            .add_routes(routes)
            .serve_with_incoming(incoming);
        tokio::select! {
            ended = serving => panic!("{ended:?}"),
            () = test(Grpc::new("grpc".into(), &address, Arc::new(seams::RealNet))) => {}
        }
    }

    #[tokio::test]
    async fn only_an_explicit_response_means_off_or_gone() {
        with_server(
            Routes::new(MachinesServer::new(Scripted)),
            async |grpc: Grpc| {
                let call = &call();
                assert_eq!(Vec::from_iter(grpc.list(call).await.unwrap()), ["prod-7"]);
                grpc.create(call, &new_machine("old")).await.unwrap();
                let error = grpc.create(call, &new_machine("new")).await.unwrap_err();
                assert_eq!(error.to_string(), "Internal: z1 [redacted]");
                assert!(matches!(
                    grpc.delete(call, "a").await,
                    Err(Error::UnknownMachine)
                ));
                grpc.power_off(call, "a").await.unwrap();
                for (name, power) in [
                    ("0", None),
                    ("1", Some(Power::On)),
                    ("2", Some(Power::Off)),
                    ("9", None),
                    ("a", None),
                ] {
                    assert_eq!(grpc.power_state(call, name).await.ok(), power, "{name}");
                }
            },
        )
        .await;
    }

    #[tokio::test]
    async fn a_provider_without_the_service_supports_nothing() {
        with_server(Routes::default(), async |grpc: Grpc| {
            assert!(matches!(grpc.list(&call()).await, Err(Error::Unsupported)));
            assert!(matches!(
                grpc.delete(&call(), "a").await,
                Err(Error::Unsupported)
            ));
        })
        .await;
    }
}
